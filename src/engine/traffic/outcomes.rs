//! What the clients of the fleet experience: at each rule, node and target, and the requests of the last
//! seconds that got no response.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::time::Duration;

use tradewind_model::ids::{NodeId, RuleId, Version};
use tradewind_model::reports::connections::{ConnectionFault, Connections, TlsHost};
use tradewind_model::reports::hedges::HedgeCounts;
use tradewind_model::reports::outcome_counts::{OutcomeSummary, Outcomes, Symptom, TargetError};
use tradewind_model::reports::refusal::RefusalCause;
use tradewind_model::reports::traffic::{RuleTraffic, TrafficSummary};
use tradewind_model::reports::tunnels::Tunnels;

use super::downtimes::Downtimes;
use super::replicas::Replicas;
use super::rule_watch::RuleWatch;
use crate::detector::{Detector, Norm};
use crate::refusals::changes::BLAME_PERIOD;

#[derive(Clone, Debug, Default)]
pub(crate) struct FleetOutcomes {
    pub(crate) rules: BTreeMap<RuleId, RuleWatch>,
    pub(crate) nodes: BTreeMap<NodeId, NodeWatch>,
    pub(crate) replicas: Replicas,
    /// The rejections of each target, by its rule's version and its index.
    targets: BTreeMap<(RuleId, Version, u32), Detector>,
    /// Why targets fail, by their URLs, each with the second in which that was last reported.
    target_errors: BTreeMap<String, (TargetError, u64)>,
    pub(crate) planned_downtimes: Downtimes,
    /// The late requests of each rule, in the recent seconds that had any.
    hedges: BTreeMap<(RuleId, u64), HedgeCounts>,
    unanswered: VecDeque<(u64, Unanswered)>,
    pruned: u64,
}

#[derive(Clone, Debug)]
pub(crate) struct NodeWatch {
    /// The requests that its rules get and accept.
    pub(crate) visitors: Detector,
    pub(crate) shed: Detector,
    /// Those that are malformed or for hosts that no rule has had, and which of the two most were lately.
    pub(crate) unrouted: Detector,
    pub(crate) are_malformed: bool,
    /// Of its connections, and why the last one failed.
    pub(crate) refused_connections: Detector,
    pub(crate) unusable: Detector,
    pub(crate) fault: Option<ConnectionFault>,
    /// The hosts in its last summary, each with its failed handshakes.
    pub(crate) hosts: Vec<(TlsHost, Detector)>,
    pub(crate) redirects: bool,
    /// The last summary's second, and its health checks that fail.
    heard: u64,
    pub(super) failing_checks: Vec<(String, String)>,
    pub(super) lists_all_checks: bool,
    fallbacks: Vec<String>,
    pub(super) tunnels: Vec<Tunnels>,
}

/// Requests whose clients left before the response head.
#[derive(Clone, Debug, Default)]
pub struct Unanswered {
    /// By region of the nodes.
    pub regions: BTreeMap<String, u64>,
    /// By rule.
    pub rules: BTreeMap<RuleId, u64>,
    /// The requests of each rule that its targets rejected in the same time.
    pub rejected: BTreeMap<RuleId, u64>,
}

