//! How slow one target is compared with the others of its locality, and when it is tested again.
//!
//! Times are measured against the median of their rule, so all rules of a target share the evidence.
//! The evidence ages by requests and not by the clock, so it lasts as long as a quiet rule needs it.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32};

use tradewind_model::moment::Moment;
use tradewind_model::reports::estimates::TargetEstimates;

use super::TTL;
use super::shared::{Float, SharedMoment, millis};

/// The speed of one target, over all of its rules. Samples are logarithms of ratios.
#[derive(Debug, Default)]
pub(crate) struct Slowness {
    /// The moving average of the samples, each of which is ln(service time / median of the rule).
    mean: Float,
    variance: Float,
    samples: AtomicU32,
    /// How far the mean was above that of the reference when they were last compared, or 0 if the
    /// target was not clearly slower.
    gap: Float,
    /// How many samples in a row have borne out the gap.
    confirmations: AtomicU32,
    is_proven: AtomicBool,
    /// How many usual response times the target may waste while it warms up, once it has become slow.
    /// Responses at the usual speed earn this credit.
    credit: Float,
    earned: SharedMoment,
    /// How many requests have avoided the target since its latest sample or test.
    passed_over: AtomicU32,
    tested: SharedMoment,
    /// Whether the next sample is the result of a test.
    awaits_test: AtomicBool,
}

impl Slowness {
    /// Converts a service time to a sample. The first time of a rule is its own median.
    pub(crate) fn sample(service_ms: f64, median_ms: f64) -> f64 {
        let ratio = if median_ms > 0.0 { service_ms / median_ms } else { 1.0 };
        ratio.ln().clamp(-MAX_SLOWNESS, MAX_SLOWNESS)
    }

    /// The mean of the samples. It is positive for a slow target.
    pub(crate) fn mean(&self) -> f64 {
        self.mean.load()
    }

    /// How many times slower the target was than its reference when they were last compared.
    pub(crate) fn factor(&self) -> f64 {
        self.gap.load().exp()
    }

    /// Whether the target was clearly slower than its reference at the last choice.
    pub(crate) fn is_slow(&self) -> bool {
        self.gap.load() > 0.0
    }

    /// Whether the target is so surely slow that operators are told. A choice needs less evidence,
    /// because the next test corrects it.
    pub(crate) fn is_proven(&self) -> bool {
        self.is_slow() && self.is_proven.load(Relaxed)
    }

    pub(crate) fn samples(&self) -> u32 {
        self.samples.load(Relaxed)
    }

    /// Starts from a sample that peers have reported, unless the node has one of its own. Like a
    /// test, it has half of the weight. The node's first sample then tests it, because the peers may
    /// have seen only a cold response.
    pub(crate) fn import(&self, sample: f64) {
        if self.samples() == 0 {
            self.mean.store(TEST_WEIGHT * sample);
            self.awaits_test.store(self.mean() > TOLERATED_SLOWNESS, Relaxed);
        }
    }

    /// The fields of the estimates that describe the slowness.
    pub(crate) fn save(&self) -> TargetEstimates {
        TargetEstimates {
            slowness: self.mean() as f32,
            slowness_variance: self.variance.load() as f32,
            samples: self.samples(),
            ..TargetEstimates::default()
        }
    }

    pub(crate) fn restore(&self, estimates: &TargetEstimates) {
        if estimates.samples > 0 {
            self.samples.store(estimates.samples, Relaxed);
            self.mean.store(f64::from(estimates.slowness).clamp(-MAX_SLOWNESS, MAX_SLOWNESS));
            self.variance.store(f64::from(estimates.slowness_variance).max(0.0));
        }
    }

    /// Discards all samples.
    pub(crate) fn clear(&self) {
        self.samples.store(0, Relaxed);
        self.mean.store(0.0);
        self.confirmations.store(0, Relaxed);
        self.gap.store(0.0);
    }

