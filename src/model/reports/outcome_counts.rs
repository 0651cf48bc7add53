//! The outcomes of requests as clients experience them.
//!
//! Each request is counted once, and has at most one symptom. All counts can be summed over nodes
//! and time.

use std::ops::{Index, IndexMut};
use std::time::Duration;

use super::latencies::Latencies;
use super::rule_counts::RuleCounts;
use super::traffic::{Attempts, RequestStats, Requests};
use crate::words;

words! {
    /// How a request differs from a complete, successful and timely one. The order of the variants
    /// is part of the wire format.
    pub enum Symptom {
        /// A status 5xx, a gRPC error of the server, or a body that the target broke off.
        Failed = "failed",
        /// A target answered with a status 4xx, or with a gRPC error of the caller.
        Rejected = "rejected",
        /// The node itself refused the request.
        Refused = "refused",
        /// The client left at once or during its upload, as browsers often do.
        Cancelled = "cancelled",
        /// The client gave up waiting for the response head.
        Abandoned = "abandoned",
        /// The client gave up waiting for the response head, but so late that it may have been a
        /// long poll.
        AbandonedLate = "abandoned_late",
        /// The client left during the body, a second or more after the head.
        Unfinished = "unfinished",
        /// A target answered with a redirect.
        Redirected = "redirected",
        /// A target answered a GET with 200, and without a body.
        Empty = "empty",
        /// The request took much longer than usual. Nodes do not count this symptom: the receiver
        /// derives it from their latencies.
        Slow = "slow",
    }

    /// Why a node gets no response from a target. The strings are part of the wire format.
    pub enum TargetError {
        /// The target's name no longer resolves, so the node uses its last known addresses.
        NameGone = "has a name that no longer resolves in DNS",
        /// The target's name does not resolve, and no earlier address is known.
        NameUnknown = "has a name that does not resolve in DNS",
        /// The address policy forbids the target's address.
        AddressRefused = "has an address that nodes may not connect to",
        /// Nothing listens at the target's address, or there is no route to it.
        Refused = "refuses connections",
        /// Connecting times out, because packets are lost or dropped.
        ConnectTimeout = "does not accept connections in time",
        /// The TLS handshake fails for a reason other than the certificate.
        Handshake = "fails the TLS handshake",
        /// The node does not accept the target's certificate.
        Certificate = "has a certificate that is expired, untrusted or for another name",
        /// The target closes the connection before the response head.
        Closed = "closes connections without a response",
        /// The response breaks off after its head.
        Broken = "breaks off its responses",
        /// The response cannot be parsed. The target may speak another protocol.
        Malformed = "sends responses that are not valid HTTP, or too large a head",
        /// The target has stopped responding. It stays in service, because slow requests look the same.
        Stalled = "has answered no request for much longer than usual",
    }
}

/// The longest downtime of a target that is still attributed to a deployment.
pub const MAX_PLANNED_DOWNTIME: Duration = Duration::from_mins(10);

/// Requests, and how many of them had each symptom.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Outcomes {
    /// The number of requests. A request is counted when its response begins, or when its client
    /// leaves before that.
    pub requests: u64,
    /// The number of requests with each `Symptom`, in the order of the variants. A stream may fail
    /// long after it was counted in `requests`.
    pub symptoms: [u64; Symptom::ALL.len()],
}

/// The outcomes of one rule.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RuleOutcomes {
    /// The rule's requests and their symptoms.
    pub outcomes: Outcomes,
    /// The number of requests that have ended. In contrast, `outcomes` counts a request at its
    /// response head.
    pub ended: u64,
    /// The status with which a target last rejected a request (4xx). It is 0 if there was none, or
    /// it was a gRPC status.
    pub rejected_with: u16,
    /// The number of rejections by each target since the last summary, keyed by target index. Empty
    /// unless the rule has several targets.
    pub rejected_at: Vec<(u32, u64)>,
    /// The rule's event counters.
    pub events: RuleCounts,
    /// The requests that internal rules have served for this rule. They count as good in `outcomes`,
    /// so that a dead cell is one problem, with the name of the cell.
    pub delegated: Option<Box<DelegatedTraffic>>,
}

/// The finished requests that a rule has dispatched or replayed to internal rules.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DelegatedTraffic {
    /// What the clients experienced.
    pub outcomes: Outcomes,
    /// The times until the response head.
    pub latencies: Latencies,
}

/// The attempts at one target that are not reported under any listed rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OtherAttempts {
    /// The URL of the target.
    pub url: String,
    /// The number of attempts with each outcome.
    pub attempts: Attempts,
    /// The times until the response head.
    pub latencies: Latencies,
}

/// Everything by which a rollout judges the requests of a rule.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ObservedTraffic {
    /// What the targets responded.
    pub stats: RequestStats,
    /// What the clients experienced.
    pub outcomes: Outcomes,
}

