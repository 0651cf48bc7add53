//! Hedged requests: the setting `retry.hedge`, and what became of late requests.

use crate::rule::{FilterSettings, Rule, same};
use crate::words;

/// The value of `retry.hedge`. The released `Retry` cannot get another field, so a rule has it after
/// its last filter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HedgeSetting(pub bool);

words! {
    /// What became of a late request. The words are labels of a metric, and the order is that on the wire.
    pub enum HedgeResult {
        /// The client got the response to the copy.
        Won = "won",
        /// A copy was sent in vain.
        Lost = "lost",
        /// No copy was sent, to protect the targets or because there was no other one.
        Withheld = "withheld",
    }
}

/// Late requests, in the order of `HedgeResult`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HedgeCounts(pub [u64; HedgeResult::ALL.len()]);

impl HedgeSetting {
    /// What a rule or site says itself.
    pub fn of(rule: &Rule) -> Option<bool> {
        rule.filters.last()?.settings().map(|HedgeSetting(is_on)| *is_on)
    }
}

impl FilterSettings for HedgeSetting {
    fn equals(&self, other: &dyn FilterSettings) -> bool {
        same(self, other)
    }
}

impl HedgeCounts {
    /// Adds others.
    pub fn add(&mut self, more: HedgeCounts) {
        self.0.iter_mut().zip(more.0).for_each(|(sum, more)| *sum = sum.saturating_add(more));
    }
}
