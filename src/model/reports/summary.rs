//! The periodic summary of a node's requests, for the orchestrator's overview.
//!
//! A summary consists of counts, so the summaries of many nodes can be added. It lists the busiest
//! and the recently changed rules, while its totals cover all rules.

use std::time::Duration;

use super::cache_traffic::{CacheSummary, RuleCacheTraffic, RuleCookies};
use super::connections::Connections;
use super::expiry::FileCertificates;
use super::fault_locations::{FaultLocation, ReplicaSet};
use super::latencies::Latencies;
use super::outcome_counts::{
    ObservedTraffic, OtherAttempts, Outcomes, RuleOutcomes, Symptom, TargetError,
};
use super::refusal::{RefusalSummary, RuleRefusals, SiteRequests};
use super::relay_problem::RelayProblem;
use super::roles::RuleRole;
use super::tenants::TenantTable;
use super::traffic::{RefusedClient, Requests, RuleTraffic, TargetCondition};
use super::tunnels::Tunnels;
use crate::ids::{RuleId, Version};
use crate::login::AuthProblem;
use crate::moment::WallTime;
use crate::readiness::NotReady;

/// The requests of one node since its last summary.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TrafficSummary {
    /// The period that the summary covers.
    pub window: Duration,
    /// Requests of all rules, and those that no rule matched.
    pub total: Requests,
    /// The times until the response head. They cover at least the rules listed in `rules`.
    pub latencies: Latencies,
    /// One entry for each listed rule, the most important first.
    pub rules: Vec<RuleSummary>,
    /// The shortest round trip to a neighbour in each other region.
    pub distances: Vec<(String, Duration)>,
    /// The stats of the rules that are being rolled out.
    pub rollouts: Vec<RolloutStats>,
    /// When the summary was made, by the node's clock.
    pub made: WallTime,
    /// Certificates of the node that have expired or should have been renewed, and when they expire.
    pub expiring: Vec<(String, WallTime)>,
    /// Clients that were refused because of a rate limit, the most frequent first.
    pub refused: Vec<RefusedClient>,
    /// The requests that the node itself refused. `None` if they did not fit into the message.
    pub refusals: Option<RefusalSummary>,
    /// Password files, keys and auth services that the node cannot use, the worst first.
    pub auth_problems: Vec<AuthProblem>,
    /// Problems with the relays of the regions that the node's rules need, the worst first.
    pub relay_problems: Vec<RelayProblem>,
    /// A `ready` rule that answers 503 at the node, if there is one.
    pub not_ready: Option<NotReady>,
    /// The names in the node's certificate files. `None` if they did not fit.
    pub file_certificates: Option<FileCertificates>,
    /// The activity of the response cache. `None` if the cache is empty and had no requests.
    pub cache: Option<CacheSummary>,
    /// What the node knows about its clients and targets. `None` if that did not fit into the message.
    pub details: Option<NodeDetails>,
}

/// What a node reports about one rule or site.
///
/// Every part is optional, because a message has separate room for each of them. A new counter needs
/// no further part, only a row in `RuleCounter`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RuleSummary {
    /// The id of the rule.
    pub id: RuleId,
    /// The answered requests, and the attempts at each target.
    pub traffic: Option<RuleTraffic>,
    /// What the clients experienced. Rules are listed in turns, so this covers the requests since the
    /// rule was last listed.
    pub outcomes: Option<RuleOutcomes>,
    /// The refusals, if the rule has a rate limit or had refusals lately.
    pub refusals: Option<RuleRefusals>,
    /// The last `auth_failure` of the access log, if the rule has refused credentials.
    pub auth_failure: Option<String>,
    /// The requests that a site applied to.
    pub site: Option<SiteRequests>,
    /// The requests of the rule's cache.
    pub cache: Option<RuleCacheTraffic>,
    /// How cookies have affected the rule's cache.
    pub cookies: Option<RuleCookies>,
    /// What the rule's bad requests have in common, including the most frequent status of each
    /// examined symptom. The list replaces the node's previous one. It is sent when it changes, and
    /// repeated periodically.
    pub fault_locations: Option<Vec<FaultLocation>>,
}

