//! What the clients of a node have experienced, as it reports that beside its `TrafficSummary`.
//!
//! Each request counts once, and has at most one symptom. Everything here adds up over nodes and time.

use std::ops::{Index, IndexMut};
use std::time::Duration;

use super::latencies::Latencies;
use super::refusal::RuleRefusals;
use super::traffic::{Attempts, RuleTraffic};
use crate::ids::RuleId;
use crate::reports::cache_traffic::RuleCookies;
use crate::reports::connections::Connections;
use crate::reports::hedges::HedgeCounts;
use crate::reports::places::{ReplicaSet, RulePlaces};
use crate::reports::traffic::{Figures, Requests, TrafficSummary};
use crate::reports::tunnels::Tunnels;
use crate::words;

words! {
    /// How a request differs from a complete, good and timely one. The order is that on the wire.
    pub enum Symptom {
        /// A status 5xx, a gRPC error of the server, or a body that the target broke off.
        Failed = "failed",
        /// A target answered with a status 4xx, or with a gRPC error of the caller.
        Rejected = "rejected",
        /// The node turned it away.
        Refused = "refused",
        /// The client left at once or during its upload, as browsers often do.
        Cancelled = "cancelled",
        /// The client gave up waiting for the response head.
        Abandoned = "abandoned",
        /// The same after as long as a long poll takes.
        AbandonedLate = "abandoned_late",
        /// The client left during the body, a second or more after the head.
        Unfinished = "unfinished",
        /// A target answered with a redirect.
        Redirected = "redirected",
        /// A target answered a GET with 200, and without a body.
        Empty = "empty",
        /// It took much longer than usual. Nodes leave it to the receiver of their latencies to count this.
        Slow = "slow",
    }

    /// Why a node gets no response from a target.
    pub enum TargetError {
        /// Its last addresses are still used.
        NameGone = "has a name that no longer resolves in DNS",
        /// There is no address to connect to.
        NameUnknown = "has a name that does not resolve in DNS",
        /// The address policy forbids it.
        AddressRefused = "has an address that nodes may not connect to",
        /// Nothing listens there, or there is no route.
        Refused = "refuses connections",
        /// Packets are lost or dropped.
        ConnectTimeout = "does not accept connections in time",
        /// For another reason than its certificate.
        Handshake = "fails the TLS handshake",
        /// Nodes do not trust it.
        Certificate = "has a certificate that is expired, untrusted or for another name",
        /// Before the response head.
        Closed = "closes connections without a response",
        /// After the response head.
        Broken = "breaks off its responses",
        /// It may speak another protocol.
        Malformed = "sends responses that are not valid HTTP, or too large a head",
/// It stays in service, because slow calls look the same.
Stalled = "has answered no request for much longer than usual",
    }
}

/// A server that is out of service for longer than this is no longer being deployed.
pub const MAX_PLANNED_DOWNTIME: Duration = Duration::from_secs(600);

/// Requests, and how many of them had each symptom.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Outcomes {
    /// Those whose response has begun, and those whose client has left before.
    pub requests: u64,
    /// In the order of `Symptom`. A stream may fail long after it was counted as a request.
    pub symptoms: [u64; Symptom::ALL.len()],
}

/// The outcomes at one node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OutcomeSummary {
    /// All requests since the last summary, also those that were shed before routing.
    pub total: Outcomes,
    /// Rules take turns, and each has all requests since it was last listed.
    pub rules: Vec<RuleOutcomes>,
    /// Whether rules with requests still wait for their turn.
    pub has_waiting_rules: bool,
    /// The requests that rules have accepted since the last summary, if `rules` has a different sum.
    pub accepted: Option<u64>,
    /// The traffic of the rules that do not fit into the `TrafficSummary`.
    pub more_rules: Vec<RuleTraffic>,
    /// The refusals of the rules that do not fit into the `TrafficSummary`.
    pub more_refusals: Vec<RuleRefusals>,
    /// The attempts that no listed rule has.
    pub other_attempts: Vec<OtherAttempts>,
    /// The outcomes that belong to the summary's `rollouts`: in this stage, and before the rollout.
    pub rollouts: Vec<(RuleId, [Outcomes; 2])>,
    /// The URLs of targets that fail a health check, and what the last probe got.
    pub failing_checks: Vec<(String, String)>,
    /// The URLs of targets whose health checks say that they are out of service on purpose.
    pub planned_downtimes: Vec<String>,
    /// The URLs of targets with `via: fallback` that the node reaches only through relays.
    pub fallbacks: Vec<String>,
    /// The connections that are passed through, the most numerous first.
    pub tunnels: Vec<Tunnels>,
    /// Whether `failing_checks` is complete, so that all other health checks of the node pass.
    pub lists_all_checks: bool,
    /// The rules whose places have changed, or are due to be repeated.
    pub places: Vec<RulePlaces>,
    /// The names that have unused replicas or have changed. The others take turns.
    pub replicas: Vec<ReplicaSet>,
    /// The URLs of targets whose last attempt got no response, or whose name is gone.
    pub target_errors: Vec<(String, TargetError)>,
    /// The rules whose caches were affected by cookies since the last summary.
    pub cookies: Vec<RuleCookies>,
    /// The connections of clients since the last summary.
    pub connections: Connections,
    /// The rules that have refused credentials, each with the last `auth_failure` of the access log.
    pub auth_failures: Vec<(RuleId, String)>,
    /// Whether a traffic thread has hardly been idle lately.
    pub lacks_cpu: bool,
    /// The relays that reach none of the targets which other relays reach, each with its region.
    pub cut_off_relays: Vec<(String, String)>,
    /// The symptoms that the node's release does not know. It counts such requests as good.
    pub unknown_symptoms: &'static [Symptom],
}

