//! What the requests of a node were like in a short time, for the orchestrator's overview.
//!
//! Counts only, so that summaries of many nodes add up. A summary names the busiest rules and those
//! that changed recently; `total` covers all of them.

use std::time::Duration;

use super::cache_traffic::CacheSummary;
use super::expiry::FileCertificates;
use super::latencies::{BUCKETS, Latencies};
use super::refusal::RefusalSummary;
use super::relay_problem::RelayProblem;
use super::responses::{PLACES, Responses};
use crate::ids::{RuleId, Version};
use crate::login::AuthProblem;
use crate::moment::WallTime;
use crate::readiness::NotReady;
use crate::words;

/// The requests of one node since its last summary.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TrafficSummary {
    /// The time that it covers.
    pub window: Duration,
    /// Requests of all rules, and those that no rule matched.
    pub total: Requests,
    /// Until the heads of their responses: of the rules below, or of more.
    pub latencies: Latencies,
    /// The busiest first.
    pub rules: Vec<RuleTraffic>,
    /// The shortest round trip to a neighbour in each other region.
    pub distances: Vec<(String, Duration)>,
    /// Of rules that are being rolled out.
    pub rollouts: Vec<RolloutFigures>,
    /// The node knows rollouts.
    pub takes_rollouts: bool,
    /// What the node's clock said; 0 where it does not say.
    pub made: WallTime,
    /// Certificates of the node that have expired or should have been renewed, and when they expire.
    pub expiring: Vec<(String, WallTime)>,
    /// Clients that were refused because of a rate limit, the most frequent first.
    pub refused: Vec<RefusedClient>,
    /// What the node refused itself; nodes of earlier releases do not count that.
    pub refusals: Option<RefusalSummary>,
    /// Password files, keys and auth services that the node cannot use, the worst first.
    pub auth_problems: Vec<AuthProblem>,
    /// Problems with the relays of the regions that the node's rules need, the worst first.
    pub relay_problems: Vec<RelayProblem>,
    /// A `ready` rule that answers 503 at the node, if there is one.
    pub not_ready: Option<NotReady>,
    /// The names in the node's certificate files; none from earlier releases.
    pub file_certificates: Option<FileCertificates>,
    /// What the response cache did; none if it is empty and had no requests.
    pub cache: Option<CacheSummary>,
}

/// A client that has reached a rate limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RefusedClient {
    /// The rule or the site with the limit.
    pub rule: RuleId,
    /// The limit as the rule has it: `5/min`.
    pub limit: String,
    /// Its address, or what else the limit goes by; a digest in place of what may be a secret.
    pub client: String,
    /// Requests beyond the limit.
    pub requests: u64,
    /// They were let in all the same.
    pub is_dry_run: bool,
}

/// How many requests there were, and how many of them failed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Requests {
    /// Those with a response.
    pub answered: u64,
    /// Those with a status from 500 on that the rule does not send on purpose, a gRPC error of the
    /// server, or a body that the target broke off.
    pub failed: u64,
}

/// The requests of one rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RuleTraffic {
    /// Which rule.
    pub rule: RuleId,
    /// The version that is active there; none for an overlay without a rule.
    pub version: Option<Version>,
    /// All of its requests.
    pub requests: Requests,
    /// The status of the last failure; 0 where there was none.
    pub failed_with: u16,
    /// The targets that it used or that are in trouble.
    pub targets: Vec<TargetTraffic>,
}

/// The attempts at one target of a rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TargetTraffic {
    /// Its place among the targets of this version of the rule (`Rule::place_of`).
    pub place: u32,
    /// How many attempts ended how.
    pub attempts: Attempts,
    /// From the request's head to the response's, of the requests that it answered.
    pub latencies: Latencies,
    /// What the node does with it.
    pub state: TargetCondition,
}

/// How attempts at a target ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Attempts {
    /// With a response below 500.
    pub succeeded: u64,
    /// With a response from 500 on, or a broken one.
    pub failed: u64,
    /// Without a connection.
    pub unconnected: u64,
    /// Without a response in time.
    pub timed_out: u64,
}

/// What the requests of a rule were like at some nodes in some time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Figures {
    /// How many there were, and how many of them failed.
    pub requests: Requests,
    /// Until the heads of their responses.
    pub latencies: Latencies,
    /// How the responses of targets ended; nodes of earlier releases do not report it.
    pub responses: Responses,
}

