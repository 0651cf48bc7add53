//! The released snapshot of a target's mean latency, with the cost formulas of earlier releases.
//!
//! Nodes do not select targets by a [`Snapshot`], because it lacks the distribution of the rule's
//! response times. Times are in milliseconds and ages in seconds.

use crate::balance::Cost;
use crate::balance::state::cell::address::mean_weight;

/// The latency, error share and load of one target at one moment.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Snapshot {
    /// The network round trip.
    pub net: f64,
    /// The uncongested service time, if it is known.
    pub sb: Option<f64>,
    /// The short-term mean of the time to the response head. It exceeds `slow` while requests are
    /// overdue.
    pub fast: f64,
    /// Long-term mean of the time to the response head.
    pub slow: f64,
    /// The share of failed attempts, before `err_decay` is applied.
    pub err: f64,
    /// The decay factor for the part of the latency above `base`. 1 means no decay.
    pub decay: f64,
    /// The decay factor for `err`. 1 means no decay.
    pub err_decay: f64,
    /// Attempts without a response head yet.
    pub in_flight: u32,
    /// The mean age of the most recent attempts in flight, in milliseconds.
    pub outstanding_ms: f64,
}

/// What a rule's traffic looks like as a whole.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Typical {
    /// Mean queue at the chosen targets.
    pub qbar: f64,
    /// Median service time; 0 before the first sample.
    pub svcbar: f64,
    /// Squared coefficient of variation of the service time.
    pub cv2: f64,
}

impl Snapshot {
    /// The expected time to the response head: the higher of the two means.
    pub fn est(&self, _typical: &Typical) -> f64 {
        self.slow.max(self.fast)
    }

    /// The value towards which the latency `x` decays: the network round trip plus at most the
    /// typical service time.
    pub fn base(&self, x: f64, typical: &Typical) -> f64 {
        self.net + (x - self.net).min(typical.svcbar).max(MIN_SVC)
    }

    /// The latency `x` after decay. The network part never decays.
    pub fn eff(&self, x: f64, typical: &Typical) -> f64 {
        let base = self.base(x, typical);
        base + (x - base) * self.decay
    }

    /// Returns the short-term and the long-term mean after a new sample `took`, which arrives
    /// `idle` seconds after the previous sample.
    pub fn means(&self, took: f64, idle: f64, samples: u64, typical: &Typical) -> (f64, f64) {
        let slow_weight = mean_weight(idle, samples);
        let mean = |old: f64, weight: f64| {
            let old = self.eff(old, typical);
            old + weight * (took - old)
        };
        (mean(self.fast, (8.0 * slow_weight).min(1.0)), mean(self.slow, slow_weight))
    }

    /// The cost of sending one more request to the target, based only on the means.
    pub fn cost(&self, typical: &Typical) -> Cost {
        let latency = self.eff(self.est(typical), typical);
        self.priced(latency, ERROR_MS * self.err * self.err_decay, typical)
    }

    /// The `cost` that the target would have after recovering from slowness and failures.
    pub fn optimistic_cost(&self, typical: &Typical) -> Cost {
        self.priced(self.base(self.est(typical), typical), 0.0, typical)
    }

    /// The latency in milliseconds above which a response is late. Returns `None` while no service
    /// time is known.
    pub fn late(&self, typical: &Typical) -> Option<f64> {
        let usual = typical.svcbar.max(self.sb.unwrap_or(0.0));
        (usual > 0.0).then(|| MIN_LATE_MS.max(LATE_FACTOR * (self.net + usual)))
    }

    /// Whether a latency of `took` milliseconds exceeds `late`.
    pub fn is_late(&self, took: f64, typical: &Typical) -> bool {
        self.late(typical).is_some_and(|late| took > late)
    }

    /// The long-term mean of the service time.
    pub fn uncongested(&self, _typical: &Typical) -> f64 {
        (self.slow - self.net).max(MIN_SVC)
    }

    fn priced(&self, latency: f64, err: f64, typical: &Typical) -> Cost {
        let svc = (latency - self.net).max(MIN_SVC);
        let q = f64::from(self.in_flight) * svc / (svc + self.net);
        let total = self.net + svc * (1.0 + q) / (1.0 + typical.qbar) + err;
        Cost { total, est: self.net + svc, svc, price: 1.0, stall: 1.0, q, err }
    }
}

/// What an error share of 1 costs, in milliseconds.
const ERROR_MS: f64 = 500.0;
/// A response is late after this multiple of the usual latency, but not before `MIN_LATE_MS`.
const LATE_FACTOR: f64 = 10.0;
const MIN_LATE_MS: f64 = 100.0;
/// Service times below this many milliseconds are noise.
const MIN_SVC: f64 = 0.1;
