//! The traffic of the fleet: adds up the summaries of nodes.
//!
//! Keeps sums per second for a short window, one line per ten seconds for the last hour, and the
//! last state of each node. Memory depends on the rules, targets and regions with traffic, not on
//! the number of nodes times rules. Invariant: at most `FLOWS` entries per second are kept.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::time::Duration;

use tradewind_model::ids::{NodeId, RuleId, Version};
use tradewind_model::login::AuthProblem;
use tradewind_model::moment::Moment;
use tradewind_model::readiness::NotReady;
use tradewind_model::reports::cache_traffic::{CacheRequests, CacheSize};
use tradewind_model::reports::expiry::{Expiry, FileCertificates};
use tradewind_model::reports::hedges::HedgeCounts;
use tradewind_model::reports::latencies::Latencies;
use tradewind_model::reports::outcome_counts::{OutcomeSummary, Outcomes};
use tradewind_model::reports::places::Place;
use tradewind_model::reports::relay_problem::RelayProblem;
use tradewind_model::reports::traffic::{
    Attempts, Figures, RefusedClient, Requests, RuleTraffic, TargetCondition, TargetTraffic,
    TrafficSummary,
};
use tradewind_model::reports::tunnels::Tunnels;

use super::cache_figures::{CacheFigures, CacheSums};
use super::cookie_figures::CookieFigures;
use super::evidence::TargetEvidence;
use super::origins::Origins;
use super::outcomes::{FleetOutcomes, Unanswered};
use super::replicas::ReplicaRows;
pub use super::timelines::STEP;
use super::timelines::Timelines;
use crate::detector::second as seconds;
use crate::refusals::changes::BLAME_PERIOD;
use crate::refusals::figures::{RefusalFigures, RefusalStep, RefusalSums};
use crate::refusals::history::RefusalHistory;
use crate::rollout::figures::RolloutTraffic;
use crate::times::TIMES;

/// The traffic of all nodes that send summaries.
#[derive(Clone, Debug, Default)]
pub struct FleetTraffic {
    nodes: BTreeMap<NodeId, NodeTraffic>,
    pub(crate) seconds: VecDeque<(u64, Sums)>,
    hour: VecDeque<(u64, Step)>,
    step_details: BTreeMap<u64, StepDetails>,
    timelines: Timelines,
    origins: Origins,
    pub(crate) outcomes: FleetOutcomes,
    pub(super) evidence: TargetEvidence,
    medians: BTreeMap<(String, TargetPlace), Median>,
    refusals: RefusalFigures,
    pub(super) refusal_history: RefusalHistory,
    cache: CacheFigures,
    pub(crate) cookies: CookieFigures,
    /// Of rules that are being rolled out.
    pub rollouts: RolloutTraffic,
}

/// The median latency of a target from one region, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Median {
    /// Of the last requests.
    pub last_ms: f64,
    /// What it was over a longer time.
    pub usual_ms: f64,
    at: Moment,
    /// When it was last not slow.
    timely: Moment,
}

/// A target that answers no request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Refused {
    /// Since when.
    pub since: Moment,
    /// All attempts since then; none where only a health check failed.
    pub attempts: Attempts,
    /// What nodes do with it.
    pub state: TargetCondition,
}

/// The last summary of one node.
#[derive(Clone, Debug)]
pub struct NodeTraffic {
    /// Its region; empty when it has none.
    pub region: String,
    /// When it came.
    pub heard: Moment,
    /// The time that it covers.
    pub window: Duration,
    /// All of its requests in that time.
    pub requests: Requests,
    /// Until the heads of their responses, in milliseconds.
    pub p99_ms: Option<f64>,
    /// The targets that it does not use, and since when.
    pub troubled: BTreeMap<TargetPlace, (TargetCondition, Moment)>,
    /// The shortest round trip to each other region.
    pub distances: Vec<(String, Duration)>,
    /// Its certificates that have expired or should have been renewed.
    pub expiring: Vec<Expiry>,
    /// Clients beyond a rate limit.
    pub refused: Vec<RefusedClient>,
    /// Password files, keys and auth services that it cannot use.
    pub auth_problems: Vec<AuthProblem>,
    /// Its problems with the relays of other regions.
    pub relay_problems: Vec<RelayProblem>,
    /// A `ready` rule that answers 503 there, if there is one.
    pub not_ready: Option<NotReady>,
    /// The names in its certificate files, if it reports them.
    pub file_certificates: Option<FileCertificates>,
    /// What its response cache holds.
    pub cache_size: CacheSize,
}

