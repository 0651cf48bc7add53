//! The share of recent requests that ended in an error.
//!
//! The counts decay with each request and also with time, so the errors of an unused target fade
//! too.

use tradewind_model::moment::Moment;

use super::shared::{Float, SharedMoment};

/// The errors among the last few dozen requests.
#[derive(Debug, Default)]
pub(crate) struct RecentErrors {
    errors: Float,
    requests: Float,
    updated: SharedMoment,
}

/// A share of errors, from 0 to 1.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ErrorShare {
    /// The best estimate of the share.
    pub(crate) likely: f64,
    /// The part of the share that chance does not explain. It is 0 for one or two errors.
    pub(crate) certain: f64,
}

impl RecentErrors {
    pub(crate) fn share(&self, now: Moment) -> ErrorShare {
        if self.errors.load() == 0.0 {
            return ErrorShare::default();
        }

        let (errors, requests) = self.decayed_counts(now);
        let certain = (errors - STANDARD_ERRORS * errors.sqrt()).max(0.0);
        ErrorShare { likely: errors / (requests + 1.0), certain: certain / (requests + 1.0) }
    }

    /// Initialises the counts from an error share that peers reported. The report weighs as much as
    /// one request.
    pub(crate) fn set(&self, share: f64, at: Moment) {
        self.errors.store(2.0 * share);
        self.requests.store(1.0);
        self.updated.store(at);
    }

    pub(crate) fn add(&self, is_error: bool, now: Moment) {
        let (errors, requests) = if is_error || self.errors.load() > 0.0 {
            self.decayed_counts(now)
        } else {
            (0.0, self.requests.load())
        };

        let errors = errors * DECAY_PER_REQUEST + f64::from(is_error);
        self.errors.store(if errors < MIN_ERROR_COUNT { 0.0 } else { errors });
        self.requests.store(requests * DECAY_PER_REQUEST + 1.0);
        self.updated.store(now);
    }

    /// Forgets the fraction `part` of the errors, after a sign of recovery.
    pub(crate) fn forgive(&self, part: f64) {
        self.errors.blend(0.0, part);
    }

    /// Returns the numbers of errors and of requests, decayed to `now`.
    fn decayed_counts(&self, now: Moment) -> (f64, f64) {
        let left = (-self.updated.age_ms(now) / HALF_LIFE_MS).exp2();
        (self.errors.load() * left, self.requests.load() * left)
    }
}

const HALF_LIFE_MS: f64 = 30_000.0;
/// The factor by which each new request multiplies the earlier counts.
const DECAY_PER_REQUEST: f64 = 1.0 - 1.0 / 32.0;
/// How many standard errors of an error count are attributed to chance.
const STANDARD_ERRORS: f64 = 1.5;
/// An error count below this value is rounded to 0.
const MIN_ERROR_COUNT: f64 = 0.05;
