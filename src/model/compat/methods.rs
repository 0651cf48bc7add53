//! Released methods of shared types that the product no longer calls.

use crate::ids::RuleId;
use crate::ledger::overrides::{OverrideMark, OverrideSet};
use crate::network::Network;

impl Network {
    /// Whether it reaches this machine's own addresses.
    pub fn covers_loopback(self) -> bool {
        // Only 127.0.0.0/8 and ::1 are decided on; other ranges are allowed anyway.
        self.range.addr().is_loopback() || self.range.prefix_len() == 0
    }
}

impl OverrideSet {
    /// The names of at most `most` of them, from the first id not below `from` on, going round.
    pub fn marks(&self, from: &RuleId, most: usize) -> Vec<OverrideMark> {
        let (before, after): (Vec<_>, Vec<_>) = self.iter().partition(|held| held.id < *from);
        after.into_iter().chain(before).take(most).map(|held| held.mark()).collect()
    }
}