impl Symptom {
    /// The symptoms that always make a request unsuccessful. Their strings are metric labels. The
    /// other symptoms, such as redirects, can be normal, and indicate a fault only if they replace
    /// good responses.
    pub const UNSUCCESSFUL: &[Symptom] = Symptom::ALL.split_at(Symptom::Unfinished as usize).0;

    /// The symptom of a request whose client left after waiting this long.
    pub fn of_leaving(waited: Duration) -> Symptom {
        match waited.as_secs() {
            0 => Symptom::Cancelled,
            1..LONG_POLL_SECONDS => Symptom::Abandoned,
            _ => Symptom::AbandonedLate,
        }
    }
}

impl TargetError {
    /// The description for operators, which names the setting if one would help.
    pub fn with_remedy(self) -> &'static str {
        match self {
            TargetError::AddressRefused => {
                "has an address that nodes may not connect to; loopback addresses need --allow-target"
            }
            other => other.as_str(),
        }
    }
}

impl Outcomes {
    /// The number of counters that `counts` returns.
    pub const COUNTS: usize = 1 + Symptom::ALL.len();

    /// The requests whose clients have left before the response head.
    pub fn unanswered(&self) -> u64 {
        self[Symptom::Cancelled] + self[Symptom::Abandoned] + self[Symptom::AbandonedLate]
    }

    /// The number of requests that were neither refused by a node nor rejected by a target. This
    /// leaves out the traffic of scanners, which is refused or rejected.
    pub fn accepted(&self) -> u64 {
        self.requests.saturating_sub(self[Symptom::Refused] + self[Symptom::Rejected])
    }

    /// The requests with a response head.
    pub fn answered(&self) -> Requests {
        let answered = self.requests.saturating_sub(self.unanswered());
        Requests { answered, failed: self[Symptom::Failed] }
    }

    /// All counters as a flat sequence: `requests`, and then `symptoms`.
    pub fn counts(&self) -> impl Iterator<Item = u64> + use<> {
        [self.requests].into_iter().chain(self.symptoms)
    }

    /// Rebuilds outcomes from the result of `counts`. Missing counters are 0, and surplus counters
    /// are ignored.
    pub fn from_counts(counts: &[u64]) -> Outcomes {
        let at = |index: usize| counts.get(index).copied().unwrap_or(0);
        Outcomes { requests: at(0), symptoms: std::array::from_fn(|index| at(index + 1)) }
    }

    /// Adds the counts of `more`.
    pub fn add(&mut self, more: &Outcomes) {
        *self = self.combined(more, u64::saturating_add);
    }

    /// The increase since an earlier reading of the same counters.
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
    /// Adds the counts of an earlier interval that no summary has listed.
    pub fn add_earlier(&mut self, earlier: &RuleOutcomes) {
        // Every field is named, so that a new one cannot be forgotten. `rejected_at` covers only
        // the last interval, like the attempts that it is compared with.
        let RuleOutcomes { outcomes, ended, rejected_with, rejected_at: _, events, delegated } =
            earlier;

        self.outcomes.add(outcomes);
        self.ended += ended;
        self.events.add(events);
        if self.rejected_with == 0 {
            self.rejected_with = *rejected_with;
        }
        if let Some(delegated) = delegated {
            self.delegated.get_or_insert_default().add(delegated);
        }
    }

    /// The outcomes that the rule's clients have seen, whichever rule has served them.
    pub fn of_clients(&self) -> Outcomes {
        let mut all = self.outcomes;
        if let Some(delegated) = &self.delegated {
            all.add(&Outcomes { requests: 0, ..delegated.outcomes });
        }
        all
    }
}

impl DelegatedTraffic {
    /// Adds the counts of `more`.
    pub fn add(&mut self, more: &DelegatedTraffic) {
        self.outcomes.add(&more.outcomes);
        self.latencies += &more.latencies;
    }
}

impl ObservedTraffic {
    /// Adds the counts of `more`.
    pub fn add(&mut self, more: &ObservedTraffic) {
        self.stats.add(&more.stats);
        self.outcomes.add(&more.outcomes);
    }

    /// The increase since an earlier reading of the same counters.
    pub fn since(&self, earlier: &ObservedTraffic) -> ObservedTraffic {
        let stats = self.stats.since(&earlier.stats);
        ObservedTraffic { stats, outcomes: self.outcomes.since(&earlier.outcomes) }
    }
}

/// The wait after which an abandoned request may be a long poll. Most people give up sooner, and
/// most long polls last longer.
pub const LONG_POLL_SECONDS: u64 = 15;
/// Maximum targets in one entry on the wire. A rule lists more only if they are unhealthy.
pub const MAX_LISTED_TARGETS: usize = 8;
/// Maximum entries in most lists of `NodeDetails`.
pub const MAX_LISTED: usize = 48;