/// The figures of one node about a rule that is being rolled out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RolloutFigures {
    /// Which rule.
    pub rule: RuleId,
    /// The version that they belong to: each stage is one.
    pub version: Version,
    /// Whether the node uses the new version.
    pub uses_new: bool,
    /// Since the node has this stage.
    pub now: Figures,
    /// Before it heard of the rollout.
    pub before: Figures,
    /// Requests that wait for a response.
    pub waiting: u32,
}

words! {
    /// Whether a node sends requests to a target.
    #[derive(Default)]
    pub enum TargetCondition {
        /// It does.
        #[default]
        Used = "",
        /// It does, and the last attempt failed.
        Failing = "failing",
        /// It failed, and gets none or single ones for a while.
        Ejected = "ejected",
        /// Its health check fails.
        Down = "down",
    }
}

impl Requests {
    /// Adds others.
    pub fn add(&mut self, more: Requests) {
        self.answered += more.answered;
        self.failed += more.failed;
    }

    /// The share that failed; 0 without any.
    pub fn failed_share(self) -> f64 {
        share(self.failed, self.answered).min(1.0)
    }
}

impl Attempts {
    /// All of them.
    pub fn total(self) -> u64 {
        self.succeeded + self.unsuccessful()
    }

    /// Those since an earlier reading of the same counters.
    pub fn since(self, earlier: Attempts) -> Attempts {
        Attempts {
            succeeded: self.succeeded.saturating_sub(earlier.succeeded),
            failed: self.failed.saturating_sub(earlier.failed),
            unconnected: self.unconnected.saturating_sub(earlier.unconnected),
            timed_out: self.timed_out.saturating_sub(earlier.timed_out),
        }
    }

    /// Those without a good response.
    pub fn unsuccessful(self) -> u64 {
        self.failed + self.unconnected + self.timed_out
    }

    /// Adds others.
    pub fn add(&mut self, more: Attempts) {
        self.succeeded += more.succeeded;
        self.failed += more.failed;
        self.unconnected += more.unconnected;
        self.timed_out += more.timed_out;
    }
}

impl Figures {
    /// How many numbers it consists of.
    pub const COUNTS: usize = 2 + BUCKETS + PLACES;

    /// All of its numbers.
    pub fn counts(&self) -> impl Iterator<Item = u64> {
        let requests = [self.requests.answered, self.requests.failed];
        requests.into_iter().chain(self.latencies.0).chain(self.responses.0)
    }

    /// The same figures again.
    pub fn from_counts(counts: &[u64; Figures::COUNTS]) -> Figures {
        let [answered, failed, ..] = *counts;
        Figures {
            requests: Requests { answered, failed },
            latencies: Latencies(std::array::from_fn(|at| counts[2 + at])),
            responses: Responses(std::array::from_fn(|at| counts[2 + BUCKETS + at])),
        }
    }

    /// Those since an earlier reading of the same counters.
    pub fn since(&self, earlier: &Figures) -> Figures {
        let Requests { answered, failed } = earlier.requests;
        Figures {
            requests: Requests {
                answered: self.requests.answered.saturating_sub(answered),
                failed: self.requests.failed.saturating_sub(failed),
            },
            latencies: self.latencies.since(&earlier.latencies),
            responses: self.responses.since(&earlier.responses),
        }
    }

    /// About which share of the requests had no usual response; less where there were few.
    #[allow(clippy::cast_precision_loss, reason = "counts far below 2^53")]
    pub fn wrong_share(&self) -> f64 {
        let of = &self.responses;
        let others = [of.broken(), of.refused(), of.redirected(), of.empty()].iter().sum::<u64>();
        let wrong = (self.requests.failed + others).min(self.requests.answered);
        wrong as f64 / (self.requests.answered + SOME) as f64
    }

    /// Adds others.
    pub fn add(&mut self, more: &Figures) {
        self.requests.add(more.requests);
        self.latencies += &more.latencies;
        self.responses += &more.responses;
    }
}

/// So many requests without a fault are added where a share is to say little about few requests.
const SOME: u64 = 10;

/// One count as a share of another; 0 where that is 0.
#[allow(clippy::cast_precision_loss, reason = "counts far below 2^53")]
pub fn share(part: u64, whole: u64) -> f64 {
    if whole == 0 { 0.0 } else { part as f64 / whole as f64 }
}
