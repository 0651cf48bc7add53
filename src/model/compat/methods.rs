//! Released methods of shared types that the product no longer calls.

use crate::ids::RuleId;
use crate::ledger::overrides::{OverrideMark, OverrideSet};
use crate::network::Network;

impl Network {
    /// Whether the range includes loopback addresses.
    pub fn covers_loopback(self) -> bool {
        // This rough test is enough, because callers restrict only 127.0.0.0/8 and ::1. They allow
        // all other ranges anyway.
        self.range.addr().is_loopback() || self.range.prefix_len() == 0
    }
}

impl OverrideSet {
    /// Identifies up to `most` overrides by rule id, version and node. The list is in id order,
    /// starting at `from` and wrapping around.
    pub fn marks(&self, from: &RuleId, most: usize) -> Vec<OverrideMark> {
        let (before, after): (Vec<_>, Vec<_>) = self.iter().partition(|held| held.id < *from);
        after.into_iter().chain(before).take(most).map(|held| held.mark()).collect()
    }
}
