//! Whether requests queue at the targets of a place: their latency was seen to grow with concurrency.
//!
//! Two hundred requests in progress are nothing to one target, and three are a queue at another.
//! Each sample compares the logarithms of service time and concurrency with their recent means. A
//! sequential probability ratio test (Wald) decides between "no growth" and "grows with the power
//! 0.3", and keeps its result until there is evidence for the other one.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32};

use super::shared::Float;

/// The test for one place. `x` is the logarithm of the concurrency, `y` that of the time.
#[derive(Debug, Default)]
pub(crate) struct Queueing {
    samples: AtomicU32,
    x: Float,
    y: Float,
    xx: Float,
    xy: Float,
    yy: Float,
    /// The log-likelihood ratio of growth, from 0 to `MAX_EVIDENCE`.
    evidence: Float,
    queues: AtomicBool,
    /// The target works on at least so many requests at once.
    workers: Float,
}

impl Queueing {
    /// Adds the logarithms of a sample's concurrency and of its time relative to its rule's mean.
    pub(super) fn add(&self, x: f64, y: f64) {
        let samples = (self.samples.load(Relaxed) + 1).min(SLOPE_SAMPLES);
        self.samples.store(samples, Relaxed);
        let share = 1.0 / f64::from(samples);
        let dx = x - self.x.load();
        let dy = (y - self.y.load()).clamp(-MAX_DEVIATION, MAX_DEVIATION);
        let recent_share = share.max(1.0 / MEAN_SAMPLES);
        self.x.blend(x, recent_share);
        self.y.store(self.y.load() + recent_share * dy);
        if samples == 1 {
            self.y.store(y);
            self.yy.store(1.0);
            return;
        }
        self.xx.blend(dx * dx, share);
        self.xy.blend(dx * dy, share);
        self.yy.blend(dy * dy, share);
        let expected = TESTED_GROWTH * dx;
        let step = expected * (dy - expected / 2.0) / self.yy.load().max(MIN_NOISE);
        let evidence = (self.evidence.load() + step.clamp(-1.0, 1.0)).clamp(0.0, MAX_EVIDENCE);
        self.evidence.store(evidence);
        if evidence >= THRESHOLD || evidence == 0.0 {
            self.queues.store(evidence > 0.0, Relaxed);
        }
    }

    /// Takes away this part of the largest evidence.
    pub(super) fn fade(&self, part: f64) {
        self.evidence.store(self.evidence.load() - part.min(1.0) * MAX_EVIDENCE);
    }

    /// Time and concurrency have risen together for another reason than a queue.
    pub(super) fn forget(&self) {
        self.samples.store(0, Relaxed);
        self.evidence.store(0.0);
        self.queues.store(false, Relaxed);
    }

    /// A response came while so many requests that had begun earlier were still in progress. A target
    /// that takes requests in their order has more workers than that.
    pub(crate) fn overtook(&self, earlier: f64) {
        self.workers.store((self.workers.load() * WORKERS_DECAY).max(earlier + 1.0));
    }

    /// So many requests in progress are no queue. Jitter lets a request overtake one other even at a
    /// single worker; at many, the count is too low, as some requests end meanwhile.
    pub(super) fn spare_workers(&self) -> f64 {
        WORKERS_MARGIN * (self.workers.load() - 2.0).max(0.0)
    }

    /// The service time is proportional to the concurrency to this power; 0 without a queue.
    pub(super) fn growth(&self) -> f64 {
        if !self.queues.load(Relaxed) {
            return 0.0;
        }
        ((self.xy.load() + PRIOR_VARIANCE) / (self.xx.load() + PRIOR_VARIANCE))
            .clamp(MIN_GROWTH, 1.0)
    }
}

/// A sample is compared with the mean of about so many before it.
const MEAN_SAMPLES: f64 = 32.0;
/// The growth is fitted to about so many samples.
const SLOPE_SAMPLES: u32 = 256;
/// A sample counts as at most 4.5 times as long or as short as that mean.
const MAX_DEVIATION: f64 = 1.5;
/// The least variance of `y` that is assumed.
const MIN_NOISE: f64 = 0.02;
/// The growth that the test looks for. It is below 1, as workers are not always all busy.
const TESTED_GROWTH: f64 = 0.3;
/// The evidence from which a target counts as queueing, until the evidence is 0 again.
const THRESHOLD: f64 = 7.5;
const MAX_EVIDENCE: f64 = 14.0;
/// Where the concurrency varies less than this, the growth tends to 1: that of a long queue.
const PRIOR_VARIANCE: f64 = 0.02;
const MIN_GROWTH: f64 = 0.2;
/// What each sample leaves of the number of workers, which may have become fewer.
const WORKERS_DECAY: f64 = 0.999;
/// By how much that count is taken to be too low.
const WORKERS_MARGIN: f64 = 1.25;