/// One target of one version of a rule.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TargetPlace {
    /// Which rule.
    pub rule: RuleId,
    /// Which version; none for an overlay without a rule.
    pub version: Option<Version>,
    /// The place among its targets.
    pub place: u32,
}

/// What happened in a time, at all nodes.
#[derive(Clone, Debug, Default)]
pub struct Sums {
    /// All requests.
    pub requests: Requests,
    /// Until the heads of their responses.
    pub latencies: Latencies,
    /// By region of the nodes.
    pub regions: BTreeMap<String, (Requests, Latencies)>,
    /// By rule.
    pub rules: BTreeMap<RuleId, RuleSums>,
    /// By region of the nodes, and target.
    pub flows: BTreeMap<(String, TargetPlace), (Attempts, Latencies)>,
}

/// The requests of one rule at all nodes.
#[derive(Clone, Debug, Default)]
pub struct RuleSums {
    /// All of them.
    pub requests: Requests,
    /// The status of the last failure; 0 where there was none.
    pub failed_with: u16,
    /// Until the heads of the responses.
    pub latencies: Latencies,
}

/// All requests in ten seconds.
pub type Step = Figures;

/// What else is kept of those ten seconds.
#[derive(Clone, Debug, Default)]
pub struct StepDetails {
    /// The requests of all rules with a cache.
    pub cache: CacheRequests,
    /// The nodes that sent summaries; counted when the next step begins.
    pub nodes: Option<usize>,
}

impl FleetTraffic {
    /// Adds a summary that a node has sent, with its outcomes if the node reports them.
    #[cfg_attr(not(doc), doc(hidden))]
    pub fn add_summary(
        &mut self,
        node: &NodeId,
        region: &str,
        summary: &TrafficSummary,
        outcomes: Option<&OutcomeSummary>,
        now: Moment,
    ) {
        self.forget_old(now);
        self.rollouts.add_summary(node, summary, outcomes, now);
        let second = seconds(now);
        if self.seconds.back().is_none_or(|(last, _)| *last < second) {
            self.seconds.push_back((second, Sums::default()));
        }
        if let Some((_, sums)) = self.seconds.back_mut() {
            sums.add_summary(region, summary);
        }
        let number = second / STEP.as_secs();
        if self.hour.back().is_none_or(|(last, _)| *last < number) {
            let nodes = self.nodes(now).count();
            if let Some((last, _)) = self.hour.back() {
                self.step_details.entry(*last).or_default().nodes = Some(nodes);
            }
            self.step_details.retain(|at, _| at + STEPS >= number);
            self.hour.push_back((number, Step::default()));
            self.learn_medians(now);
        }
        if let Some((_, step)) = self.hour.back_mut() {
            step.requests.add(summary.total);
            step.latencies += &summary.latencies;
        }
        self.timelines.add(node, summary, outcomes, u32::try_from(number).unwrap_or(u32::MAX));
        self.refusals.add(region, summary, second, number);
        self.refusal_history.add(summary, outcomes, second);
        if let Some(cache) = &summary.cache {
            self.cache.add(cache, second);
            self.step_details.entry(number).or_default().cache.add(&cache.total);
            if let Some(outcomes) = outcomes {
                self.cookies.add(&outcomes.cookies, cache, now);
            }
        }
        self.outcomes.add((node, region), summary, outcomes, second);
        self.origins.add(node, outcomes.map_or(&[], |it| &it.rules), second);
        self.evidence.add(node, summary, now);
        let before = self.nodes.get(node);
        let mut troubled = BTreeMap::new();
        for rule in &summary.rules {
            let targets = rule.targets.iter();
            for target in targets.filter(|target| target.state > TargetCondition::Failing) {
                let target_key = TargetPlace::of(rule, target);
                let since = before.and_then(|node| node.troubled.get(&target_key));
                troubled.insert(target_key, (target.state, since.map_or(now, |(_, since)| *since)));
            }
        }
        let traffic = NodeTraffic {
            region: region.to_owned(),
            heard: now,
            window: summary.window,
            requests: summary.total,
            p99_ms: summary.latencies.quantile(0.99),
            troubled,
            distances: summary.distances.clone(),
            expiring: summary.expiring.clone(),
            refused: summary.refused.clone(),
            auth_problems: summary.auth_problems.clone(),
            relay_problems: summary.relay_problems.clone(),
            not_ready: summary.not_ready.clone(),
            file_certificates: summary.file_certificates.clone(),
            cache_size: summary.cache.as_ref().map(|cache| cache.size).unwrap_or_default(),
        };
        self.nodes.insert(node.clone(), traffic);
    }

