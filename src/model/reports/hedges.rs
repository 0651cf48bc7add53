//! What became of the late requests of rules with `retry.hedge`.

use crate::words;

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

impl HedgeCounts {
    /// Adds others.
    pub fn add(&mut self, more: HedgeCounts) {
        self.0.iter_mut().zip(more.0).for_each(|(sum, more)| *sum = sum.saturating_add(more));
    }
}
