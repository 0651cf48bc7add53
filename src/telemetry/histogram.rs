//! Lock-free duration histograms for Prometheus, with one writing thread and any number of readers.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use crate::metric_text::{Label, declare, histogram_series};

/// A counter that only one thread at a time may write, and that any thread may read.
#[derive(Debug, Default)]
pub struct SingleWriterCounter(AtomicU64);

/// A histogram of durations, whose bucket bounds are in seconds.
#[derive(Debug)]
pub struct Histogram<const N: usize> {
    bounds: &'static [f64; N],
    within: [SingleWriterCounter; N],
    beyond: SingleWriterCounter,
    sum_micros: SingleWriterCounter,
}

/// The bucket bounds, in seconds, for the duration of work within this node.
pub const FROM_50_MICROSECONDS: [f64; 11] =
    [5e-5, 1e-4, 2.5e-4, 5e-4, 1e-3, 2.5e-3, 5e-3, 1e-2, 2.5e-2, 5e-2, 0.1];
/// The bucket bounds, in seconds, for propagation times between nodes.
pub const FROM_A_MILLISECOND: [f64; 14] =
    [0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0, 2.0, 5.0, 10.0, 60.0];

impl SingleWriterCounter {
    /// Increases the counter. Only the single writing thread may call this.
    pub fn add(&self, more: u64) {
        self.0.store(self.get().wrapping_add(more), Relaxed);
    }

    /// Decreases the counter. Only the single writing thread may call this, and it must not
    /// subtract more than it has added.
    pub fn subtract(&self, less: u64) {
        self.0.store(self.get().wrapping_sub(less), Relaxed);
    }

    pub fn get(&self) -> u64 {
        self.0.load(Relaxed)
    }
}

impl<const N: usize> Histogram<N> {
    /// Creates an empty histogram. The bounds must be in ascending order.
    pub fn new(bounds: &'static [f64; N]) -> Histogram<N> {
        let within = std::array::from_fn(|_| SingleWriterCounter::default());
        Histogram {
            bounds,
            within,
            beyond: SingleWriterCounter::default(),
            sum_micros: SingleWriterCounter::default(),
        }
    }

    pub fn observe(&self, took: Duration) {
        let seconds = took.as_secs_f64();
        let index = self.bounds.iter().position(|bound| seconds <= *bound);
        index.map_or(&self.beyond, |index| &self.within[index]).add(1);
        self.sum_micros.add(u64::try_from(took.as_micros()).unwrap_or(u64::MAX));
    }

    /// Adds the counts of another histogram.
    pub(crate) fn merge(&self, other: &Histogram<N>) {
        for (sum, count) in self.within.iter().zip(&other.within) {
            sum.add(count.get());
        }
        self.beyond.add(other.beyond.get());
        self.sum_micros.add(other.sum_micros.get());
    }
}

/// Writes a metric with one or several series; each has labels such as `[("path", "peer")]`.
pub fn write<const N: usize>(
    name: &str,
    help: &str,
    series: &[(&[Label<'_>], &Histogram<N>)],
    out: &mut String,
) {
    declare(name, "histogram", help, out);
    for (labels, histogram) in series {
        let within = histogram.bounds.iter().zip(&histogram.within);
        let within = within.map(|(bound, count)| (Some(*bound), count.get()));
        let buckets = within.chain([(None, histogram.beyond.get())]);
        let sum = Duration::from_micros(histogram.sum_micros.get());
        histogram_series(name, labels, buckets, sum, out);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn histogram_renders_cumulative_buckets_per_series() {
        let quick = Histogram::new(&[0.1, 1.0]);
        let slow = Histogram::new(&[0.1, 1.0]);
        quick.observe(Duration::from_millis(100));
        for millis in [1_000, 1_001] {
            slow.observe(Duration::from_millis(millis));
        }
        let mut text = String::new();
        write("a", "Help.", &[(&[("way", "1")], &quick), (&[("way", "2")], &slow)], &mut text);
        let expected = "# HELP a Help.\n# TYPE a histogram\n\
            a_bucket{way=\"1\",le=\"0.1\"} 1\na_bucket{way=\"1\",le=\"1\"} 1\n\
            a_bucket{way=\"1\",le=\"+Inf\"} 1\na_sum{way=\"1\"} 0.1\na_count{way=\"1\"} 1\n\
            a_bucket{way=\"2\",le=\"0.1\"} 0\na_bucket{way=\"2\",le=\"1\"} 1\n\
            a_bucket{way=\"2\",le=\"+Inf\"} 2\na_sum{way=\"2\"} 2.001\na_count{way=\"2\"} 2\n";
        assert_eq!(text, expected);
    }
}