    /// Follows the median latency of each target and rule, from each region.
    fn learn_medians(&mut self, now: Moment) {
        let (sums, _) = self.recent(now);
        let mut of_rules: BTreeMap<(&RuleId, &str), Latencies> = BTreeMap::new();
        for (flow @ (region, target_key), (_, latencies)) in &sums.flows {
            let Some(last_ms) = latencies.quantile(0.5) else { continue };
            self.medians.insert(flow.clone(), Median::after(self.medians.get(flow), last_ms, now));
            *of_rules.entry((&target_key.rule, region)).or_default() += latencies;
        }
        for ((rule, region), latencies) in of_rules {
            if let Some((watch, last_ms)) =
                self.outcomes.rules.get_mut(rule).zip(latencies.quantile(0.5))
            {
                watch.follow(region, last_ms, now);
            }
        }
        self.medians.retain(|_, median| now.since(median.at) < TIMES.traffic_retention);
        self.evidence.forget_old(now);
    }

    /// The median latency of each target from each region, where it had requests lately.
    pub fn medians(&self) -> impl Iterator<Item = (&(String, TargetPlace), &Median)> {
        self.medians.iter()
    }

    /// The targets that answered no node lately, although some tried or check them.
    pub fn refused(&self, now: Moment) -> impl Iterator<Item = (&TargetPlace, Refused)> {
        self.evidence.refused(now)
    }

