//! The connections that a node carries without reading them. They last for hours, so they are reported
//! while they are open.

use crate::ids::RuleId;

/// The connections of one rule to one target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tunnels {
    /// The id of the rule.
    pub rule: RuleId,
    /// The URL of the target.
    pub url: String,
    /// The number of currently open connections.
    pub open: u64,
    /// The bytes from clients since the last summary.
    pub received: u64,
    /// The bytes to clients since the last summary.
    pub sent: u64,
}
