//! The cost of a target, from plain numbers: the same numbers give the same cost.

/// The cost of a target in milliseconds, with what it is made of.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Cost {
    /// What is compared; lower is better.
    pub total: f64,
    /// The expected time of the response.
    pub est: f64,
    /// Service part of the estimate.
    pub svc: f64,
    /// How many times as long as is usual for the rule that is, apart from a hang.
    pub price: f64,
    /// Factor for a hang.
    pub stall: f64,
    /// The requests in flight that are at the target, and not on the wire.
    pub q: f64,
    /// Surcharge for errors, in milliseconds.
    pub err: f64,
}

/// The estimate of one target for one rule at one moment. Times are in ms.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Estimate {
    pub(crate) net: f64,
    /// The mean service time of the rule.
    pub(crate) usual: f64,
    /// The service time beside the requests in progress.
    pub(crate) service: f64,
    /// Whether that is the rule's, for lack of samples.
    pub(crate) is_assumed: bool,
    /// What the request adds to others.
    pub(crate) queue: f64,
    /// For how long the target has hung.
    pub(crate) hang: Option<f64>,
    /// The share of errors that counts against it.
    pub(crate) errors: f64,
    /// How many of the rule's other places are clearly nearer.
    pub(crate) nearer: usize,
    /// Requests in progress, without those that the target seems to have lost.
    pub(crate) in_flight: u32,
}

impl Estimate {
    /// What it costs to send one more request there.
    pub(crate) fn cost(&self) -> Cost {
        let relative = |ms: f64| if self.usual > 0.0 { ms / self.usual } else { 1.0 };
        let stalled = self.hang.map(|hang| 2.0 * self.usual + hang);
        let svc = self.service.max(stalled.unwrap_or(0.0));
        let q = f64::from(self.in_flight) * svc / (svc + self.net).max(f64::MIN_POSITIVE);
        let err = (ERROR_MS + ERROR_MEANS * self.usual) * self.errors;
        let total = self.net + svc + self.queue + err + self.margin(self.service);
        let (price, stall) = (relative(self.service), stalled.map_or(1.0, relative));
        Cost { total, est: self.net + svc, svc, price, stall, q, err }
    }

    /// The cost if the target took this part of the usual time.
    pub(crate) fn usual_cost(&self, part: f64) -> f64 {
        self.net + part * self.usual + self.margin(part * self.usual)
    }

    /// Estimates are noisy and distances are not, so a place has to be clearly faster than nearer ones.
    fn margin(&self, service: f64) -> f64 {
        MARGIN * self.nearer as f64 * service
    }
}

/// The share of its service time that a place pays for each nearer one.
const MARGIN: f64 = 0.15;
/// What an error share of 1 costs: this time, and so many of the rule's mean service times.
const ERROR_MS: f64 = 1_000.0;
const ERROR_MEANS: f64 = 4.0;
