//! Models of how other proxies choose a pod.

use std::collections::VecDeque;

use rand::RngExt;
use rand_chacha::ChaCha8Rng;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum OtherProxy {
    /// The fewest open requests in the node's region.
    LocalLeastRequests,
    /// The peak EWMA times the open requests, for the better of two pods in the node's region.
    LocalPeakEwma,
    /// The mean of the last 100 times, times the open requests, among all pods.
    LeastTime,
}

/// What such a proxy knows about a pod.
#[derive(Clone, Default)]
pub struct Record {
    pub open: u32,
    peak_ms: f64,
    peak_at_ms: f64,
    recent: VecDeque<f64>,
    recent_sum: f64,
}

impl OtherProxy {
    pub fn stays_local(self) -> bool {
        self != OtherProxy::LeastTime
    }

    pub fn pick(
        self,
        records: &[Record],
        among: &[usize],
        now_ms: f64,
        rng: &mut ChaCha8Rng,
    ) -> usize {
        let first = rng.random_range(0..among.len());
        let (count, step) = match self {
            OtherProxy::LocalPeakEwma => (2, rng.random_range(1..among.len())),
            _ => (among.len(), 1),
        };
        let cost = |pod: &usize| {
            let record = &records[*pod];
            let time_ms = match self {
                OtherProxy::LocalLeastRequests => 1.0,
                OtherProxy::LocalPeakEwma => record.peak_ms * record.decay(now_ms),
                OtherProxy::LeastTime => record.recent_sum / record.recent.len().max(1) as f64,
            };
            time_ms.max(0.01) * f64::from(record.open + 1)
        };

        let pods = (0..count).map(|turn| among[(first + turn * step) % among.len()]);
        pods.min_by(|a, b| cost(a).total_cmp(&cost(b))).expect("a region has pods")
    }
}

impl Record {
    pub fn add(&mut self, took_ms: f64, now_ms: f64) {
        let kept = self.decay(now_ms);
        self.peak_ms = took_ms.max(self.peak_ms * kept + took_ms * (1.0 - kept));
        self.peak_at_ms = now_ms;

        self.recent.push_back(took_ms);
        self.recent_sum += took_ms;
        if self.recent.len() > 100 {
            self.recent_sum -= self.recent.pop_front().unwrap_or(0.0);
        }
    }

    fn decay(&self, now_ms: f64) -> f64 {
        (-(now_ms - self.peak_at_ms) / PEAK_DECAY_MS).exp()
    }
}

const PEAK_DECAY_MS: f64 = 10_000.0;
