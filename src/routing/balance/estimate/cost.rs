//! The cost of a target, from plain numbers: the same numbers give the same cost.

use super::durations::Usual;

/// The cost of a target in milliseconds, with what it is made of.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Cost {
    /// What is compared; lower is better.
    pub total: f64,
    /// The expected time to the response head.
    pub est: f64,
    /// Service part of the estimate.
    pub svc: f64,
    /// Factor for having been slower, or faster, than the rule's other targets for a while.
    pub price: f64,
    /// Factor for requests that are overdue together.
    pub stall: f64,
    /// The requests in flight that are at the target, and not on the wire.
    pub q: f64,
    /// Surcharge for errors, in milliseconds.
    pub err: f64,
}

/// The estimate of one target for one rule at one moment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Estimate {
    pub(crate) net: f64,
    pub(crate) usual: Usual,
    pub(crate) price: f64,
    /// The price by weaker evidence, and at most 1.
    pub(crate) hoped_price: f64,
    pub(crate) stall: f64,
    /// The service time beside the requests in progress, relative to the target's usual one.
    pub(crate) load: f64,
    /// None where requests were not seen to queue.
    pub(crate) queue: Option<Queue>,
    /// The share of errors that counts against it.
    pub(crate) errors: f64,
    /// Requests in progress, without those that the target seems to have lost.
    pub(crate) in_flight: u32,
}

/// How requests queue at a target.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Queue {
    /// The service time is proportional to the concurrency to this power.
    pub(super) growth: f64,
    /// So many requests in progress are no queue.
    pub(super) spare: f64,
    /// The usual concurrency.
    pub(super) usual: f64,
}

impl Estimate {
    /// A target without evidence for or against it.
    pub(crate) const USUAL: Estimate = Estimate {
        net: 0.0,
        usual: Usual { head: 0.0, whole: 0.0 },
        price: 1.0,
        hoped_price: 1.0,
        stall: 1.0,
        load: 1.0,
        queue: None,
        errors: 0.0,
        in_flight: 0,
    };

    /// What it costs to send one more request there.
    pub(crate) fn cost(&self) -> Cost {
        let Usual { head, whole } = self.usual;
        let svc = (head * self.slowdown() + (whole - head) * self.price) * self.load;
        let q = f64::from(self.in_flight) * svc / (svc + self.net).max(f64::MIN_POSITIVE);
        let delay_of_others = self.queue.map_or(0.0, |queue| svc * queue.surcharge(q));
        let err = (ERROR_MS + ERROR_MEDIANS * whole) * self.errors;
        let total = self.net + svc + delay_of_others + err;
        Cost { total, est: self.net + svc, svc, price: self.price, stall: self.stall, q, err }
    }

    /// The cost if the target has recovered, or is as fast as its few samples suggest.
    pub(crate) fn hoped_cost(&self) -> f64 {
        self.net + self.usual.whole * self.hoped_price * self.load.max(1.0)
    }

    /// The cost if the target is much faster than the rule's others, which nothing suggests.
    pub(crate) fn least_cost(&self) -> f64 {
        self.net + self.usual.whole * LEAST_PRICE
    }

    /// How many times as long as usual the response head takes.
    pub(crate) fn slowdown(&self) -> f64 {
        if self.is_stalled() { self.price.max(self.stall) } else { self.price }
    }

    pub(crate) fn is_stalled(&self) -> bool {
        self.stall > 1.0
    }
}

impl Queue {
    /// A request that joins a queue also delays those behind it: by so many of its service times,
    /// with `q` requests at the target. Without this, near targets fill up until they are no better
    /// than far ones. The constants are fitted in `sim latency::beside`.
    fn surcharge(&self, q: f64) -> f64 {
        let waiting = (q - self.spare).max(0.0);
        let fullness = waiting / (waiting + MIN_HALF_FULL.max(HALF_FULL * self.usual));
        MAX_SURCHARGE * self.growth * fullness * fullness
    }
}

/// What an error share of 1 costs: this time, and so many of the rule's median service times.
const ERROR_MS: f64 = 1_000.0;
const ERROR_MEDIANS: f64 = 4.0;
/// The surcharge of an endless queue.
const MAX_SURCHARGE: f64 = 12.0;
/// A queue is half full at this share of the usual concurrency, or at `MIN_HALF_FULL` requests.
const HALF_FULL: f64 = 0.7;
const MIN_HALF_FULL: f64 = 3.0;
/// The price that a target about which little is known might have.
const LEAST_PRICE: f64 = 0.25;
