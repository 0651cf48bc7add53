//! Lasting differences between places: one is slower or faster than the others of its rule.
//!
//! The mean over a place's last few hundred samples of the logarithm of the service time, less the
//! mean of the request's rule. It counts only as far as it exceeds the noise of the rule's own
//! distribution. Old samples fade, so a place that gets no requests is taken for usual again.

use tradewind_model::moment::Moment;

use super::durations::Moments;
use super::shared::{Float, SharedMoment};

/// The speed of one place.
#[derive(Debug, Default)]
pub(super) struct Speed {
    /// How many samples the means stand for.
    weight: Float,
    deviation: Float,
    /// The mean logarithm of the concurrency at which the samples were taken.
    concurrency: Float,
    /// The variance of the rule's samples.
    noise: Float,
    /// After this time the weight is halved.
    half_life_ms: Float,
    updated: SharedMoment,
    /// The result of `prices`, and when it was computed.
    price: Float,
    hoped_price: Float,
    priced: SharedMoment,
}

impl Speed {
    /// Adds a sample: the logarithms of its concurrency and of its time relative to the rule's mean.
    pub(super) fn add(&self, concurrency: f64, deviation: f64, rule: Moments, now: Moment) {
        let weight = (self.weight(now) + 1.0).min(MAX_SAMPLES);
        let share = 1.0 / weight;
        self.concurrency.blend(concurrency, share);
        self.deviation.blend(deviation.clamp(-MAX_DEVIATION, MAX_DEVIATION), share);
        self.noise.blend(rule.variance, share);
        self.half_life_ms.blend(HALF_LIFE_MS + HALF_LIFE_REQUESTS * rule.mean.exp(), share);
        self.weight.store(weight);
        self.updated.store(now);
        self.priced.store(Moment::START);
    }

    /// How many times as long as usual for its rule the place takes, beyond doubt; and the same by
    /// weaker evidence if that is below 1, which is a reason to collect more.
    pub(super) fn prices(&self, now: Moment) -> (f64, f64) {
        if self.priced.age_ms(now) > CACHE_MS {
            let weight = self.weight(now);
            let error = if weight > 0.0 { (self.noise.load() / weight).sqrt() } else { f64::MAX };
            let deviation = self.deviation.load();
            let beyond = |errors: f64| {
                let margin = errors * error + MIN_DEVIATION;
                deviation - deviation.clamp(-margin, margin)
            };
            self.price.store(beyond(CERTAIN_ERRORS).exp());
            self.hoped_price.store(beyond(HOPED_ERRORS).min(0.0).exp());
            self.priced.store(now);
        }
        (self.price.load(), self.hoped_price.load())
    }

    pub(super) fn forget(&self) {
        self.weight.store(0.0);
        self.priced.store(Moment::START);
    }

    /// The mean logarithm of the concurrency at which the price holds.
    pub(super) fn concurrency(&self) -> f64 {
        self.concurrency.load()
    }

    fn weight(&self, now: Moment) -> f64 {
        let weight = self.weight.load();
        if weight == 0.0 {
            return 0.0;
        }
        weight * (-self.updated.age_ms(now) / self.half_life_ms.load()).exp2()
    }
}

/// The means are of about so many samples at the most.
const MAX_SAMPLES: f64 = 256.0;
/// A sample counts as at most twenty times as slow or as fast as the mean of its rule.
const MAX_DEVIATION: f64 = 3.0;
/// A difference of up to 15 % does not count: the mix of a rule's requests drifts that much.
const MIN_DEVIATION: f64 = 0.15;
/// Samples lose half of their weight in this time, plus so many of the rule's usual service times.
const HALF_LIFE_MS: f64 = 30_000.0;
const HALF_LIFE_REQUESTS: f64 = 20.0;
/// Standard errors by which a place has to differ from its rule's mean.
const CERTAIN_ERRORS: f64 = 3.5;
/// Standard errors from which a difference is worth more explorations.
const HOPED_ERRORS: f64 = 1.5;
/// How long prices are used without a new sample.
const CACHE_MS: f64 = 500.0;