    /// The replicas of the target with this URL, if it has several.
    #[cfg_attr(not(doc), doc(hidden))]
    pub fn replicas(&self, url: &str, now: Moment) -> ReplicaRows<'_> {
        self.outcomes.replicas.of(url, seconds(now))
    }

    /// Drops what is older than the window, the hour, or a node's patience.
    fn forget_old(&mut self, now: Moment) {
        let second = seconds(now);
        while self.seconds.front().is_some_and(|(at, _)| at + WINDOW.as_secs() < second) {
            self.seconds.pop_front();
        }
        let first = (second / STEP.as_secs()).saturating_sub(STEPS);
        while self.hour.front().is_some_and(|(at, _)| *at < first) {
            self.hour.pop_front();
        }
        self.refusals.forget_before(second.saturating_sub(WINDOW.as_secs()), first);
        self.origins.forget_before(second.saturating_sub(WINDOW.as_secs()));
        self.cache.forget_before(second.saturating_sub(WINDOW.as_secs()));
        if self.nodes.len() >= tradewind_model::limits::FOLLOWERS {
            self.nodes.retain(|_, node| now.since(node.heard) < WINDOW);
        }
    }

    /// Drops the last summary of a node that has left the fleet. Its requests stay in the sums.
    pub fn forget(&mut self, node: &NodeId) {
        self.nodes.remove(node);
        self.rollouts.forget(node);
        self.timelines.forget(node);
        self.outcomes.nodes.remove(node);
    }

    /// Learns anew how many requests are usual. Summaries were dropped, which must not look like lost visitors.
    #[cfg_attr(not(doc), doc(hidden))]
    pub fn forget_usual_visitors(&mut self) {
        self.outcomes.forget_all_visitors();
    }

    /// Keeps the last summary of a node in `copy` while it reports a problem with relays.
    #[cfg_attr(not(doc), doc(hidden))]
    pub fn copy_relay_report(&self, node: &NodeId, copy: &mut FleetTraffic) {
        if let Some(last) = self.nodes.get(node).filter(|it| !it.relay_problems.is_empty()) {
            copy.nodes.insert(node.clone(), last.clone());
        } else {
            copy.nodes.remove(node);
        }
    }

    /// The last summaries of the nodes that still send them.
    pub fn nodes(&self, now: Moment) -> impl Iterator<Item = (&NodeId, &NodeTraffic)> {
        self.nodes
            .iter()
            .filter(move |(_, node)| now.since(node.heard) < WINDOW.max(node.window * 3))
    }

    /// The connections that nodes pass through, each with the time that its bytes cover.
    #[cfg_attr(not(doc), doc(hidden))]
    pub fn tunnels(&self, now: Moment) -> impl Iterator<Item = (&Tunnels, Duration)> {
        self.nodes(now).flat_map(|(id, node)| {
            let tunnels = self.outcomes.nodes.get(id).into_iter().flat_map(|watch| &watch.tunnels);
            tunnels.map(|tunnels| (tunnels, node.window))
        })
    }

    /// The sums over the last whole seconds, at most `WINDOW`, and the time that they cover.
    pub fn recent(&self, now: Moment) -> (Sums, Duration) {
        self.recent_of(|_| true, now)
    }

    /// The same with the details of only some rules.
    pub(super) fn recent_of(
        &self,
        is_wanted: impl Fn(&RuleId) -> bool,
        now: Moment,
    ) -> (Sums, Duration) {
        let second = seconds(now);
        let from = second.saturating_sub(WINDOW.as_secs());
        let mut sums = Sums::default();
        // The current second is not over.
        let covered = self.seconds.iter().filter(|(at, _)| (from..second).contains(at));
        let first = covered.clone().next().map_or(second, |(at, _)| *at);
        covered.for_each(|(_, of)| sums.add(of, &is_wanted));
        (sums, Duration::from_secs((second - first).max(1)))
    }

    /// The rules that were heard of lately.
    pub fn rules(&self, now: Moment) -> BTreeSet<&RuleId> {
        let troubled = self.refused(now).map(|(target_key, _)| &target_key.rule);
        let busy = self.seconds.iter().flat_map(|(_, sums)| sums.rules.keys());
        busy.chain(troubled)
            .chain(self.rules_with_incidents(now))
            .chain(self.unserved_rules(now))
            .chain(self.outcomes.unanswered_rules())
            .chain(self.refusals.sites())
            .chain(self.tunnels(now).map(|(tunnels, _)| &tunnels.rule))
            .collect()
    }

    /// The rules of which too many requests go wrong.
    #[cfg_attr(not(doc), doc(hidden))]
    pub fn rules_with_incidents(&self, now: Moment) -> impl Iterator<Item = &RuleId> {
        let all = self.outcomes.rules.iter();
        all.filter(move |(_, watch)| watch.incidents(seconds(now)).next().is_some())
            .map(|(id, _)| id)
    }

    /// The rules that have lost their good requests, or get mostly others. One may have taken them from another.
    #[cfg_attr(not(doc), doc(hidden))]
    pub fn unserved_rules(&self, now: Moment) -> impl Iterator<Item = &RuleId> {
        let (all, second) = (self.outcomes.rules.iter(), seconds(now));
        all.filter(move |(_, it)| {
            it.traffic_drop.incident(second).is_some() || it.prevailing(second).is_some()
        })
        .map(|(id, _)| id)
    }

    /// The late requests of a rule in the last minute, if there were any.
    #[cfg_attr(not(doc), doc(hidden))]
    pub fn recent_hedges(&self, rule: &RuleId, now: Moment) -> Option<HedgeCounts> {
        self.outcomes.hedges(rule, seconds(now))
    }

    /// The outcomes of a rule at each node, in the time that `recent` covers.
    #[cfg_attr(not(doc), doc(hidden))]
    pub fn recent_origins(&self, rule: &RuleId, now: Moment) -> BTreeMap<&NodeId, Outcomes> {
        let second = seconds(now);
        self.origins.of(rule, second.saturating_sub(WINDOW.as_secs())..second)
    }

    /// What nodes have found that the bad requests of a rule have in common.
    #[cfg_attr(not(doc), doc(hidden))]
    pub fn places(&self, rule: &RuleId, now: Moment) -> impl Iterator<Item = &Place> {
        self.outcomes
            .rules
            .get(rule)
            .into_iter()
            .flat_map(move |it| it.locator.places(seconds(now)))
    }

    /// The requests without a response in the time that `recent` covers.
    #[cfg_attr(not(doc), doc(hidden))]
    pub fn recent_unanswered(&self, now: Moment) -> Unanswered {
        let second = seconds(now);
        self.outcomes.unanswered(second.saturating_sub(WINDOW.as_secs())..second)
    }

    /// The last hour in steps of `STEP`, the oldest first; none where nothing was heard. The last
    /// step is the last one that is over.
    pub fn hour(&self, now: Moment) -> Vec<Option<&Step>> {
        let end = seconds(now) / STEP.as_secs();
        let Some((first, _)) = self.hour.front() else { return Vec::new() };
        let held: BTreeMap<u64, &Step> = self.hour.iter().map(|(at, step)| (*at, step)).collect();
        let first = (*first).max(end.saturating_sub(STEPS));
        (first..end).map(|at| held.get(&at).copied()).collect()
    }

    /// The refusals in the time that `recent` covers.
    pub fn recent_refusals(&self, now: Moment) -> RefusalSums {
        let second = seconds(now);
        self.refusals.sums(second.saturating_sub(WINDOW.as_secs())..second)
    }

    /// What the caches did in the time that `recent` covers.
    pub fn recent_cache(&self, now: Moment) -> CacheSums {
        let second = seconds(now);
        self.cache.sums(second.saturating_sub(WINDOW.as_secs())..second)
    }

    /// The refusals and status classes in each step of `hour`.
    pub fn refusal_hour(&self, now: Moment) -> Vec<Option<&RefusalStep>> {
        self.step_numbers(now).map(|number| self.refusals.step(number)).collect()
    }

    /// The cache and the number of nodes in each step of `hour`.
    #[cfg_attr(not(doc), doc(hidden))]
    pub fn detailed_hour(&self, now: Moment) -> Vec<Option<&StepDetails>> {
        self.step_numbers(now).map(|number| self.step_details.get(&number)).collect()
    }

    /// The requests of each rule and node in the last day.
    #[cfg_attr(not(doc), doc(hidden))]
    pub fn timelines(&self) -> &Timelines {
        &self.timelines
    }

    fn step_numbers(&self, now: Moment) -> Range<u64> {
        let end = seconds(now) / STEP.as_secs();
        end - self.hour(now).len() as u64..end
    }

    /// What each rule has served and refused in the last hour.
    pub fn refusal_history(&self) -> &RefusalHistory {
        &self.refusal_history
    }
}

