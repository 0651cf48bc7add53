//! Readiness at the traffic port: why a `ready` rule answers 503, and the drain of a region.

use super::ids::RuleId;
use crate::words;

/// The prefix of the ids of drain rules, which is followed by the region.
pub const DRAIN_PREFIX: &str = "tradewind.drain.";

/// The most rules that one `ready` rule may name.
pub const MAX_REQUIRED_RULES: usize = 16;

/// Takes a region out of service: the `ready` rules of its nodes answer 503.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Drain {
    /// The region to drain, compared case-insensitively.
    pub region: String,
    /// The operator's reason; may be empty.
    pub message: String,
}

words! {
    /// Why a `ready` rule answers 503. The variant's string is the response body.
    pub enum NotReadyCause {
        /// A rule that the `ready` rule requires has no usable target.
        NoTarget = "no_target",
        /// The engine of the node does not process its inputs.
        Stalled = "stalled",
        /// The node has not loaded its first rules, or their password files and keys.
        Starting = "starting",
        /// The node is drained, or shuts down.
        Draining = "draining",
        /// The region of the node is drained.
        Drained = "drained",
    }
}

/// A `ready` rule that answers 503 at a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NotReady {
    /// The `ready` rule.
    pub rule: RuleId,
    /// Why the rule answers 503.
    pub cause: NotReadyCause,
    /// The rule without a usable target, if that is the cause.
    pub failed_rule: Option<RuleId>,
}

/// The id of the rule that drains a region. Returns `None` if the region's name does not yield a
/// valid id.
///
/// A drain has no effect under any other id. A token may therefore drain a region only if it may
/// write this id.
pub fn drain_rule_id(region: &str) -> Option<RuleId> {
    RuleId::parse(&format!("{DRAIN_PREFIX}{}", region.to_ascii_lowercase().replace('/', "--")))
}

/// Whether this id is reserved for the drain of a region.
pub fn is_drain_rule_id(id: &str) -> bool {
    id.starts_with(DRAIN_PREFIX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drain_rule_id_normalises_region_name() {
        for (region, id) in [("SIN", "tradewind.drain.sin"), ("eu/w1", "tradewind.drain.eu--w1")] {
            assert_eq!(drain_rule_id(region).unwrap().as_str(), id);
            assert!(is_drain_rule_id(id));
        }
        assert_eq!(drain_rule_id(""), None);
        assert!(!is_drain_rule_id("tradewind.drainage"));
    }
}
