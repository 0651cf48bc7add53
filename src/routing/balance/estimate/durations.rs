//! The distribution of a rule's service times, over all its targets: what "usual" means for it.
//!
//! A histogram of logarithms that forgets old samples. Requests do not read it, but the few
//! quantiles of a [`Profile`], which is computed anew after every few samples.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU16, AtomicU32, AtomicU64};

use tradewind_model::moment::Moment;

use super::shared::{Float, SharedMoment};

/// The shares of a rule's requests that take longer than each limit of its [`Profile`], at most.
pub(super) const TAILS: [f64; 4] = [0.5, 0.3, 0.15, 0.05];

/// What a rule's requests usually take at a target, in milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Profile {
    /// The median; 0 while nothing is known.
    median: f32,
    /// A response within this time shows that its target works well.
    quick: f32,
    limits: Limits,
}

/// The median service times of a rule in ms: to the response head, and to the end of the body.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Usual {
    pub(crate) head: f64,
    pub(crate) whole: f64,
}

/// A time for each of `TAILS`, as the upper halves of four `f32`.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Limits(pub(super) u64);

/// A profile that threads share.
#[derive(Debug, Default)]
pub(crate) struct SharedProfile {
    median: Float,
    quick: Float,
    limits: AtomicU64,
}

/// Mean and variance of the logarithms of a rule's service times.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Moments {
    pub(crate) mean: f64,
    pub(crate) variance: f64,
}

/// The service times of one rule.
#[derive(Debug)]
pub(crate) struct Durations {
    counts: [AtomicU16; BUCKETS],
    total: AtomicU32,
    halved: SharedMoment,
    /// When the first sample came.
    begun: SharedMoment,
    mean: Float,
    variance: Float,
}

impl Profile {
    /// For a rule of which only a typical service time is known.
    pub(crate) fn guessed(ms: f64) -> Profile {
        Profile::new(ms.max(MIN_SERVICE_MS), 1.0, |_| ms)
    }

    /// The fewer samples there are, the more room the limits leave for requests not seen yet.
    fn new(median: f64, samples: f64, quantile: impl Fn(f64) -> f64) -> Profile {
        let limit = |tail: f64| {
            let uncertainty = 1.0 + 0.5 / (tail * samples);
            quantile(1.0 - tail) * TOLERANCE * uncertainty + JITTER_MS
        };
        // Up to the end of its bucket, which may hold all samples.
        let quick = quantile(QUICK_SHARE) * BUCKET_WIDTH.exp() + JITTER_MS;
        Profile {
            median: median as f32,
            quick: quick as f32,
            limits: Limits::new(TAILS.map(limit)),
        }
    }

    pub(crate) fn is_known(&self) -> bool {
        self.median > 0.0
    }

    pub(crate) fn median(&self) -> f64 {
        f64::from(self.median)
    }

    pub(crate) fn is_quick(&self, service_ms: f64) -> bool {
        service_ms <= f64::from(self.quick)
    }

    /// Few requests take longer than this.
    pub(crate) fn longest_usual(&self) -> f64 {
        self.limits.get()[TAILS.len() - 1]
    }

    /// A request without a response after this time may be lost.
    pub(crate) fn overdue_after(&self) -> f64 {
        MIN_OVERDUE_MS.max(OVERDUE * self.longest_usual())
    }

    /// The limits for a request that is expected to take `factor` times as long as usual.
    pub(super) fn limits(&self, factor: f64) -> Limits {
        Limits::new(self.limits.get().map(|limit| limit * factor))
    }
}

impl Usual {
    /// Whether the targets do most of their work after the response head.
    pub(crate) fn streams(&self) -> bool {
        self.whole > 2.0 * self.head + JITTER_MS
    }
}

impl Limits {
    fn new(times: [f64; 4]) -> Limits {
        let pack = |all, time: &f64| all << 16 | u64::from((*time as f32).to_bits() >> 16);
        Limits(times.iter().rev().fold(0, pack))
    }

    pub(super) fn get(self) -> [f64; 4] {
        std::array::from_fn(|at| f64::from(f32::from_bits(((self.0 >> (16 * at)) as u32) << 16)))
    }
}

impl SharedProfile {
    pub(crate) fn load(&self) -> Profile {
        let (median, quick) = (self.median.load() as f32, self.quick.load() as f32);
        Profile { median, quick, limits: Limits(self.limits.load(Relaxed)) }
    }

    pub(crate) fn store(&self, profile: Profile) {
        self.limits.store(profile.limits.0, Relaxed);
        self.quick.store(f64::from(profile.quick));
        self.median.store(profile.median());
    }
}

impl Default for Durations {
    fn default() -> Durations {
        Durations {
            counts: std::array::from_fn(|_| AtomicU16::new(0)),
            total: AtomicU32::new(0),
            halved: SharedMoment::default(),
            begun: SharedMoment::default(),
            mean: Float::new(f64::NAN),
            variance: Float::new(PRIOR_VARIANCE),
        }
    }
}