/// The outcomes of one rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RuleOutcomes {
    /// Which rule.
    pub rule: RuleId,
    /// Its requests.
    pub outcomes: Outcomes,
    /// The requests that have ended. `outcomes` has a request from its response head on.
    pub ended: u64,
    /// The status of the last rejection; 0 if there was none, or it was a gRPC status.
    pub rejected_with: u16,
    /// The rejections since the last summary by the index of their target, if the rule has several.
    pub rejected_at: Vec<(u32, u64)>,
    /// Its late requests, if it has `retry.hedge`.
    pub hedges: HedgeCounts,
}

/// Attempts at one target, whichever rules have made them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OtherAttempts {
    /// The target.
    pub url: String,
    /// How many attempts ended how.
    pub attempts: Attempts,
    /// The times until the response head.
    pub latencies: Latencies,
}

/// Everything that a node says about its traffic at one time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TrafficReport {
    /// What all releases report.
    pub summary: TrafficSummary,
    /// None from releases up to 0.2.0.
    pub outcomes: Option<OutcomeSummary>,
}

/// Everything by which a rollout judges the requests of a rule.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Observed {
    /// What the targets responded.
    pub figures: Figures,
    /// What the clients experienced.
    pub outcomes: Outcomes,
}

impl Symptom {
    /// Those that make a request unsuccessful by themselves. Their words are labels of a metric. The others
    /// are only a fault where they replace good responses.
    pub const UNSUCCESSFUL: &[Symptom] = Symptom::ALL.split_at(Symptom::Unfinished as usize).0;

    /// Those that a release lacks which knows only the first ones.
    pub fn beyond(known: usize) -> &'static [Symptom] {
        Symptom::ALL.get(known..).unwrap_or_default()
    }

    /// Of a request whose client has left after waiting this long.
    pub fn of_leaving(waited: Duration) -> Symptom {
        match waited.as_secs() {
            0 => Symptom::Cancelled,
            1..LONG_POLL_SECONDS => Symptom::Abandoned,
            _ => Symptom::AbandonedLate,
        }
    }
}

impl Outcomes {
    /// How many numbers it consists of.
    pub const COUNTS: usize = 1 + Symptom::ALL.len();

    /// The requests whose clients have left before the response head.
    pub fn unanswered(&self) -> u64 {
        self[Symptom::Cancelled] + self[Symptom::Abandoned] + self[Symptom::AbandonedLate]
    }

    /// The requests that neither a node nor a target has turned away, which leaves out scanners.
    pub fn accepted(&self) -> u64 {
        self.requests.saturating_sub(self[Symptom::Refused] + self[Symptom::Rejected])
    }

    /// The requests with a response head.
    pub fn answered(&self) -> Requests {
        let answered = self.requests.saturating_sub(self.unanswered());
        Requests { answered, failed: self[Symptom::Failed] }
    }

    /// All of its numbers.
    pub fn counts(&self) -> impl Iterator<Item = u64> + use<> {
        [self.requests].into_iter().chain(self.symptoms)
    }

    /// The reverse. Missing numbers are 0, and further ones are ignored.
    pub fn from_counts(counts: &[u64]) -> Outcomes {
        let at = |index: usize| counts.get(index).copied().unwrap_or(0);
        Outcomes { requests: at(0), symptoms: std::array::from_fn(|index| at(index + 1)) }
    }

    /// Adds others.
    pub fn add(&mut self, more: &Outcomes) {
        *self = self.combined(more, u64::saturating_add);
    }

    /// Those since an earlier reading of the same counters.
    pub fn since(&self, earlier: &Outcomes) -> Outcomes {
        self.combined(earlier, u64::saturating_sub)
    }

    fn combined(&self, other: &Outcomes, how: fn(u64, u64) -> u64) -> Outcomes {
        let symptoms = Symptom::ALL.map(|symptom| how(self[symptom], other[symptom]));
        Outcomes { requests: how(self.requests, other.requests), symptoms }
    }
}

impl From<Requests> for Outcomes {
    fn from(requests: Requests) -> Outcomes {
        Outcomes::from_counts(&[requests.answered, requests.failed])
    }
}

impl Index<Symptom> for Outcomes {
    type Output = u64;

    fn index(&self, symptom: Symptom) -> &u64 {
        &self.symptoms[symptom as usize]
    }
}

impl IndexMut<Symptom> for Outcomes {
    fn index_mut(&mut self, symptom: Symptom) -> &mut u64 {
        &mut self.symptoms[symptom as usize]
    }
}

impl RuleOutcomes {
    /// A rule without requests.
    pub fn new(rule: RuleId) -> RuleOutcomes {
        RuleOutcomes {
            rule,
            outcomes: Outcomes::default(),
            ended: 0,
            rejected_with: 0,
            rejected_at: Vec::new(),
            hedges: HedgeCounts::default(),
        }
    }
}

impl Observed {
    /// Adds others.
    pub fn add(&mut self, more: &Observed) {
        self.figures.add(&more.figures);
        self.outcomes.add(&more.outcomes);
    }

    /// Those since an earlier reading of the same counters.
    pub fn since(&self, earlier: &Observed) -> Observed {
        let figures = self.figures.since(&earlier.figures);
        Observed { figures, outcomes: self.outcomes.since(&earlier.outcomes) }
    }
}

/// People mostly give up sooner, and long polls mostly last longer.
pub const LONG_POLL_SECONDS: u64 = 15;
/// The targets in one `RuleTraffic` on the wire.
pub const MAX_LISTED_TARGETS: usize = 8;
/// The entries of most lists in an `OutcomeSummary`.
pub const MAX_LISTED: usize = 48;
