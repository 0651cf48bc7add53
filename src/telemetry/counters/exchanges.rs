//! The latencies of a rule's target, and the bytes that it exchanged with clients.
//!
//! The traffic threads update the counters with relaxed additions. They take about 440 bytes, and
//! exist only for targets with traffic.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tradewind_model::reports::latencies::{BUCKETS, Latencies};
use tradewind_model::reports::responses::{PLACES, Responses};
use tradewind_model::reports::traffic::RequestStats;

use crate::metric_text;
use crate::metric_text::Label;

/// The latencies, byte counts and response classes of one target of a rule.
#[derive(Debug)]
pub struct Exchanges {
    latencies: [AtomicU64; BUCKETS],
    micros: AtomicU64,
    received: AtomicU64,
    sent: AtomicU64,
    responses: [AtomicU64; PLACES],
}

impl Default for Exchanges {
    fn default() -> Exchanges {
        Exchanges {
            latencies: std::array::from_fn(|_| AtomicU64::default()),
            micros: AtomicU64::default(),
            received: AtomicU64::default(),
            sent: AtomicU64::default(),
            responses: std::array::from_fn(|_| AtomicU64::default()),
        }
    }
}

impl Exchanges {
    /// Adds the target's latencies and response counts to `stats`.
    pub fn add_to(&self, stats: &mut RequestStats) {
        stats.latencies += &self.latencies();
        stats.responses += &self.responses();
    }

    /// Records the time from a request's head to the target's response.
    pub fn responded(&self, latency: Duration) {
        self.latencies[Latencies::bucket(latency)].fetch_add(1, Relaxed);
        self.micros.fetch_add(u64::try_from(latency.as_micros()).unwrap_or(0), Relaxed);
    }

    /// Counts the body or tunnel bytes that were received from a client and sent to it.
    pub fn exchanged(&self, received: u64, sent: u64) {
        if received > 0 {
            self.received.fetch_add(received, Relaxed);
        }
        if sent > 0 {
            self.sent.fetch_add(sent, Relaxed);
        }
    }

    /// Counts a finished response. `response_class` is an index into `Responses`.
    pub fn ended(&self, response_class: usize) {
        self.responses[response_class].fetch_add(1, Relaxed);
    }

    /// The counts of all finished responses, by class.
    pub(crate) fn responses(&self) -> Responses {
        Responses(self.responses.each_ref().map(|count| count.load(Relaxed)))
    }

    pub(crate) fn latencies(&self) -> Latencies {
        Latencies(self.latencies.each_ref().map(|count| count.load(Relaxed)))
    }

    /// The body bytes received from clients and sent to clients, in that order.
    pub(crate) fn bytes(&self) -> [u64; 2] {
        [self.received.load(Relaxed), self.sent.load(Relaxed)]
    }

    /// Adds all counts of another target.
    pub(crate) fn merge(&self, other: &Exchanges) {
        for (sum, count) in self.counts().zip(other.counts()) {
            sum.fetch_add(count.load(Relaxed), Relaxed);
        }
    }

    fn counts(&self) -> impl Iterator<Item = &AtomicU64> {
        let sums = [&self.micros, &self.received, &self.sent];
        self.latencies.iter().chain(sums).chain(&self.responses)
    }

    /// Writes the latencies as a Prometheus histogram. Only every second bucket is written, so the
    /// bounds are powers of two.
    pub(crate) fn write(&self, name: &str, labels: &[Label<'_>], out: &mut String) {
        let buckets = self.latencies().0.into_iter().enumerate().map(|(bucket, count)| {
            let bound = if bucket % 2 == 0 { Latencies::upper_bound(bucket) } else { None };
            (bound.map(|bound| bound.as_secs_f64()), count)
        });
        let sum = Duration::from_micros(self.micros.load(Relaxed));
        metric_text::histogram_series(name, labels, buckets, sum, out);
    }
}
