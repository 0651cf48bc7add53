//! The result of a comparison.

use crate::path_health::ForwardingPath;

/// What a comparison has shown about its suspect, which is one path to one target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ComparisonResult {
    /// The suspect works.
    SuspectPasses,
    /// The suspect fails, and this path reaches the same target.
    OtherPath(ForwardingPath),
    /// The target fails on all paths, and the target with this index works.
    OtherTarget(usize),
    /// Nothing works, so the node waits.
    NothingPasses,
    /// The suspect has left its rule, or its relay answers but does not run the test.
    Untestable,
}