impl FleetOutcomes {
    /// Adds a summary. One without `outcomes` shows only the failures of its busiest rules.
    pub(super) fn add(
        &mut self,
        (node, region): (&NodeId, &str),
        summary: &TrafficSummary,
        outcomes: Option<&OutcomeSummary>,
        second: u64,
    ) {
        self.prune(second);
        self.add_node(node, summary, outcomes, second);
        let unknown = outcomes.map_or(Symptom::beyond(1), |it| it.unknown_symptoms);
        for rule in outcomes.iter().flat_map(|all| &all.rules) {
            let ended = Outcomes { requests: rule.ended, ..rule.outcomes };
            if let Some(watch) = self.add_rule(&rule.rule, (node, region), &ended, unknown, second)
                && ended[Symptom::Rejected] > 0
            {
                watch.rejected_with = rule.rejected_with;
            }
            if rule.hedges != HedgeCounts::default() {
                self.hedges.entry((rule.rule.clone(), second)).or_default().add(rule.hedges);
            }
            if let Some(attempts) = summary.rules.iter().find(|it| it.rule == rule.rule) {
                self.add_targets(attempts, &rule.rejected_at, second);
            }
        }
        for rule in &summary.rules {
            if outcomes.is_none() {
                self.add_rule(&rule.rule, (node, region), &rule.requests.into(), unknown, second);
            }
            let Some(watch) = self.rules.get_mut(&rule.rule) else { continue };
            rule.targets
                .iter()
                .for_each(|target| watch.time(second, (node, region), &target.latencies));
            if rule.requests.failed > 0 {
                watch.failed_with = rule.failed_with;
            }
        }
        if let Some(outcomes) = outcomes {
            self.add_unanswered(region, outcomes, second);
            self.replicas.add((node, region), &outcomes.replicas, summary.window, second);
            for reported in &outcomes.places {
                if let Some(watch) = self.rules.get_mut(&reported.rule) {
                    watch.locator.hear(node, &reported.places, second);
                }
            }
            let errors = outcomes.target_errors.iter();
            self.target_errors.extend(errors.map(|(url, error)| (url.clone(), (*error, second))));
        }
    }

    fn add_node(
        &mut self,
        node: &NodeId,
        summary: &TrafficSummary,
        outcomes: Option<&OutcomeSummary>,
        second: u64,
    ) {
        let total = outcomes.map_or(summary.total.into(), |it| it.total);
        let refusals = || summary.refusals.iter();
        let [shed, malformed, unmatched] =
            [RefusalCause::Overload, RefusalCause::BadRequest, RefusalCause::NoRule].map(|cause| {
                let all =
                    refusals().flat_map(|it| &it.causes).filter(|it| it.reason.cause == cause);
                all.map(|it| it.requests).sum::<u64>()
            });
        let of_rules: u64 = refusals().flat_map(|it| &it.rules).map(|it| it.unmatched()).sum();
        let unknown = unmatched.saturating_sub(of_rules);
        let watch = self.nodes.entry(node.clone()).or_insert_with(NodeWatch::new);
        let routed = outcomes.map(|all| {
            all.rules
                .iter()
                .map(|it| {
                    it.outcomes.requests.saturating_sub(
                        it.outcomes[Symptom::Refused] + it.outcomes[Symptom::Rejected],
                    )
                })
                .sum()
        });
        watch.count_visitors(routed.unwrap_or(total.requests), summary.window, second);
        if malformed != unknown {
            watch.are_malformed = malformed > unknown;
        }
        // A scanner must not dilute the share.
        let wanted =
            total.requests.saturating_sub(total[Symptom::Refused] + total[Symptom::Rejected]);
        watch.shed.count(second, wanted, shed);
        watch.unrouted.count(second, wanted + malformed + unknown, malformed + unknown);
        if let Some(outcomes) = outcomes {
            watch.count_connections(&outcomes.connections, second);
            watch.fallbacks.clone_from(&outcomes.fallbacks);
            watch.tunnels.clone_from(&outcomes.tunnels);
            self.planned_downtimes.add(outcomes, &watch.failing_checks, second);
        }
        watch.heard = second;
        watch.lists_all_checks = outcomes.is_some_and(|it| it.lists_all_checks);
        watch.failing_checks = outcomes.map(|it| it.failing_checks.clone()).unwrap_or_default();
    }

    fn add_rule(
        &mut self,
        id: &RuleId,
        origin: (&NodeId, &str),
        outcomes: &Outcomes,
        unknown: &[Symptom],
        second: u64,
    ) -> Option<&mut RuleWatch> {
        let room = if outcomes[Symptom::Failed] > 0 { 2 * MAX_RULES } else { MAX_RULES };
        if self.rules.len() < room && !self.rules.contains_key(id) {
            self.rules.insert(id.clone(), RuleWatch::new(second));
        }
        let watch = self.rules.get_mut(id)?;
        watch.count(second, origin, outcomes, unknown);
        Some(watch)
    }

