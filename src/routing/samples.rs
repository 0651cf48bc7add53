//! Sample requests for the tests of target selection, in this crate and in those above it.

use std::time::Duration;

use tradewind_model::moment::Moment;
use tradewind_model::rule::Outlier;

use super::balance::{Outcome, Selector, TargetCell};

pub const SUCCESS: Outcome = Outcome::Success;

pub const FAILURE: Outcome = Outcome::ServerFailure { retry_after: None };

pub fn ms(milliseconds: f64) -> Duration {
    Duration::from_secs_f64(milliseconds / 1e3)
}

/// One request that takes this long.
pub fn exchange(cell: &TargetCell, selector: &Selector, now: &mut Moment, took: f64, out: Outcome) {
    let attempt = cell.begin_for(selector, *now);
    *now = *now + ms(took);
    cell.finish(attempt, *now, out, selector, &Outlier::default(), 0.5);
}
