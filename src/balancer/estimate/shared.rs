//! Numbers and moments that threads share. An update may be lost when two threads write at once.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU32, AtomicU64};
use std::time::Duration;

use tradewind_model::moment::Moment;

/// A float that threads share. It is stored with single precision, which is enough for estimates.
#[derive(Debug, Default)]
pub(crate) struct Float(AtomicU32);

impl Float {
    pub(crate) fn new(value: f64) -> Float {
        Float(AtomicU32::new((value as f32).to_bits()))
    }

    pub(crate) fn load(&self) -> f64 {
        f64::from(f32::from_bits(self.0.load(Relaxed)))
    }

    pub(crate) fn store(&self, value: f64) {
        self.0.store((value as f32).to_bits(), Relaxed);
    }

    /// Updates a moving average: moves the number towards `value` by the fraction `weight`.
    pub(crate) fn blend(&self, value: f64, weight: f64) {
        let old = self.load();
        self.store(old + weight * (value - old));
    }
}

/// A moment that threads share; `Moment::START` at first.
#[derive(Debug, Default)]
pub(crate) struct SharedMoment(AtomicU64);

impl SharedMoment {
    pub(crate) fn load(&self) -> Moment {
        Moment::from_nanos(self.0.load(Relaxed))
    }

    pub(crate) fn store(&self, at: Moment) {
        self.0.store(at.as_nanos(), Relaxed);
    }

    /// Stores `new` if the current value is `old`. Returns whether the value was replaced.
    pub(crate) fn replace(&self, old: Moment, new: Moment) -> bool {
        self.load() == old
            && self.0.compare_exchange(old.as_nanos(), new.as_nanos(), Relaxed, Relaxed).is_ok()
    }

    /// Stores a moment unless a later one is stored.
    pub(crate) fn advance(&self, at: Moment) {
        if at > self.load() {
            self.store(at);
        }
    }

    /// Stores `now` and returns `true` if the stored moment is at least `interval_ms` old. This
    /// limits how often an action runs.
    pub(crate) fn claim(&self, interval_ms: f64, now: Moment) -> bool {
        let is_due = self.age_ms(now) >= interval_ms;
        if is_due {
            self.store(now);
        }
        is_due
    }

    /// Milliseconds since the stored moment, or infinity if none was stored.
    pub(crate) fn age_ms(&self, now: Moment) -> f64 {
        let at = self.load();
        if at == Moment::START { f64::INFINITY } else { ms_between(at, now) }
    }
}

/// A count of requests that decays exponentially, so that it reflects about the last ten seconds.
#[derive(Debug, Default)]
pub(crate) struct DecayingCount(Float, SharedMoment);

impl DecayingCount {
    pub(crate) fn add(&self, now: Moment) {
        self.0.store(self.count(now) + 1.0);
        self.1.store(now);
    }

    pub(crate) fn count(&self, now: Moment) -> f64 {
        self.0.load() * (-self.1.age_ms(now) / DECAY_TIME_MS).exp()
    }
}

const DECAY_TIME_MS: f64 = 5_000.0;

/// Milliseconds from `earlier` to `later`, saturating at 0.
pub(crate) fn ms_between(earlier: Moment, later: Moment) -> f64 {
    later.as_nanos().saturating_sub(earlier.as_nanos()) as f64 * 1e-6
}

pub(crate) fn millis(time: Duration) -> f64 {
    time.as_secs_f64() * 1e3
}
