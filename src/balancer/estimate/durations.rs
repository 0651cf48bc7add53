//! The distribution of a rule's service times over all its targets, which defines what is "usual"
//! for the rule.
//!
//! The distribution is a histogram with logarithmic buckets. Its counts are halved regularly, so
//! that old samples decay. Requests read only a [`Profile`] of its quantiles, which is recomputed
//! every few samples.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU16, AtomicU32};

use tradewind_model::moment::Moment;
use tradewind_model::reports::estimates::ServiceTimes;

use super::MAX_MS;
use super::shared::{Float, SharedMoment};

/// The usual service times of a rule, in milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Profile {
    /// The median; 0 while nothing is known.
    median: f32,
    longest_usual: f32,
}

#[derive(Debug, Default)]
pub(crate) struct SharedProfile([Float; 2]);

/// The service times of one rule.
#[derive(Debug, Default)]
pub(crate) struct Durations {
    /// The buckets of the histogram, four for each doubling of the time.
    counts: [[AtomicU16; 4]; BUCKETS / 4],
    total: AtomicU32,
    halved: SharedMoment,
    /// When the latest sample was added.
    pub(crate) added: SharedMoment,
    pub(crate) profile: SharedProfile,
    /// The mean of the service times and the mean of their squares, both without long polls.
    moments: [Float; 2],
}

impl Profile {
    /// Creates a profile from a single typical service time, such as a mean from peers.
    pub(crate) fn guessed(ms: f64) -> Profile {
        Profile::new(ms.max(MIN_SERVICE_MS), ms, 1.0)
    }

    /// Creates a profile from quantiles. With few samples, `longest_usual` has a wider margin for
    /// slow requests that have not been seen yet.
    fn new(median: f64, upper_quantile: f64, samples: f64) -> Profile {
        let room = TOLERANCE * (1.0 + 0.5 / (TAIL_SHARE * samples));
        Profile { median: median as f32, longest_usual: (upper_quantile * room + JITTER_MS) as f32 }
    }

    pub(crate) fn is_known(&self) -> bool {
        self.median > 0.0
    }

    pub(crate) fn median(&self) -> f64 {
        f64::from(self.median)
    }

    /// A service time that few requests exceed: the 95th percentile plus a margin.
    pub(crate) fn longest_usual(&self) -> f64 {
        f64::from(self.longest_usual)
    }

    /// The service time after which a request is late, so that a hedged copy would often overtake
    /// it.
    pub(crate) fn late_after(&self) -> f64 {
        self.longest_usual().max(2.0 * self.median())
    }

    /// The time after which an unanswered request is overdue, and becomes evidence of a hang.
    pub(crate) fn overdue_after(&self, net_ms: f64) -> f64 {
        ROUND_TRIPS * net_ms + MIN_OVERDUE_MS.max(OVERDUE_FACTOR * self.longest_usual())
    }

    /// The time after which a rule without any response has stalled. It needs no margin, because a
    /// stall blames no target.
    pub(crate) fn stalled_after(&self, net_ms: f64) -> f64 {
        MIN_OVERDUE_MS.max(net_ms + self.longest_usual())
    }

    /// The time within which a response is considered prompt. It is at least twice the median, so
    /// at least half of all responses are prompt.
    pub(crate) fn prompt_within(&self, net_ms: f64) -> f64 {
        ROUND_TRIPS * net_ms + MIN_PROMPT_MS.max(2.0 * self.median())
    }

    /// The time after which even a cold target should have responded, or `None` while the profile
    /// is unknown.
    pub(crate) fn hopeless_after(&self, net_ms: f64) -> Option<f64> {
        let least = self.stalled_after(net_ms);
        self.is_known().then(|| least.max(HOPELESS_FACTOR * (net_ms + self.median())))
    }
}

impl SharedProfile {
    pub(crate) fn load(&self) -> Profile {
        Profile { median: self.0[0].load() as f32, longest_usual: self.0[1].load() as f32 }
    }

    pub(crate) fn store(&self, profile: Profile) {
        self.0[1].store(profile.longest_usual());
        self.0[0].store(profile.median());
    }
}

