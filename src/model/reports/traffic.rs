//! The counts of requests and attempts that a traffic summary consists of.

use super::latencies::{BUCKETS, Latencies};
use super::responses::{PLACES, Responses};
use crate::ids::{RuleId, Version};
use crate::words;

/// A client that has reached a rate limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RefusedClient {
    /// The rule or the site with the limit.
    pub rule: RuleId,
    /// The limit as written in the rule, such as `5/min`.
    pub limit: String,
    /// The client's address or other rate limit key. A key that may be a secret is replaced by its
    /// digest.
    pub client: String,
    /// Requests beyond the limit.
    pub requests: u64,
    /// Whether the limit is a dry run, so that the requests were admitted anyway.
    pub is_dry_run: bool,
}

impl RefusedClient {
    /// The `limit` of a tenant that a rule's `limits.queue` has refused.
    pub const QUEUE: &str = "queue";
}

/// How many requests there were, and how many of them failed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Requests {
    /// Requests that got a response.
    pub answered: u64,
    /// Requests that ended with a 5xx status, a gRPC server error, or a body that the target broke
    /// off. A status that the rule sends on purpose is not a failure.
    pub failed: u64,
}

/// The requests of one rule.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RuleTraffic {
    /// The version that is active at the node. `None` if the rule exists only as a temporary
    /// overlay there.
    pub version: Option<Version>,
    /// All requests that the rule matched.
    pub requests: Requests,
    /// The status of the last failure, or 0 if there was none.
    pub failed_with: u16,
    /// The rule's targets that received requests or are unhealthy.
    pub targets: Vec<TargetTraffic>,
}

/// The attempts at one target of a rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TargetTraffic {
    /// The target's number in this version of the rule (`Rule::number_of`).
    pub number: u32,
    /// The number of attempts with each outcome.
    pub attempts: Attempts,
    /// The times from request head to response head, for the requests that the target answered.
    pub latencies: Latencies,
    /// Whether the node currently sends requests to the target.
    pub state: TargetCondition,
}

/// How attempts at a target ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Attempts {
    /// Attempts that got a status below 500.
    pub succeeded: u64,
    /// Attempts that got a status of 500 or above, or a broken response.
    pub failed: u64,
    /// Attempts that could not connect.
    pub unconnected: u64,
    /// Attempts that got no response in time.
    pub timed_out: u64,
}

/// The request statistics of a rule, summed over some nodes and some period.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RequestStats {
    /// The numbers of answered and failed requests.
    pub requests: Requests,
    /// The times until the response head.
    pub latencies: Latencies,
    /// The targets' responses by status and size.
    pub responses: Responses,
}

words! {
    /// Whether a node sends requests to a target.
    #[derive(Default)]
    pub enum TargetCondition {
        /// The target receives requests normally.
        #[default]
        Used = "",
        /// The target still receives requests, but its last attempt failed.
        Failing = "failing",
        /// The target has failed, and for a while receives at most single trial requests.
        Ejected = "ejected",
        /// The target fails its health check.
        Down = "down",
    }
}

impl Requests {
    /// Adds the counts of `more`.
    pub fn add(&mut self, more: Requests) {
        self.answered += more.answered;
        self.failed += more.failed;
    }

    /// The share of requests that failed, or 0 without requests.
    pub fn failed_share(self) -> f64 {
        share(self.failed, self.answered).min(1.0)
    }
}

impl Attempts {
    /// The total number of attempts.
    pub fn total(self) -> u64 {
        self.succeeded + self.unsuccessful()
    }

    /// The increase since an earlier reading of the same counters.
    pub fn since(self, earlier: Attempts) -> Attempts {
        Attempts {
            succeeded: self.succeeded.saturating_sub(earlier.succeeded),
            failed: self.failed.saturating_sub(earlier.failed),
            unconnected: self.unconnected.saturating_sub(earlier.unconnected),
            timed_out: self.timed_out.saturating_sub(earlier.timed_out),
        }
    }

    /// The number of attempts that failed, could not connect or timed out.
    pub fn unsuccessful(self) -> u64 {
        self.failed + self.unconnected + self.timed_out
    }

    /// Adds the counts of `more`.
    pub fn add(&mut self, more: Attempts) {
        self.succeeded += more.succeeded;
        self.failed += more.failed;
        self.unconnected += more.unconnected;
        self.timed_out += more.timed_out;
    }
}

impl RequestStats {
    /// The number of counters that `counts` returns.
    pub const COUNTS: usize = 2 + BUCKETS + PLACES;

    /// All counters as a flat sequence: requests, latencies and responses.
    pub fn counts(&self) -> impl Iterator<Item = u64> {
        let requests = [self.requests.answered, self.requests.failed];
        requests.into_iter().chain(self.latencies.0).chain(self.responses.0)
    }

    /// Rebuilds stats from the result of `counts`.
    pub fn from_counts(counts: &[u64; RequestStats::COUNTS]) -> RequestStats {
        let [answered, failed, ..] = *counts;
        RequestStats {
            requests: Requests { answered, failed },
            latencies: Latencies(std::array::from_fn(|at| counts[2 + at])),
            responses: Responses(std::array::from_fn(|at| counts[2 + BUCKETS + at])),
        }
    }

    /// The increase since an earlier reading of the same counters.
    pub fn since(&self, earlier: &RequestStats) -> RequestStats {
        let Requests { answered, failed } = earlier.requests;
        RequestStats {
            requests: Requests {
                answered: self.requests.answered.saturating_sub(answered),
                failed: self.requests.failed.saturating_sub(failed),
            },
            latencies: self.latencies.since(&earlier.latencies),
            responses: self.responses.since(&earlier.responses),
        }
    }

    /// Estimates the share of requests whose response was a failure, a 4xx, a redirect or empty.
    /// With few requests, the estimate is biased towards 0.
    #[allow(clippy::cast_precision_loss, reason = "counts far below 2^53")]
    pub fn wrong_share(&self) -> f64 {
        let of = &self.responses;
        let others = [of.broken(), of.refused(), of.redirected(), of.empty()].iter().sum::<u64>();
        let wrong = (self.requests.failed + others).min(self.requests.answered);
        wrong as f64 / (self.requests.answered + PRIOR_GOOD_REQUESTS) as f64
    }

    /// Adds the counts of `more`.
    pub fn add(&mut self, more: &RequestStats) {
        self.requests.add(more.requests);
        self.latencies += &more.latencies;
        self.responses += &more.responses;
    }
}

/// Imaginary good requests that `wrong_share` adds, so that a small sample cannot yield a high
/// share.
const PRIOR_GOOD_REQUESTS: u64 = 10;

/// Returns `part / whole`, or 0 if `whole` is 0.
#[allow(clippy::cast_precision_loss, reason = "counts far below 2^53")]
pub fn share(part: u64, whole: u64) -> f64 {
    if whole == 0 { 0.0 } else { part as f64 / whole as f64 }
}
