//! The results of hedging, which sends a copy of a late request (`retry.hedge`).

use crate::words;

words! {
    /// The result of hedging a late request. The strings are metric labels, and the order of the
    /// variants is part of the wire format.
    pub enum HedgeResult {
        /// The client got the response to the copy.
        Won = "won",
        /// A copy was sent, but its response was not used.
        Lost = "lost",
        /// No copy was sent, to protect the targets or because there was no other target.
        Withheld = "withheld",
    }
}

/// The number of late requests with each `HedgeResult`, in the order of the variants.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HedgeCounts(pub [u64; HedgeResult::ALL.len()]);

impl HedgeCounts {
    /// Adds the counts of `more`.
    pub fn add(&mut self, more: HedgeCounts) {
        for (sum, count) in self.0.iter_mut().zip(more.0) {
            *sum = sum.saturating_add(count);
        }
    }
}