impl Durations {
    pub(crate) fn add(&self, service_ms: f64, now: Moment) {
        self.counts.as_flattened()[bucket(service_ms)].fetch_add(1, Relaxed);
        let total = self.total.fetch_add(1, Relaxed) + 1;
        self.added.store(now);

        if total == 1 || !self.is_long_poll(service_ms) {
            self.moments[0].blend(service_ms, 1.0 / f64::from(total));
            self.moments[1].blend(service_ms * service_ms, 1.0 / f64::from(total));
        }

        if total >= MAX_SAMPLES || total >= MIN_SAMPLES && self.halved.age_ms(now) > HALF_LIFE_MS {
            self.halve(now);
        }

        if total < MIN_SAMPLES || total.is_multiple_of(REFRESH_SAMPLES) {
            self.refresh_profile(total);
        }
    }

    fn refresh_profile(&self, total: u32) {
        let median = self.quantile(0.5);
        let upper_quantile = self.quantile(1.0 - TAIL_SHARE);
        self.profile.store(Profile::new(median, upper_quantile, total.into()));
    }

    pub(crate) fn save(&self) -> ServiceTimes {
        let used = (0..).zip(self.counts()).filter(|(_, count)| *count > 0.0);
        let (times_ms, counts) =
            used.map(|(at, count)| (time_at(f64::from(at) + 0.5) as f32, count as u32)).unzip();
        let (mean_ms, variance) = (self.mean() as f32, self.variance() as f32);
        ServiceTimes { times_ms, counts, mean_ms, variance }
    }

    /// Fills an empty distribution.
    pub(crate) fn restore(&self, saved: &ServiceTimes, now: Moment) {
        let mut total = 0;
        for (ms, count) in saved.times_ms.iter().zip(&saved.counts) {
            let count = (*count).min(MAX_SAMPLES - total);
            let at = bucket(f64::from(*ms).max(MIN_SERVICE_MS));
            self.counts.as_flattened()[at].fetch_add(count as u16, Relaxed);
            total += count;
        }
        if total == 0 {
            return;
        }

        let mean = f64::from(saved.mean_ms).clamp(MIN_SERVICE_MS, MAX_MS);
        self.moments[0].store(mean);
        self.moments[1].store(f64::from(saved.variance).clamp(0.0, MAX_MS * MAX_MS) + mean * mean);
        self.total.store(total, Relaxed);
        self.added.store(now);
        self.halved.store(now);
        self.refresh_profile(total);
    }

    /// The mean service time without long polls, or 0 if there are no samples.
    pub(crate) fn mean(&self) -> f64 {
        self.moments[0].load()
    }

    pub(crate) fn samples(&self) -> u32 {
        self.total.load(Relaxed)
    }

    /// Whether the rule is young or quiet, so that a dozen samples change its distribution.
    pub(super) fn has_few_samples(&self) -> bool {
        self.samples() <= MIN_SAMPLES
    }

    pub(crate) fn variance(&self) -> f64 {
        (self.moments[1].load() - self.mean().powi(2)).max(0.0)
    }

    /// Whether a request of this duration is taken for a long poll. Long polls do not reflect the
    /// speed of a target, and would dominate any mean.
    pub(crate) fn is_long_poll(&self, ms: f64) -> bool {
        ms > LONG_POLL_MS + LONG_POLL_MEDIANS * self.profile.load().median()
    }

    /// The longest time that is normal for the rule, because 1.5 % of its samples reach it. A smaller
    /// share may come from a faulty locality that has not been noticed yet.
    pub(super) fn longest_known(&self) -> f64 {
        self.quantile(0.985)
    }

    pub(super) fn has_long_polls(&self) -> bool {
        self.is_long_poll(self.longest_known())
    }

    /// Returns the cumulative hazard function. It maps a time to the negative logarithm of the
    /// share of requests that take longer. Its mean over the rule's own requests is 1.
    pub(super) fn hazard(&self) -> impl Fn(f64) -> f64 {
        let counts = self.counts();
        let total: f64 = counts.iter().sum();

        let mut longer = total;
        let mut last_share = 0.0;
        let mut hazard = 0.0;
        let hazards = counts.map(|count| {
            longer -= count;
            // Add one imaginary request at each end of the histogram, for times that have not been
            // seen yet.
            let share = (longer + count / 2.0 + 1.0) / (total + 2.0);
            if share != last_share {
                last_share = share;
                hazard = -share.ln();
            }
            hazard
        });

        move |ms| hazards[bucket(ms)]
    }

    fn counts(&self) -> [f64; BUCKETS] {
        std::array::from_fn(|at| self.counts.as_flattened()[at].load(Relaxed).into())
    }

