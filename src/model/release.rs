//! The release of this program: its version, and the commit from which it was built.

/// The version, such as `0.2.0`.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The version, followed by the commit if the build knew it: `0.2.0+3f76e102`.
pub const RELEASE: &str = env!("TRADEWIND_RELEASE");

/// Splits a release into its version and its commit.
pub fn split(release: &str) -> (&str, Option<&str>) {
    release.split_once('+').map_or((release, None), |(version, commit)| (version, Some(commit)))
}

/// The commit from which this program was built, if the build knew it.
pub fn commit() -> Option<&'static str> {
    split(RELEASE).1
}
