//! A histogram of latencies with two buckets per power of two, small enough to send every second.
//!
//! The bounds are fixed, so histograms of different nodes can be added. The error of a quantile is
//! at most the width of its bucket, which is a half or a third of the bucket's lower bound.

use std::ops::AddAssign;
use std::time::Duration;

/// A latency histogram: the number of samples in each bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Latencies(pub [u64; BUCKETS]);

/// The number of buckets: one below 256 µs, 36 up to 67 s, and one for everything above.
pub const BUCKETS: usize = 38;
/// The base-2 logarithm of the first bucket's upper bound in microseconds.
const FIRST_BOUND_LOG2: u32 = 8;

impl Default for Latencies {
    fn default() -> Latencies {
        Latencies([0; BUCKETS])
    }
}

impl Latencies {
    /// The bucket of a latency.
    pub fn bucket(latency: Duration) -> usize {
        let micros = u64::try_from(latency.as_micros()).unwrap_or(u64::MAX);
        let Some(power) = micros.checked_ilog2().filter(|power| *power >= FIRST_BOUND_LOG2) else {
            return 0;
        };

        let upper_half = (micros >> (power - 1)) & 1;
        // The cast is lossless, because `power` is below 64.
        let bucket = 1 + 2 * (power - FIRST_BOUND_LOG2) as usize + usize::from(upper_half == 1);
        bucket.min(BUCKETS - 1)
    }

    /// The upper bound of a bucket, or `None` for the last bucket.
    pub fn upper_bound(bucket: usize) -> Option<Duration> {
        (bucket + 1 < BUCKETS).then(|| {
            let whole = 1u64 << (FIRST_BOUND_LOG2 as usize + bucket / 2);
            Duration::from_micros(if bucket.is_multiple_of(2) { whole } else { whole + whole / 2 })
        })
    }

    /// The total number of samples.
    pub fn count(&self) -> u64 {
        self.0.iter().sum()
    }

    /// The number of samples in the buckets whose lower bound is at least `limit_ms`.
    pub fn above(&self, limit_ms: f64) -> u64 {
        let is_below = |bucket: &usize| {
            Latencies::upper_bound(*bucket).is_some_and(|it| it.as_secs_f64() * 1e3 < limit_ms)
        };
        self.0.iter().skip((0..BUCKETS).take_while(is_below).count() + 1).sum()
    }

    /// Adds `more` samples to a bucket.
    pub fn add(&mut self, bucket: usize, more: u64) {
        self.0[bucket.min(BUCKETS - 1)] += more;
    }

    /// The samples added since an earlier reading of the same counters.
    pub fn since(&self, earlier: &Latencies) -> Latencies {
        Latencies(std::array::from_fn(|at| self.0[at].saturating_sub(earlier.0[at])))
    }

    /// Estimates the quantile `share` (0 to 1) in milliseconds. Returns `None` without samples.
    pub fn quantile(&self, share: f64) -> Option<f64> {
        let count = self.count();
        if count == 0 {
            return None;
        }

        let wanted = share * as_float(count);
        let mut below = 0.0;
        for (bucket, held) in self.0.iter().enumerate().filter(|(_, held)| **held > 0) {
            let held = as_float(*held);
            if below + held >= wanted {
                // The quantile is in this bucket, so it is interpolated between the bucket's
                // bounds.
                let millis = |at| Latencies::upper_bound(at).map(|bound| bound.as_secs_f64() * 1e3);
                let from = bucket.checked_sub(1).and_then(millis).unwrap_or(0.0);
                let to = millis(bucket).unwrap_or(from);
                return Some(from + (to - from) * ((wanted - below) / held).clamp(0.0, 1.0));
            }

            below += held;
        }
        None
    }
}

impl AddAssign<&Latencies> for Latencies {
    fn add_assign(&mut self, other: &Latencies) {
        for (sum, count) in self.0.iter_mut().zip(other.0) {
            *sum += count;
        }
    }
}

#[allow(clippy::cast_precision_loss, reason = "counts far below 2^53")]
fn as_float(count: u64) -> f64 {
    count as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latency_falls_within_its_bucket_bounds() {
        for micros in (0..100_000u64).chain([1 << 25, (1 << 26) - 1, 1 << 26, 1 << 40, u64::MAX]) {
            let latency = Duration::from_micros(micros);
            let bucket = Latencies::bucket(latency);
            assert!(Latencies::upper_bound(bucket).is_none_or(|to| latency < to), "{micros} µs");
            let from = bucket.checked_sub(1).and_then(Latencies::upper_bound);
            assert!(from.is_none_or(|from| latency >= from), "{micros} µs");
        }
        assert_eq!(Latencies::bucket(Duration::MAX), BUCKETS - 1);
    }

    #[test]
    fn latency_quantiles_stay_within_bucket_bounds() {
        let mut latencies = Latencies::default();
        assert_eq!(latencies.quantile(0.5), None);
        latencies.add(Latencies::bucket(Duration::from_millis(10)), 98);
        latencies.add(Latencies::bucket(Duration::from_secs(1)), 2);
        let median = latencies.quantile(0.5).unwrap();
        assert!((8.2..=12.3).contains(&median), "{median}");
        let slow = latencies.quantile(0.99).unwrap();
        assert!((786.0..=1_049.0).contains(&slow), "{slow}");
        assert_eq!(latencies.since(&latencies).count(), 0);
    }
}