impl Durations {
    /// Adds a service time. Returns the new profile, if it is time for one.
    pub(crate) fn add(&self, service_ms: f64, now: Moment) -> Option<Profile> {
        let place = (service_ms / MIN_SERVICE_MS).ln() / BUCKET_WIDTH;
        self.counts[(place as usize).min(BUCKETS - 1)].fetch_add(1, Relaxed);
        let total = self.total.fetch_add(1, Relaxed) + 1;
        if self.begun.load() == Moment::START {
            self.begun.store(now);
        }
        let is_old = total >= MIN_SAMPLES && self.halved.age_ms(now) > HALF_LIFE_MS;
        let most = if self.mean.load().is_nan() { UNSETTLED_SAMPLES } else { MAX_SAMPLES };
        if total >= most || is_old {
            self.halve(now);
        }
        if total < MIN_SAMPLES || total.is_multiple_of(REFRESH_SAMPLES) {
            self.summarize(now)
        } else {
            None
        }
    }

    /// The mean is not a number until the samples include the rule's long requests.
    pub(crate) fn moments(&self) -> Moments {
        Moments { mean: self.mean.load(), variance: self.variance.load() }
    }

    /// Starts again without samples.
    pub(crate) fn forget(&self) {
        self.counts.iter().for_each(|count| count.store(0, Relaxed));
        self.total.store(0, Relaxed);
        self.begun.store(Moment::START);
        self.mean.store(f64::NAN);
    }

    /// Odd counts are rounded up and down in turn, so that a thin tail keeps its share.
    fn halve(&self, now: Moment) {
        self.halved.store(now);
        let (mut total, mut carried) = (0, 0);
        for count in &self.counts {
            let old = u32::from(count.load(Relaxed)) + carried;
            count.store((old / 2) as u16, Relaxed);
            carried = old % 2;
            total += old / 2;
        }
        self.total.store(total, Relaxed);
    }

    fn summarize(&self, now: Moment) -> Option<Profile> {
        let counts: [f64; BUCKETS] = std::array::from_fn(|at| self.counts[at].load(Relaxed).into());
        let (mut total, mut sum, mut squares) = (0.0, 0.0, 0.0);
        for (bucket, count) in counts.iter().enumerate().filter(|(_, count)| **count > 0.0) {
            let logarithm = (bucket as f64 + 0.5) * BUCKET_WIDTH;
            total += count;
            sum += count * logarithm;
            squares += count * logarithm * logarithm;
        }
        if total == 0.0 {
            return None;
        }
        let deviations = squares - sum * sum / total;
        self.variance.store((deviations + 2.0 * PRIOR_VARIANCE) / (total + 1.0) + MIN_VARIANCE);
        let quantile = |share: f64| {
            let mut left = share * total;
            let mut place = 0.0;
            for count in counts {
                if count >= left {
                    place += left / count;
                    break;
                }
                left -= count;
                place += 1.0;
            }
            MIN_SERVICE_MS * (place * BUCKET_WIDTH).exp()
        };
        // The first responses are those of the shortest requests: long ones are still in progress.
        if self.begun.age_ms(now) > SETTLING * quantile(0.7) {
            self.mean.store(sum / total + MIN_SERVICE_MS.ln());
        }
        Some(Profile::new(quantile(0.5), total, quantile))
    }
}

/// After which time a response is late, for this round trip and median service time. None while the
/// median is not known.
pub(crate) fn late_after(net_ms: f64, median_ms: f64) -> Option<f64> {
    (median_ms > 0.0).then(|| MIN_LATE_MS.max(LATE * (net_ms + median_ms)))
}

/// Shorter service times are noise, and count as this.
pub(crate) const MIN_SERVICE_MS: f64 = 0.25;
/// A response that takes so many times as long as usual is late.
const LATE: f64 = 10.0;
/// A quicker response is never late, because a pause of the machine may be to blame.
const MIN_LATE_MS: f64 = 100.0;
/// Four buckets for each doubling.
const BUCKET_WIDTH: f64 = std::f64::consts::LN_2 / 4.0;
/// They reach from `MIN_SERVICE_MS` to more than ten minutes.
const BUCKETS: usize = 86;
/// The counts are halved at this total. Far more than it takes to notice a slow target, so that its
/// samples do not become the norm before.
const MAX_SAMPLES: u32 = 1_024;
/// From this total on, the counts are also halved after `HALF_LIFE_MS`.
const MIN_SAMPLES: u32 = 128;
const HALF_LIFE_MS: f64 = 60_000.0;
/// The samples are representative after so many times what most requests take.
const SETTLING: f64 = 2.5;
/// Until then the counts are halved at this total.
const UNSETTLED_SAMPLES: u32 = 24;
/// Samples between two computations of the profile.
const REFRESH_SAMPLES: u32 = 16;
/// At least this share of a rule's responses, the fastest, are quick.
const QUICK_SHARE: f64 = 0.125;
/// A time exceeds a quantile only by this factor, and by `JITTER_MS` besides.
const TOLERANCE: f64 = 1.25;
const JITTER_MS: f64 = 1.0;
/// A request is overdue after so many times the longest usual time. A shorter delay than the minimum
/// may be a pause of the machine.
const OVERDUE: f64 = 1.5;
const MIN_OVERDUE_MS: f64 = 100.0;
/// The variance that is assumed before there are samples: times differ by a factor of e.
const PRIOR_VARIANCE: f64 = 1.0;
/// The variance within a bucket, and a little more.
const MIN_VARIANCE: f64 = 0.01;
