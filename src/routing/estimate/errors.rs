//! The share of a target's requests that fail, which fades while the target gets no requests.

use tradewind_model::moment::Moment;

use super::shared::{Float, SharedMoment};

/// The errors of one target.
#[derive(Debug, Default)]
pub(crate) struct Errors {
    share: Float,
    updated: SharedMoment,
}

impl Errors {
    /// The share as it was last written.
    pub(crate) fn share(&self) -> f64 {
        self.share.load()
    }

    /// The part of the share that still counts.
    pub(crate) fn decay(&self, now: Moment) -> f64 {
        if self.share() == 0.0 { 1.0 } else { (-self.updated.age_ms(now) / HALF_LIFE_MS).exp2() }
    }

    pub(crate) fn set(&self, share: f64, at: Moment) {
        self.share.store(if share < NEGLIGIBLE { 0.0 } else { share });
        self.updated.store(at);
    }

    /// A request has failed or succeeded. The longer ago the last one was, the more it weighs.
    pub(crate) fn add(&self, failed: bool, now: Moment) {
        if !failed && self.share() == 0.0 {
            return self.updated.store(now);
        }
        let old = self.share() * self.decay(now);
        let weight = 1.0 - (-(self.updated.age_ms(now) / WEIGHT_MS + 1.0 / SAMPLES)).exp2();
        self.set(old + weight * (f64::from(failed) - old), now);
    }

    /// The target has recovered.
    pub(crate) fn forgive(&self) {
        self.share.store(self.share() / FORGIVEN);
    }
}

/// Without requests the share is halved in this time.
const HALF_LIFE_MS: f64 = 4_000.0;
/// Older results lose half of their weight with so many new ones, or in `WEIGHT_MS`.
const SAMPLES: f64 = 8.0;
const WEIGHT_MS: f64 = 5_000.0;
/// What the errors of a target that has recovered are divided by.
const FORGIVEN: f64 = 64.0;
/// A smaller share counts as none.
const NEGLIGIBLE: f64 = 1e-5;
