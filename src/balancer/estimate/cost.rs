//! Computes the cost of a target as a pure function of its estimate.

/// The cost of a target in milliseconds, and its components.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Cost {
    /// The value by which targets are compared; lower is better.
    pub total: f64,
    /// The expected latency: the round trip plus `svc`.
    pub est: f64,
    /// The expected service time, which is the latency without the round trip.
    pub svc: f64,
    /// The service time as a multiple of the rule's mean, ignoring any hang.
    pub price: f64,
    /// The service time that a hang implies, as a multiple of the rule's mean. It is 1 without a
    /// hang.
    pub stall: f64,
    /// The estimated number of requests that are at the target, as opposed to in transit.
    pub q: f64,
    /// Surcharge for errors, in milliseconds.
    pub err: f64,
}

/// The estimate of one target for one rule at one moment. Times are in ms.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Estimate {
    /// The network round trip.
    pub(crate) net: f64,
    /// The mean service time of the rule.
    pub(crate) usual: f64,
    /// The expected service time at the target's current load.
    pub(crate) service: f64,
    /// Whether `service` is just the rule's mean, because the locality has too few samples.
    pub(crate) is_assumed: bool,
    /// The delay that one more request would cause for other requests.
    pub(crate) queue: f64,
    /// For how long the target has hung.
    pub(crate) hang: Option<f64>,
    /// The error rate for which the target is penalised.
    pub(crate) errors: f64,
    /// How many of the rule's other localities are clearly nearer.
    pub(crate) nearer: usize,
    /// Whether the node prefers its own zone, and the target is in another one.
    pub(crate) leaves_zone: bool,
    /// Requests in progress, without those that the target seems to have lost.
    pub(crate) in_flight: u32,
}

impl Estimate {
    /// The cost of sending one more request to the target.
    pub(crate) fn cost(&self) -> Cost {
        let stalled = self.hang.map(|hang| 2.0 * self.usual + hang);
        let svc = self.service.max(stalled.unwrap_or(0.0));
        let err = (ERROR_MS + ERROR_MEANS * self.usual) * self.errors;
        let total = self.net + svc + self.queue + err + self.margin(self.service);

        // These components only explain the cost, and are not part of the total.
        let relative = |ms: f64| if self.usual > 0.0 { ms / self.usual } else { 1.0 };
        let price = relative(self.service);
        let stall = stalled.map_or(1.0, relative);
        let q = f64::from(self.in_flight) * svc / (svc + self.net).max(f64::MIN_POSITIVE);

        Cost { total, est: self.net + svc, svc, price, stall, q, err }
    }

    /// The cost that the target would have if its service time were `part` times the rule's mean.
    pub(crate) fn usual_cost(&self, part: f64) -> f64 {
        self.net + part * self.usual + self.margin(part * self.usual)
    }

    /// The surcharge for being farther away than other localities. Service times are noisy and
    /// distances are not, so a farther locality has to be clearly faster.
    fn margin(&self, service: f64) -> f64 {
        MARGIN * self.nearer as f64 * service
    }
}

/// The fraction of its service time that is added to a locality's cost for each nearer locality.
const MARGIN: f64 = 0.15;
/// The fixed part of the surcharge for an error rate of 100 %.
const ERROR_MS: f64 = 1_000.0;
/// The variable part of the surcharge for an error rate of 100 %, in mean service times of the
/// rule.
const ERROR_MEANS: f64 = 4.0;
