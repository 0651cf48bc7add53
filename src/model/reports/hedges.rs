//! The results of hedging, which sends a copy of a late request (`retry.hedge`).

use super::rule_counts::RuleCounter;
use crate::words;

words! {
    /// The result of hedging a late request. The strings are metric labels.
    pub enum HedgeResult {
        /// The client got the response to the copy.
        Won = "won",
        /// A copy was sent, but its response was not used.
        Lost = "lost",
        /// No copy was sent, to protect the targets or because there was no other target.
        Withheld = "withheld",
    }
}

impl HedgeResult {
    /// The counter of the requests with this result.
    pub fn counter(self) -> RuleCounter {
        match self {
            HedgeResult::Won => RuleCounter::HedgesWon,
            HedgeResult::Lost => RuleCounter::HedgesLost,
            HedgeResult::Withheld => RuleCounter::HedgesWithheld,
        }
    }
}
