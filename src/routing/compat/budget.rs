//! The released retry budget, which does not count timeouts.

use tradewind_model::moment::Moment;
use tradewind_model::rule::RetryBudget;

use crate::balance::budget;

/// The retries that one rule's traffic has earned and spent lately.
#[derive(Debug, Default)]
pub struct Budget(budget::Budget);

impl Budget {
    /// Credits the budget for a successful request.
    pub fn earn(&self, terms: &RetryBudget, now: Moment) {
        self.0.earn(terms, now);
    }

    /// Spends one retry if the budget allows it, and returns whether it did.
    pub fn spend(&self, terms: &RetryBudget, now: Moment) -> bool {
        self.0.spend(terms, now)
    }

    /// The remaining share of the budget, from 0.0 to 1.0. Returns `None` if nothing was spent
    /// recently.
    pub fn remaining(&self, terms: &RetryBudget, now: Moment) -> Option<f64> {
        self.0.remaining(terms, now)
    }
}
