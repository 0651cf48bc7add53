//! The release of this program: its version, and the commit from which it was built.

/// The version, such as `0.2.0`.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Splits a release of the form `VERSION+COMMIT` into its version and its optional commit.
pub fn split(release: &str) -> (&str, Option<&str>) {
    release.split_once('+').map_or((release, None), |(version, commit)| (version, Some(commit)))
}

/// The commit of a release, if it names one.
pub fn commit_of(release: &str) -> Option<&str> {
    split(release).1
}