    fn add_targets(&mut self, rule: &RuleTraffic, rejected_at: &[(u32, u64)], second: u64) {
        let Some(version) = rule.version else { return };
        for target in rule.targets.iter().filter(|it| it.attempts.succeeded > 0) {
            let key = (rule.rule.clone(), version, target.place);
            if self.targets.len() < MAX_TARGETS || self.targets.contains_key(&key) {
                let rejected = rejected_at.iter().find(|(index, _)| *index == target.place);
                let rejected = rejected.map_or(0, |(_, count)| *count);
                let detector = self.targets.entry(key).or_insert_with(|| Detector::new(Norm::Rare));
                detector.count(second, target.attempts.succeeded, rejected);
            }
        }
    }

    fn add_unanswered(&mut self, region: &str, outcomes: &OutcomeSummary, second: u64) {
        if self.unanswered.back().is_none_or(|(last, _)| *last < second) {
            self.unanswered.retain(|(at, _)| at + RECENT_SECONDS >= second);
            self.unanswered.push_back((second, Unanswered::default()));
        }
        let Some((_, sums)) = self.unanswered.back_mut() else { return };
        add_to(&mut sums.regions, &region.to_owned(), outcomes.total.unanswered());
        for rule in &outcomes.rules {
            add_to(&mut sums.rules, &rule.rule, rule.outcomes.unanswered());
            add_to(&mut sums.rejected, &rule.rule, rule.outcomes[Symptom::Rejected]);
        }
    }

    fn prune(&mut self, second: u64) {
        if second >= self.pruned + RECENT_SECONDS {
            self.pruned = second;
            self.rules.retain(|_, watch| watch.last_second() + BLAME_PERIOD.as_secs() >= second);
            self.targets.retain(|_, target| target.last_second() + RECENT_SECONDS >= second);
            self.target_errors.retain(|_, (_, heard)| *heard + RECENT_SECONDS >= second);
            self.planned_downtimes.prune(second);
            self.replicas.prune(second);
            self.hedges.retain(|(_, at), _| at + RECENT_SECONDS > second);
            self.nodes.retain(|_, watch| watch.heard + RECENT_SECONDS >= second);
        }
    }

    /// The sums over these recent seconds.
    pub(super) fn unanswered(&self, seconds: Range<u64>) -> Unanswered {
        let mut sums = Unanswered::default();
        for (_, more) in self.unanswered.iter().filter(|(at, _)| seconds.contains(at)) {
            more.regions
                .iter()
                .for_each(|(region, count)| add_to(&mut sums.regions, region, *count));
            more.rules.iter().for_each(|(rule, count)| add_to(&mut sums.rules, rule, *count));
            more.rejected.iter().for_each(|(rule, count)| add_to(&mut sums.rejected, rule, *count));
        }
        sums
    }

    /// The rules that had such requests lately; some are repeated.
    pub(super) fn unanswered_rules(&self) -> impl Iterator<Item = &RuleId> {
        self.unanswered.iter().flat_map(|(_, sums)| sums.rules.keys())
    }

    /// The rejections at the targets of a rule, by their indexes.
    pub(crate) fn targets(
        &self,
        id: &RuleId,
        version: Version,
    ) -> impl Iterator<Item = (u32, &Detector)> {
        let all = self.targets.range((id.clone(), version, 0)..=(id.clone(), version, u32::MAX));
        all.map(|((.., index), target)| (*index, target))
    }

    /// What the health checks of targets have got, by their URLs.
    pub(crate) fn failing_checks(&self) -> BTreeMap<&str, &str> {
        let all = self.nodes.values().flat_map(|watch| &watch.failing_checks);
        all.map(|(url, reason)| (url.as_str(), reason.as_str())).collect()
    }

    pub(crate) fn forget_visitors(&mut self, node: &NodeId) {
        if let Some(watch) = self.nodes.get_mut(node) {
            watch.visitors = Detector::new(Norm::Steady);
        }
    }

