//! The release of this program: its version, and the commit from which it was built.

/// The version, as `MAJOR.MINOR.PATCH`.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The lowest rule format that a node of the fleet may have. Every node therefore understands the
/// rule fields of this format.
pub const LOWEST_RULE_FORMAT: u32 = 20;

/// Splits a release of the form `VERSION+COMMIT` into its version and its optional commit.
pub fn split(release: &str) -> (&str, Option<&str>) {
    release.split_once('+').map_or((release, None), |(version, commit)| (version, Some(commit)))
}

/// The commit of a release, if it names one.
pub fn commit_of(release: &str) -> Option<&str> {
    split(release).1
}
