//! The released retry budget, which does not count timeouts.

use tradewind_model::moment::Moment;
use tradewind_model::rule::RetryBudget;

use crate::balance::budget;

/// The retries that one rule's traffic has earned and spent lately.
#[derive(Debug, Default)]
pub struct Budget(budget::Budget);

impl Budget {
    /// A request has succeeded: it earns its share.
    pub fn earn(&self, terms: &RetryBudget, now: Moment) {
        self.0.earn(terms, now);
    }

    /// Whether one more retry may be made; it is counted when it may.
    pub fn spend(&self, terms: &RetryBudget, now: Moment) -> bool {
        self.0.spend(terms, now)
    }

    /// How much of the allowance is left, 0.0 to 1.0; none where nothing was spent lately.
    pub fn remaining(&self, terms: &RetryBudget, now: Moment) -> Option<f64> {
        self.0.remaining(terms, now)
    }
}
