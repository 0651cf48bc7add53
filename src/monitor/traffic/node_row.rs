//! Everything that is known about the recent traffic of one node.

use std::collections::BTreeMap;
use std::time::Duration;

use tradewind_model::login::AuthProblem;
use tradewind_model::moment::Moment;
use tradewind_model::readiness::NotReady;
use tradewind_model::reports::cache_traffic::CacheSize;
use tradewind_model::reports::expiry::{Expiry, FileCertificates};
use tradewind_model::reports::relay_problem::RelayProblem;
use tradewind_model::reports::traffic::{RefusedClient, Requests, TargetCondition};

use super::arrival::ReceivedSummary;
use super::node_watch::NodeWatch;
use super::rule_target::RuleTargetKey;
use super::window::WINDOW;

/// A node without summaries is forgotten after this time.
const RETENTION: Duration = Duration::from_secs(90);

#[derive(Clone, Debug)]
pub(crate) struct NodeRow {
    pub(crate) last: NodeTraffic,
    pub(crate) watch: NodeWatch,
}

/// The last summary of one node.
#[derive(Clone, Debug)]
pub struct NodeTraffic {
    /// The node's region. Empty if it has none.
    pub region: String,
    /// When the summary arrived.
    pub heard: Moment,
    /// The period that the summary covers.
    pub window: Duration,
    /// All requests of the node during `window`.
    pub requests: Requests,
    /// The 99th percentile of the time to the response head, in milliseconds.
    pub p99_ms: Option<f64>,
    /// The targets that the node does not use, and since when.
    pub unused_targets: BTreeMap<RuleTargetKey, (TargetCondition, Moment)>,
    /// The shortest round trip to each other region.
    pub distances: Vec<(String, Duration)>,
    /// The node's certificates that have expired or should have been renewed.
    pub expiring: Vec<Expiry>,
    /// Clients that have exceeded a rate limit.
    pub refused: Vec<RefusedClient>,
    /// Password files, keys and auth services that the node cannot use.
    pub auth_problems: Vec<AuthProblem>,
    /// The node's problems with the relays of other regions.
    pub relay_problems: Vec<RelayProblem>,
    /// A `ready` rule that answers 503 at the node, if any.
    pub not_ready: Option<NotReady>,
    /// The names in the node's certificate files, if it reports them.
    pub file_certificates: Option<FileCertificates>,
    /// The size of the node's response cache.
    pub cache_size: CacheSize,
}

impl NodeRow {
    pub(super) fn new(arrival: &ReceivedSummary<'_>) -> NodeRow {
        NodeRow { last: NodeTraffic::of(arrival, None), watch: NodeWatch::new() }
    }

    pub(super) fn add(&mut self, arrival: &ReceivedSummary<'_>) {
        self.last = NodeTraffic::of(arrival, Some(&self.last));
        self.watch.add(arrival);
    }

    /// Whether the node still sends summaries.
    pub(super) fn is_current(&self, now: Moment) -> bool {
        now.since(self.last.heard) < WINDOW.max(self.last.window * 3)
    }

    pub(super) fn is_needed(&self, now: Moment) -> bool {
        self.is_current(now) || now.since(self.last.heard) < RETENTION
    }
}

impl NodeTraffic {
    fn of(arrival: &ReceivedSummary<'_>, before: Option<&NodeTraffic>) -> NodeTraffic {
        let ReceivedSummary { region_name: region, summary, now, .. } = *arrival;
        let mut unused_targets = BTreeMap::new();
        for (id, rule) in summary.traffic() {
            let targets = rule.targets.iter();
            for target in targets.filter(|target| target.state > TargetCondition::Failing) {
                let target_key = RuleTargetKey::of(id, rule, target);
                let since = before.and_then(|node| node.unused_targets.get(&target_key));
                unused_targets
                    .insert(target_key, (target.state, since.map_or(now, |(_, since)| *since)));
            }
        }

        NodeTraffic {
            region: region.to_owned(),
            heard: now,
            window: summary.window,
            requests: summary.total,
            p99_ms: summary.latencies.quantile(0.99),
            unused_targets,
            distances: summary.distances.clone(),
            expiring: summary.expiring.clone(),
            refused: summary.refused.clone(),
            auth_problems: summary.auth_problems.clone(),
            relay_problems: summary.relay_problems.clone(),
            not_ready: summary.not_ready.clone(),
            file_certificates: summary.file_certificates.clone(),
            cache_size: summary.cache.as_ref().map(|cache| cache.size).unwrap_or_default(),
        }
    }
}