    pub(super) fn forget_all_visitors(&mut self) {
        for watch in self.nodes.values_mut() {
            watch.visitors = Detector::new(Norm::Steady);
        }
        for watch in self.rules.values_mut() {
            watch.traffic_drop = Detector::new(Norm::Steady);
        }
    }

    /// The URLs of the targets with an error, a fallback in use, or unused replicas.
    pub(super) fn reported_urls(&self) -> BTreeSet<&str> {
        let named = self.target_errors.keys().chain(self.replicas.with_unused());
        named.map(String::as_str).chain(self.fallbacks().into_keys()).collect()
    }

    /// The nodes that reach each target only through its fallback, by its URL.
    pub(crate) fn fallbacks(&self) -> BTreeMap<&str, BTreeSet<&NodeId>> {
        let mut all: BTreeMap<&str, BTreeSet<_>> = BTreeMap::new();
        for (node, watch) in &self.nodes {
            for url in &watch.fallbacks {
                all.entry(url).or_default().insert(node);
            }
        }
        all
    }

    /// What nodes have reported about the target with this URL, since this second.
    pub(crate) fn target_error(&self, url: &str, since: u64) -> Option<TargetError> {
        self.target_errors.get(url).filter(|(_, heard)| *heard >= since).map(|(error, _)| *error)
    }

    /// The late requests of a rule in the minute up to this second, if there were any.
    pub(super) fn hedges(&self, id: &RuleId, second: u64) -> Option<HedgeCounts> {
        let mut sums = HedgeCounts::default();
        let first = (second + 1).saturating_sub(RECENT_SECONDS);
        let recent = self.hedges.range((id.clone(), first)..=(id.clone(), u64::MAX));
        recent.for_each(|(_, counts)| sums.add(*counts));
        (sums != HedgeCounts::default()).then_some(sums)
    }
}

impl NodeWatch {
    fn new() -> NodeWatch {
        NodeWatch {
            visitors: Detector::new(Norm::Steady),
            shed: Detector::new(Norm::Rare),
            refused_connections: Detector::new(Norm::Rare),
            unrouted: Detector::default(),
            are_malformed: false,
            unusable: Detector::default(),
            fault: None,
            hosts: Vec::new(),
            redirects: false,
            heard: 0,
            failing_checks: Vec::new(),
            lists_all_checks: false,
            fallbacks: Vec::new(),
            tunnels: Vec::new(),
        }
    }

    /// Whether its last summary, which covered this time, is recent.
    pub(crate) fn is_reporting(&self, window: Duration, second: u64) -> bool {
        second <= self.heard + 2 * window.as_secs() + 2
    }

    fn count_visitors(&mut self, requests: u64, window: Duration, second: u64) {
        if !self.is_reporting(window, second) {
            // Summaries that were lost are not visitors who stayed away.
            self.visitors = Detector::new(Norm::Steady);
        }
        self.visitors.count(second, requests, 0);
    }

    fn count_connections(&mut self, connections: &Connections, second: u64) {
        let Connections { usable, refused, failed, fault, redirects, .. } = *connections;
        self.refused_connections.count(second, usable + refused, refused);
        self.unusable.count(second, usable + failed, failed);
        (self.fault, self.redirects) = (fault.or(self.fault), redirects);
        let before = std::mem::take(&mut self.hosts);
        for host in &connections.hosts {
            let known = before.iter().find(|(known, _)| known.name == host.name);
            let mut detector = known.map_or(Detector::new(Norm::Rare), |(_, it)| it.clone());
            detector.count(second, host.handshakes, host.failed);
            self.hosts.push((host.clone(), detector));
        }
    }
}

fn add_to<K: Ord + Clone>(sums: &mut BTreeMap<K, u64>, key: &K, count: u64) {
    if count > 0 && sums.len() < MAX_RULES {
        let sum = sums.entry(key.clone()).or_default();
        *sum = sum.saturating_add(count);
    }
}

/// A rule takes about 2 KB. As many rules again are watched once they fail.
const MAX_RULES: usize = 10_000;
const MAX_TARGETS: usize = 20_000;
const RECENT_SECONDS: u64 = 60;