/// The request outcomes and target health that one node reports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeDetails {
    /// All requests since the last summary, also those that were shed before routing.
    pub total: Outcomes,
    /// Whether some rules with requests were deferred to a later summary.
    pub has_waiting_rules: bool,
    /// The number of requests that rules have accepted since the last summary. `None` if it equals
    /// the sum over the listed rules.
    pub accepted: Option<u64>,
    /// The attempts that are not reported under any listed rule.
    pub other_attempts: Vec<OtherAttempts>,
    /// The URLs of targets that fail a health check, each with the result of its last probe.
    pub failing_checks: Vec<(String, String)>,
    /// The URLs of targets whose health checks say that they are out of service on purpose.
    pub planned_downtimes: Vec<String>,
    /// The URLs of targets with `via: fallback` that the node reaches only through relays.
    pub fallbacks: Vec<String>,
    /// The passed-through connections by rule and target, the highest counts first.
    pub tunnels: Vec<Tunnels>,
    /// Whether `failing_checks` is complete, so that all other health checks of the node pass.
    pub lists_all_checks: bool,
    /// The replicas of targets. Sets that have changed or have unused replicas are always listed,
    /// and the others in turns.
    pub replicas: Vec<ReplicaSet>,
    /// The URLs of targets whose last attempt got no response, or whose name no longer resolves.
    pub target_errors: Vec<(String, TargetError)>,
    /// The connections of clients since the last summary.
    pub connections: Connections,
    /// Whether a traffic thread has hardly been idle lately.
    pub lacks_cpu: bool,
    /// The relays that are cut off from their targets: they reach none of those that other relays
    /// reach. Each is listed with its region.
    pub cut_off_relays: Vec<(String, String)>,
    /// The roles that the health checks of rules select, the worst first.
    pub roles: Vec<RuleRole>,
    /// A rule whose targets in the node's region have zones, if the node has no zone.
    pub rule_needing_zone: Option<RuleId>,
    /// The rules with a `localhost` target that the node may not connect to, each with that URL.
    pub forbidden_targets: Vec<(RuleId, String)>,
    /// The expiry times of those certificates in `TrafficSummary::expiring` that are urgent.
    pub imminent_expiries: Vec<WallTime>,
    /// The `client_tag`s of the clients that the node has served since the last summary, or that
    /// have an open tunnel. Only the lowest `MAX_CLIENT_TAGS` are listed, in ascending order.
    pub clients: Vec<u32>,
    /// The changes in the load balancing of rules that no earlier summary had, the oldest first.
    pub balance_changes: Vec<(RuleId, BalanceChange)>,
    /// The usage of the heaviest tenants since each was last listed.
    pub tenants: TenantTable,
}

/// A change of the locality that a rule prefers at a node, or of the condition of one of its targets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BalanceChange {
    /// When it happened, by the node's clock.
    pub at: WallTime,
    /// The change and its reason, such as "left fra: 410 ms against 95 ms in iad".
    pub text: String,
}

impl BalanceChange {
    /// How many of a rule's last changes a node keeps.
    pub const KEPT: usize = 8;
}

/// The stats of one node for a rule that is being rolled out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RolloutStats {
    /// The id of the rule.
    pub rule: RuleId,
    /// The rule version to which the stats belong. Each stage of a rollout has its own version.
    pub version: Version,
    /// Whether the node uses the new version.
    pub uses_new: bool,
    /// The stats since the node received the current stage.
    pub now: ObservedTraffic,
    /// The stats from before the rollout reached the node.
    pub before: ObservedTraffic,
    /// Requests that wait for a response.
    pub waiting: u32,
}

impl TrafficSummary {
    /// The entry of a rule, which is appended if there is none yet.
    pub fn rule_mut(&mut self, id: &RuleId) -> &mut RuleSummary {
        match self.rules.iter().position(|rule| rule.id == *id) {
            Some(index) => &mut self.rules[index],
            None => self.rules.push_mut(RuleSummary::new(id.clone())),
        }
    }

    /// The traffic of each listed rule that has some.
    pub fn traffic(&self) -> impl Iterator<Item = (&RuleId, &RuleTraffic)> {
        self.rules.iter().filter_map(|rule| Some((&rule.id, rule.traffic.as_ref()?)))
    }

    /// The outcomes of each listed rule that has some.
    pub fn outcomes(&self) -> impl Iterator<Item = (&RuleId, &RuleOutcomes)> {
        self.rules.iter().filter_map(|rule| Some((&rule.id, rule.outcomes.as_ref()?)))
    }

    /// The outcomes of all requests. Without `details`, the only known symptom is a failure.
    pub fn total_outcomes(&self) -> Outcomes {
        self.details.as_ref().map_or(self.total.into(), |details| details.total)
    }
}

impl RuleSummary {
    /// Creates an entry without any parts.
    pub fn new(id: RuleId) -> RuleSummary {
        RuleSummary {
            id,
            traffic: None,
            outcomes: None,
            refusals: None,
            auth_failure: None,
            site: None,
            cache: None,
            cookies: None,
            fault_locations: None,
        }
    }

    /// Whether requests or targets of the rule fail, or requests are refused.
    pub fn has_errors(&self) -> bool {
        let mut targets = self.traffic.iter().flat_map(|it| &it.targets);
        targets.any(|it| it.state != TargetCondition::Used)
            || self.traffic.as_ref().is_some_and(|it| it.requests.failed > 0)
            || self.outcomes.as_ref().is_some_and(|it| it.outcomes[Symptom::Failed] > 0)
            || self.refusals.as_ref().is_some_and(|it| it.refused() > 0)
    }
}
