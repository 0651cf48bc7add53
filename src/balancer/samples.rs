//! Sample requests for the tests of target selection, in this crate and in crates that depend on
//! it.

use std::time::Duration;

use tradewind_model::moment::Moment;
use tradewind_model::reports::outcome::{AttemptFault, RequestOutcome};
use tradewind_model::rule::Outlier;

use crate::{Selector, TargetCell};

pub const SUCCESS: RequestOutcome = RequestOutcome::Good;

/// A failure that applies to all rules of its target.
pub const FAILURE: RequestOutcome = RequestOutcome::Failed(AttemptFault::Unreachable);

pub fn ms(milliseconds: f64) -> Duration {
    Duration::from_secs_f64(milliseconds / 1e3)
}

/// Returns a target's cell as one rule sees it, including the errors that apply only to that rule.
pub fn seen_by(rule: &Selector, cell: &TargetCell) -> TargetCell {
    rule.cells().of(cell).share()
}

/// The median service time of a rule.
pub fn median_ms(rule: &Selector) -> f64 {
    rule.profile().median()
}

/// Simulates one request that takes `took_ms`, for a rule without sets, and advances `now`.
pub fn exchange(
    cell: &TargetCell,
    rule: &Selector,
    now: &mut Moment,
    took_ms: f64,
    outcome: RequestOutcome,
) {
    let cell = seen_by(rule, cell);
    let attempt = cell.begin(rule, None, *now);
    *now = *now + ms(took_ms);
    cell.end(attempt, *now, outcome, rule, &Outlier::default(), 0.5);
}