impl Median {
    /// What is usual falls quickly and rises slowly. A slow time does not become usual before `BLAME_PERIOD`
    /// has passed.
    pub(super) fn after(known: Option<&Median>, last_ms: f64, now: Moment) -> Median {
        let first = Median { last_ms, usual_ms: last_ms, at: now, timely: now };
        let Some(&Median { usual_ms, timely, .. }) = known else { return first };
        if !is_slow(last_ms, usual_ms) {
            let gain = if last_ms < usual_ms { FALLS } else { RISES };
            Median { usual_ms: usual_ms + (last_ms - usual_ms) * gain, ..first }
        } else if now.since(timely) < BLAME_PERIOD {
            Median { usual_ms, timely, ..first }
        } else {
            first
        }
    }

    /// The latency from which visitors notice that a response is slow.
    pub(crate) fn noticed_from_ms(&self) -> f64 {
        self.usual_ms * SLOW + NOTICED_MS
    }
}

/// Whether a latency is much higher than the usual one.
pub(super) fn is_slow(last_ms: f64, usual_ms: f64) -> bool {
    last_ms > usual_ms * SLOW + SLOW_MS
}

impl TargetPlace {
    pub(super) fn of(rule: &RuleTraffic, target: &TargetTraffic) -> TargetPlace {
        TargetPlace { rule: rule.rule.clone(), version: rule.version, place: target.place }
    }
}