    /// Halves all counts, so that old samples decay. Odd counts are rounded down and up in turn, so
    /// that a thin tail keeps its share.
    fn halve(&self, now: Moment) {
        self.halved.store(now);

        let mut total = 0;
        let mut carried = 0;
        for count in self.counts.as_flattened() {
            let old = u32::from(count.load(Relaxed)) + carried;
            count.store((old / 2) as u16, Relaxed);
            carried = old % 2;
            total += old / 2;
        }

        self.total.store(total, Relaxed);
    }

    pub(super) fn quantile(&self, share: f64) -> f64 {
        let counts = self.counts();
        let mut left = share * counts.iter().sum::<f64>();
        let mut bucket = 0;
        while bucket < BUCKETS - 1 && counts[bucket] < left {
            left -= counts[bucket];
            bucket += 1;
        }

        // Interpolate within the bucket.
        time_at(bucket as f64 + left / counts[bucket].max(1.0))
    }
}

/// The minimum time between two samples, for requests that usually take `usual_ms`.
///
/// Under load, the samples then span a useful period, and most requests skip the cost of sampling.
pub(crate) fn sample_interval_ms(usual_ms: f64) -> f64 {
    MIN_SAMPLE_INTERVAL_MS.max(usual_ms / SAMPLES_PER_REQUEST)
}

/// Whether one of two times is clearly longer than the other.
pub(crate) fn differs(one_ms: f64, other_ms: f64) -> bool {
    one_ms.max(other_ms) > TOLERANCE * one_ms.min(other_ms) + JITTER_MS
}

/// The histogram bucket of a time. The bits of a positive `f32` approximate its logarithm.
fn bucket(ms: f64) -> usize {
    let first = (MIN_SERVICE_MS as f32).to_bits();
    (((ms as f32).to_bits().saturating_sub(first) >> BUCKET_BITS) as usize).min(BUCKETS - 1)
}

/// The inverse of `bucket`, for a position that may be inside a bucket.
fn time_at(position: f64) -> f64 {
    let above = position * f64::from(1 << BUCKET_BITS);
    f32::from_bits((MIN_SERVICE_MS as f32).to_bits() + above as u32).into()
}

/// The lower bound to which service times are clamped. Shorter times are noise.
pub(crate) const MIN_SERVICE_MS: f64 = 0.25;
/// The round trips that a request may need on a new connection: one for TCP, two for TLS 1.2, and
/// one for the request itself.
pub(super) const ROUND_TRIPS: f64 = 4.0;
/// How many low bits of an `f32` are dropped to find its bucket. Two bits of the mantissa remain,
/// which makes four buckets for each doubling.
const BUCKET_BITS: u32 = 21;
/// The number of buckets. They cover the times from `MIN_SERVICE_MS` to more than ten minutes.
const BUCKETS: usize = 88;
/// The number of samples at which the histogram's counts are halved. It is large, so that a slow
/// target is noticed long before its samples become the norm.
const MAX_SAMPLES: u32 = 1_024;
/// The number of samples that the histogram needs before age alone (`HALF_LIFE_MS`) halves its
/// counts.
const MIN_SAMPLES: u32 = 128;
const HALF_LIFE_MS: f64 = 60_000.0;
/// Samples between two computations of the profile.
const REFRESH_SAMPLES: u32 = 16;
/// The most samples that are taken during the time of one usual request.
const SAMPLES_PER_REQUEST: f64 = 16.0;
const MIN_SAMPLE_INTERVAL_MS: f64 = 2.0;
/// A request is taken for a long poll if it lasts longer than this time plus `LONG_POLL_MEDIANS`
/// medians.
const LONG_POLL_MS: f64 = 3_000.0;
const LONG_POLL_MEDIANS: f64 = 30.0;
/// The share of requests that may take longer than `Profile::longest_usual`.
const TAIL_SHARE: f64 = 0.05;
/// A time is clearly longer than another if it exceeds this multiple of it, plus `JITTER_MS`.
pub(crate) const TOLERANCE: f64 = 1.25;
pub(crate) const JITTER_MS: f64 = 1.0;
/// A request is overdue after this multiple of the longest usual time.
const OVERDUE_FACTOR: f64 = 1.5;
/// No request is overdue before this time, because a shorter delay may be a pause of the machine.
const MIN_OVERDUE_MS: f64 = 100.0;
/// The time within which a response is always prompt, however low the rule's median is. The median
/// may reflect static files, while a web page starts a dozen much slower calls at once.
const MIN_PROMPT_MS: f64 = 500.0;
/// The multiple of the median latency after which a response is no longer expected.
const HOPELESS_FACTOR: f64 = 10.0;
