//! The result of a comparison probe.

use crate::path_health::ForwardingPath;

/// The result of testing a suspect against its alternatives. The suspect is one forwarding path to
/// one target.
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
    /// The suspect cannot be tested: its target was removed from the rule, or its relay answers but
    /// does not run the test.
    Untestable,
}