impl Sums {
    fn add_summary(&mut self, region: &str, summary: &TrafficSummary) {
        self.requests.add(summary.total);
        self.latencies += &summary.latencies;
        let (requests, latencies) = self.regions.entry(region.to_owned()).or_default();
        requests.add(summary.total);
        *latencies += &summary.latencies;
        for rule in &summary.rules {
            if self.flows.len() >= FLOWS || self.rules.len() >= FLOWS {
                return;
            }
            let sums = self.rules.entry(rule.rule.clone()).or_default();
            sums.requests.add(rule.requests);
            if rule.failed_with > 0 {
                sums.failed_with = rule.failed_with;
            }
            for target in &rule.targets {
                sums.latencies += &target.latencies;
                if target.attempts.total() > 0 {
                    let target_key = (region.to_owned(), TargetPlace::of(rule, target));
                    let flow = self.flows.entry(target_key).or_default();
                    flow.0.add(target.attempts);
                    flow.1 += &target.latencies;
                }
            }
        }
    }

    fn add(&mut self, more: &Sums, is_wanted: impl Fn(&RuleId) -> bool) {
        self.requests.add(more.requests);
        self.latencies += &more.latencies;
        for (region, (requests, latencies)) in &more.regions {
            let sums = self.regions.entry(region.clone()).or_default();
            sums.0.add(*requests);
            sums.1 += latencies;
        }
        for (rule, more) in more.rules.iter().filter(|(rule, _)| is_wanted(rule)) {
            let sums = self.rules.entry(rule.clone()).or_default();
            sums.requests.add(more.requests);
            sums.latencies += &more.latencies;
            if more.failed_with > 0 {
                sums.failed_with = more.failed_with;
            }
        }
        for (flow, (attempts, latencies)) in
            more.flows.iter().filter(|((_, key), _)| is_wanted(&key.rule))
        {
            let sums = self.flows.entry(flow.clone()).or_default();
            sums.0.add(*attempts);
            sums.1 += latencies;
        }
    }
}

/// The time that rates and latencies cover.
pub const WINDOW: Duration = Duration::from_secs(10);
/// Parts of the difference that the usual latency moves by in ten seconds.
const FALLS: f64 = 0.3;
const RISES: f64 = 0.01;
/// A target is slow at so many times its usual latency, and so many milliseconds more. A rule may fail over
/// to another continent, so it gets more of them.
const SLOW: f64 = 2.5;
const SLOW_MS: f64 = 20.0;
const NOTICED_MS: f64 = 300.0;
/// Points of the last hour.
const STEPS: u64 = 360;
/// Entries kept per second: of 20 regions, 500 rules with two targets each.
pub(super) const FLOWS: usize = 20_000;

#[cfg(test)]
#[path = "../tests/fleet_traffic.rs"]
mod tests;