    pub(crate) fn record(&self, sample: f64, now: Moment) {
        let samples = self.samples().saturating_add(1);
        self.samples.store(samples, Relaxed);
        self.passed_over.store(0, Relaxed);

        let deviation = sample - self.mean();
        self.variance.blend(deviation * deviation, 1.0 / f64::from(samples.min(RECENT_SAMPLES)));

        let usual = self.mean() - self.gap.load();
        if self.is_slow() {
            let wasted = (sample - usual).exp_m1().max(0.0);
            self.credit.store((self.credit.load() - wasted).max(0.0));

            let confirms = sample > usual.midpoint(self.mean());
            let confirmations = self.confirmations.load(Relaxed).saturating_add(1);
            self.confirmations.store(if confirms { confirmations } else { 0 }, Relaxed);
        } else if sample < TOLERATED_SLOWNESS {
            self.credit.blend(MAX_CREDIT, 1.0 / f64::from(RECENT_SAMPLES));
            self.earned.store(now);
        }

        // Tests are rare, so each weighs more. One at the usual speed ends the avoidance.
        match self.awaits_test.swap(false, Relaxed) {
            true if sample < usual + TOLERATED_SLOWNESS => self.mean.store(usual),
            true => self.mean.blend(sample, TEST_WEIGHT),
            false => self.mean.blend(sample, SLOWNESS_WEIGHT),
        }
    }

    /// Compares the target with the `reference` of its locality, and returns whether it is clearly
    /// slower.
    pub(crate) fn compare(&self, reference: Option<&Slowness>) -> bool {
        let (gap, least) = reference.map_or((0.0, 0.0), |reference| {
            if self.samples() == 0 && self.mean() == 0.0 {
                // Start level with the reference, which may be far from the rules' medians.
                self.mean.store(reference.mean().min(0.0));
            }

            // Use the noise of the reference, because a slowdown raises a target's own variance.
            let noise = NOISE_DEVIATIONS * reference.variance.load().sqrt();
            (self.mean() - reference.mean(), noise.max(TOLERATED_SLOWNESS))
        });

        // Write only if necessary, because all traffic threads read this cache line.
        if gap > least {
            // A proof takes twice the gap, or further samples that confirm it.
            let weight = (1.0 + f64::from(self.confirmations.load(Relaxed))).sqrt();
            let is_proven = self.samples() > 0 && weight * gap > 2.0 * least;
            self.is_proven.store(is_proven || self.is_proven(), Relaxed);
            self.gap.store(gap);
        } else if self.is_slow() {
            self.confirmations.store(0, Relaxed);
            self.gap.store(0.0);
        }
        gap > least
    }

    /// Whether the target has only just become slow. It may have been restarted or reloaded
    /// unnoticed, and then needs requests to warm up.
    pub(crate) fn may_be_cold(&self, now: Moment) -> bool {
        self.credit.load() >= self.waste() && self.earned.age_ms(now) < millis(TTL)
    }

    /// How many usual response times one more request would waste.
    fn waste(&self) -> f64 {
        self.factor() - 1.0
    }

    /// Counts a request that avoids the target, and returns whether a test is due. The pause is
    /// proportional to the time that the test will probably waste.
    pub(crate) fn pass_over(&self, now: Moment) -> bool {
        let passed = f64::from(self.passed_over.fetch_add(1, Relaxed));
        let is_overdue = passed >= MAX_PASSED_OVER && self.tested.age_ms(now) >= millis(TTL);
        passed >= REQUESTS_PER_WASTE * self.waste() || is_overdue
    }

    pub(crate) fn awaits_test(&self) -> bool {
        self.awaits_test.load(Relaxed)
    }

    pub(crate) fn begin_test(&self, now: Moment) {
        self.passed_over.store(0, Relaxed);
        self.tested.store(now);
        self.awaits_test.store(true, Relaxed);
    }
}

/// How much slower than another target a target may be without losing traffic. Slowness is a
/// logarithm, so this is a factor of about 1.35.
pub(crate) const TOLERATED_SLOWNESS: f64 = 0.3;
const SLOWNESS_WEIGHT: f64 = 0.125;
const TEST_WEIGHT: f64 = 0.5;
/// The limit of one sample: about 55 times as slow, or as fast, as the rule's median.
const MAX_SLOWNESS: f64 = 4.0;
/// The variance and the credit are averaged over about this many samples.
const RECENT_SAMPLES: u32 = 32;
/// Three standard errors of the difference between two means, in standard deviations of a sample.
const NOISE_DEVIATIONS: f64 = 1.1;
/// The requests between two tests, for each usual response time that a test wastes. Tests of one
/// target therefore add about 2 % to the mean latency.
const REQUESTS_PER_WASTE: f64 = 50.0;
/// The most requests between two tests that are also `TTL` apart, so that a wrong verdict ends.
const MAX_PASSED_OVER: f64 = 1_000.0;
/// The credit of a target that has long been fast. It pays for 20 responses that take ten times as long.
const MAX_CREDIT: f64 = 200.0;
