//! A sequential test of an avoided locality: each exploration that it wins pays for two more.
//!
//! If the locality wins more than half of its explorations, they multiply until it has all of the
//! requests, and its estimate soon follows. Otherwise they end after a few. A nearer locality must
//! beat the rule's median, and a farther one its lower quartile, so returning is easier than leaving.
//!
//! A faster locality often loses its first comparison, so a young rule begins the test again whenever
//! its samples have doubled.

use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;

use tradewind_model::moment::Moment;

use super::durations::{Durations, TOLERANCE};
use super::fit::FEW_SAMPLES;
use super::shared::{Float, SharedMoment};

/// The explorations of one locality that the rule's budget need not pay for.
#[derive(Debug, Default)]
pub(crate) struct EarnedExplorations {
    /// It is negative after slow responses.
    count: Float,
    claimed: SharedMoment,
    /// How much shorter the round trip was than that of the locality in use, at the last exploration.
    head_start_ms: Float,
    /// How often the young rule has begun the test.
    pub(crate) early_shots: AtomicU32,
}

impl EarnedExplorations {
    /// Records that an exploration begins.
    pub(crate) fn begin(&self, head_start_ms: f64) {
        self.head_start_ms.store(head_start_ms);
    }

    /// Whether the locality was farther away than the one in use, at the last exploration.
    pub(crate) fn is_farther(&self) -> bool {
        self.head_start_ms.load() < 0.0
    }

    /// Whether a young rule with these `usual` times should begin the test now.
    pub(crate) fn is_early_shot_due(&self, usual: &Durations) -> bool {
        let samples = usual.samples().unbounded_shr(self.early_shots.load(Relaxed));
        usual.has_few_samples() && samples as usize >= FEW_SAMPLES
    }

    /// Takes one exploration, if there is one.
    pub(crate) fn claim(&self, now: Moment) -> bool {
        let count = self.count.load();
        if count >= 1.0 {
            self.count.store(count - 1.0);
            self.claimed.store(now);
        }
        count >= 1.0
    }

    /// Compares the service time of an exploration with the rule's `usual` times. `median_ms` is
    /// that of the locality's recent samples.
    pub(crate) fn judge(&self, begun: Moment, service_ms: f64, median_ms: f64, usual: &Durations) {
        if (usual.samples() as usize) < FEW_SAMPLES {
            return;
        }

        let head_start_ms = self.head_start_ms.load();
        let is_nearer = head_start_ms > 0.0;
        // If all requests take about the same time, the quartile may lie just above it.
        let median = usual.quantile(0.5);
        let of_usual =
            if is_nearer { median } else { usual.quantile(0.25).min(median / TOLERANCE) };
        let to_beat = of_usual + head_start_ms;

        let change = if service_ms >= to_beat {
            let means = (service_ms - head_start_ms.max(0.0)) / usual.mean();
            -LOSS_PER_MEAN * (means - 1.0).max(0.0)
        } else {
            // A locality that is avoided for its slow tail has fast responses anyway, so these
            // start no run there.
            let is_news = !is_nearer || median_ms > to_beat || self.claimed.load() >= begun;
            if is_news { 2.0 } else { 0.0 }
        };
        self.count.store((self.count.load() + change).clamp(-MAX_DEBT, MAX_SAVED));
    }

    /// Cancels the debt, because the locality has recovered.
    pub(crate) fn forgive(&self) {
        self.count.store(self.count.load().max(0.0));
    }
}

/// The explorations that a response costs for each mean service time that it wastes.
const LOSS_PER_MEAN: f64 = 3.0;
/// The most explorations that a locality can save up.
const MAX_SAVED: f64 = 4.0;
/// The most explorations that slow responses can cost.
const MAX_DEBT: f64 = 16.0;
