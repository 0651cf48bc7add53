//! Where the traffic of the fleet goes, and what is wrong with it: by rule, region and target.
//!
//! Summaries identify a target by its index in a rule, so this module joins them with the rules.
//! The module is pure. An overview costs O(rules with traffic times their targets), so many readers
//! share one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tradewind_model::ids::{NodeId, RuleId, Version};
use tradewind_model::moment::Moment;
use tradewind_model::reports::latencies::Latencies;
use tradewind_model::reports::traffic::{Attempts, Requests, TargetCondition};
use tradewind_model::rule::{Rule, Target, TargetAddress};
use tradewind_model::words;

use super::disputes::Disputes;
use super::fleet_traffic::FleetTraffic;
use super::flows::{FlowCounts, Flows};
use super::medians::{is_slow, of_most_rules};
use super::rule_row::RuleSums;
use super::rule_target::{EVIDENCE_TTL, RuleTarget, RuleTargetKey};
use super::suspects::suspects;
use super::window::recent_seconds;
use crate::refusals::stats::RefusalSums;

/// The active versions of the rules that an overview covers.
pub type Rules = BTreeMap<RuleId, (Version, Arc<Rule>)>;

/// The traffic of the last seconds.
#[derive(Clone, Debug, Default)]
pub struct Overview {
    /// The time that all stats cover.
    pub covered: Duration,
    /// All requests.
    pub requests: Requests,
    /// The times to the response head, for all requests.
    pub latencies: Latencies,
    /// The traffic by the region of the node.
    pub regions: BTreeMap<String, (Requests, Latencies)>,
    /// The traffic by rule.
    pub rules: BTreeMap<RuleId, RuleSums>,
    /// The state of each target, combined over all rules that use it.
    pub targets: BTreeMap<TargetAddress, TargetOverview>,
    /// The attempts from each region of nodes to each target.
    pub flows: BTreeMap<(String, TargetAddress), (Attempts, Latencies)>,
    /// The number of attempts of each rule at each target.
    pub shares: BTreeMap<(RuleId, TargetAddress), u64>,
    /// The requests that nodes refused themselves, and the traffic of sites.
    pub refusals: RefusalSums,
}

/// One target, as all nodes see it.
#[derive(Clone, Debug, Default)]
pub struct TargetOverview {
    /// The target's region. Empty if no rule specifies one.
    pub region: String,
    /// The number of rules that use the target.
    pub rules: usize,
    /// The attempts at the target, by result.
    pub attempts: Attempts,
    /// The health of the target.
    pub state: TargetState,
    /// When the current state began, if known.
    pub since: Option<Moment>,
}

/// The health of a target across the fleet, ordered from best to worst.
#[derive(Clone, Debug, Default, PartialEq, PartialOrd)]
pub enum TargetState {
    /// The target is healthy and in use.
    #[default]
    Used,
    /// The target's weight is 0 in all rules.
    Draining,
    /// The target responds much more slowly than usual.
    Slow {
        /// The median of the last requests, in milliseconds.
        last_ms: f64,
        /// The usual median, in milliseconds.
        usual_ms: f64,
    },
    /// Some nodes have stopped using the target, but others still use it.
    Ejected {
        /// The number of nodes that do not use the target.
        nodes: usize,
    },
    /// The target answers none of the nodes that try it.
    Unreachable {
        /// How the target fails.
        how: Failure,
    },
}

words! {
    /// A [`TargetState`] without its details, as API documents name it.
    pub enum TargetStateKind {
        /// See [`TargetState::Used`].
        Used = "ok",
        /// See [`TargetState::Draining`].
        Draining = "draining",
        /// See [`TargetState::Slow`].
        Slow = "slow",
        /// See [`TargetState::Ejected`].
        Ejected = "ejected",
        /// See [`TargetState::Unreachable`].
        Unreachable = "unreachable",
    }

    /// How a target fails, ordered from the least to the most specific cause.
    pub enum Failure {
        /// Nodes do not use the target, either because it hangs or because of failures that this
        /// process has no report of.
        Unknown = "is out of rotation after failures or unanswered requests",
        /// The target's health check fails.
        Check = "fails its health check",
        /// The target answers with errors.
        Errors = "responds with errors",
        /// The target does not answer in time.
        Late = "does not respond in time",
        /// Nodes cannot connect to the target.
        Refusal = "refuses connections",
    }
}

impl TargetState {
    /// The state without its details.
    pub fn kind(&self) -> TargetStateKind {
        match self {
            TargetState::Used => TargetStateKind::Used,
            TargetState::Draining => TargetStateKind::Draining,
            TargetState::Slow { .. } => TargetStateKind::Slow,
            TargetState::Ejected { .. } => TargetStateKind::Ejected,
            TargetState::Unreachable { .. } => TargetStateKind::Unreachable,
        }
    }

    /// Describes the state for operators. Empty if nothing is wrong.
    pub fn detail(&self) -> String {
        match self {
            TargetState::Used => String::new(),
            TargetState::Draining => "draining: weight is 0".to_owned(),
            TargetState::Slow { last_ms, usual_ms } => {
                format!("slow: {last_ms:.0} ms, usually {usual_ms:.0} ms")
            }
            TargetState::Ejected { nodes: 1 } => "not used by 1 node".to_owned(),
            TargetState::Ejected { nodes } => format!("not used by {nodes} nodes"),
            TargetState::Unreachable { how } => how.as_str().to_owned(),
        }
    }
}

impl Failure {
    fn of(attempts: Attempts, state: TargetCondition) -> Failure {
        let Attempts { failed, unconnected, timed_out, .. } = attempts;
        match failed.max(unconnected).max(timed_out) {
            0 if state == TargetCondition::Down => Failure::Check,
            0 => Failure::Unknown,
            most if most == unconnected => Failure::Refusal,
            most if most == timed_out => Failure::Late,
            _ => Failure::Errors,
        }
    }
}

impl Overview {
    /// Builds the overview of `rules`, together with the totals of the fleet.
    pub fn of_rules(traffic: &FleetTraffic, rules: &Rules, now: Moment) -> Overview {
        let sums = traffic.rules.iter().filter_map(|(id, row)| Some((id.clone(), row.sums(now)?)));
        Overview {
            rules: sums.collect(),
            refusals: traffic.recent_refusals(now),
            ..Overview::of_targets(traffic, rules, now)
        }
    }

    /// Builds a cheaper overview, with only the rules that are needed to find problems.
    pub fn for_problems(traffic: &FleetTraffic, rules: &Rules, now: Moment) -> Overview {
        let rules = suspects(traffic, rules, now);
        let sums =
            rules.keys().filter_map(|id| Some((id.clone(), traffic.rules.get(id)?.sums(now)?)));
        Overview { rules: sums.collect(), ..Overview::of_targets(traffic, &rules, now) }
    }

    /// Builds an overview with only the totals and the targets of `rules`.
    fn of_targets(traffic: &FleetTraffic, rules: &Rules, now: Moment) -> Overview {
        let mut overview = Overview {
            covered: traffic.covered(now),
            regions: traffic.recent_regions(now),
            ..Overview::default()
        };
        for (requests, latencies) in overview.regions.values() {
            overview.requests.add(*requests);
            overview.latencies += latencies;
        }

        for (id, (version, rule)) in rules {
            overview.add_targets(rule.targets());
            let flows = traffic.rules.get(id).into_iter().flat_map(|row| row.flows(now));
            for (key, flow) in flows.filter(|(key, _)| key.version == Some(*version)) {
                let Some(Target { address, .. }) = rule.target_at(key.number) else { continue };
                *overview.shares.entry((id.clone(), address.clone())).or_default() +=
                    flow.attempts.total();
                overview.add_flow(traffic.regions.name(key.region), address, flow);
            }
        }

        overview.add_other_attempts(traffic, now);
        overview.find_slow(traffic, rules);
        overview.find_ejected(traffic, rules, now);
        overview.find_unreachable(traffic, rules, now);
        overview.find_hanging_behind_cache(traffic, rules, now);
        overview
    }

    /// Adds the targets of a rule that was not included when the overview was built.
    pub fn add_idle_rule(&mut self, id: &RuleId, targets: &[Target]) {
        self.add_targets(targets);
        self.shares.extend(targets.iter().map(|it| ((id.clone(), it.address.clone()), 0)));
    }

    /// Adds the attempts that nodes have reported without their rules.
    fn add_other_attempts(&mut self, traffic: &FleetTraffic, now: Moment) {
        if traffic.targets.is_empty() {
            return;
        }

        let rows = self.targets.keys().filter_map(|address| {
            traffic.targets.get(&*address.to_string()).map(|row| (address.clone(), row))
        });
        for (address, row) in Vec::from_iter(rows) {
            for (region, flow) in
                row.other_attempts.within(recent_seconds(now)).flat_map(Flows::iter)
            {
                self.add_flow(traffic.regions.name(*region), &address, flow);
            }
        }
    }

    fn add_flow(&mut self, region: &str, address: &TargetAddress, flow: &FlowCounts) {
        if let Some(target) = self.targets.get_mut(address) {
            target.attempts.add(flow.attempts);
        }
        flow.add_to(self.flows.entry((region.to_owned(), address.clone())).or_default());
    }

    fn add_targets(&mut self, targets: &[Target]) {
        for target in targets {
            let first = TargetOverview { state: TargetState::Draining, ..Default::default() };
            let held = self.targets.entry(target.address.clone()).or_insert(first);
            held.rules += 1;
            if target.weight > 0 && held.state == TargetState::Draining {
                held.state = TargetState::Used;
            }
            if held.region.is_empty() {
                held.region.clone_from(&target.region);
            }
        }
    }

    fn find_slow(&mut self, traffic: &FleetTraffic, rules: &Rules) {
        let mut by_address: BTreeMap<&TargetAddress, Vec<&RuleTarget>> = BTreeMap::new();
        for target in
            rules.keys().filter_map(|id| traffic.rules.get(id)).flat_map(|row| &row.targets)
        {
            if let Some(address) = resolve_target(rules, &target.key) {
                by_address.entry(address).or_default().push(target);
            }
        }

        for (address, uses) in by_address {
            let mut medians: BTreeMap<_, Vec<_>> = BTreeMap::new();
            for (region, median) in uses.iter().flat_map(|it| it.medians.iter()) {
                medians.entry(region).or_default().push(median);
            }

            // Judge the target from the region with the lowest usual latency, where the network
            // adds least.
            let closest = medians
                .into_values()
                .filter_map(of_most_rules)
                .min_by(|one, other| one.1.total_cmp(&other.1));
            if let Some((last_ms, usual_ms)) = closest
                && is_slow(last_ms, usual_ms)
            {
                self.worsen(address, TargetState::Slow { last_ms, usual_ms }, None);
            }
        }
    }

    fn find_ejected(&mut self, traffic: &FleetTraffic, rules: &Rules, now: Moment) {
        for (address, (nodes, since)) in avoiding_nodes(traffic, rules, now) {
            self.worsen(address, TargetState::Ejected { nodes: nodes.len() }, Some(since));
        }
    }

    fn find_unreachable(&mut self, traffic: &FleetTraffic, rules: &Rules, now: Moment) {
        let disputes = Disputes::new(traffic, now);
        for evidence in traffic.rule_targets() {
            // Consider the targets that answer no node and have failed recently.
            let Some(refused) = evidence.refused(now) else { continue };
            if now.since(evidence.harm().last) > EVIDENCE_TTL {
                continue;
            }

            let target_key = &evidence.key;
            let Some(address) = resolve_target(rules, target_key) else { continue };
            let how = Failure::of(refused.attempts, refused.state);
            let is_sure = refused.state > TargetCondition::Failing
                || refused.attempts.unsuccessful() >= FAILED_ATTEMPTS;

            // Check whether the fault may lie with the reporting nodes instead.
            let rule = &rules[&target_key.rule].1;
            let is_disputed = |target| match how {
                Failure::Errors if traffic.target_error(address).is_none() => false,
                _ if refused.state == TargetCondition::Down
                    && disputes.passes_elsewhere(rule, target) =>
                {
                    true
                }
                Failure::Check => false,
                _ => disputes.distrusts_reporters(target_key, target, refused.since),
            };

            // Mark the target as unreachable if nothing contradicts that.
            if is_sure
                && !self.is_answering(address)
                && !rule.target_at(target_key.number).is_some_and(is_disputed)
            {
                self.worsen(address, TargetState::Unreachable { how }, Some(refused.since));
            }
        }
    }

    fn find_hanging_behind_cache(&mut self, traffic: &FleetTraffic, rules: &Rules, now: Moment) {
        for (id, (_, rule)) in rules {
            let Some(harm) = traffic.hang_behind_cache(id, now) else { continue };
            for Target { address, weight, .. } in rule.targets() {
                if *weight > 0 && !self.is_answering(address) {
                    let state = TargetState::Unreachable { how: Failure::Late };
                    self.worsen(address, state, Some(harm.last - harm.duration));
                }
            }
        }
    }

    /// Whether another rule still gets answers from a target.
    fn is_answering(&self, address: &TargetAddress) -> bool {
        self.targets.get(address).is_some_and(|target| {
            // Require several rules. With only one, these successes of the last ten seconds are
            // that rule's own, and its latest report takes precedence.
            target.rules > 1 && target.attempts.succeeded > target.attempts.unsuccessful()
        })
    }

    fn worsen(&mut self, address: &TargetAddress, state: TargetState, since: Option<Moment>) {
        if let Some(target) = self.targets.get_mut(address).filter(|target| target.state < state) {
            target.state = state;
            target.since = since;
        }
    }
}

/// For each target, the nodes that do not use it, and since when.
pub(crate) fn avoiding_nodes<'r, 't>(
    traffic: &'t FleetTraffic,
    rules: &'r Rules,
    now: Moment,
) -> BTreeMap<&'r TargetAddress, (BTreeSet<&'t NodeId>, Moment)> {
    let mut by: BTreeMap<&TargetAddress, (BTreeSet<&NodeId>, Moment)> = BTreeMap::new();
    for (node, heard) in traffic.nodes(now) {
        for (target_key, (_, since)) in &heard.unused_targets {
            let Some(address) = resolve_target(rules, target_key) else { continue };
            let (nodes, first) = by.entry(address).or_insert((BTreeSet::new(), *since));
            nodes.insert(node);
            *first = (*first).min(*since);
        }
    }
    by
}

/// For each target, the rules that get no responses from it, or for which a node does not use it.
pub fn failing_rules_by_target<'a>(
    traffic: &FleetTraffic,
    rules: &'a Rules,
    now: Moment,
) -> BTreeMap<&'a TargetAddress, BTreeSet<RuleId>> {
    let unused = traffic.nodes(now).flat_map(|(_, node)| node.unused_targets.keys());
    let mut all: BTreeMap<_, BTreeSet<RuleId>> = BTreeMap::new();
    for target_key in unused.chain(traffic.refused(now).map(|(target_key, _)| target_key)) {
        if let Some(address) = resolve_target(rules, target_key) {
            all.entry(address).or_default().insert(target_key.rule.clone());
        }
    }
    all
}

/// Returns the targets that have recovered for some rule, each with the times of its last failure
/// and its last answer.
pub(crate) fn recoveries<'a>(
    traffic: &FleetTraffic,
    rules: &'a Rules,
) -> BTreeMap<&'a TargetAddress, (Moment, Moment)> {
    let mut all = BTreeMap::new();
    for target in traffic.rule_targets().filter(|it| it.last_answer > it.last_failure) {
        if let Some((failure, answer)) = target.last_failure.zip(target.last_answer)
            && let Some(address) = resolve_target(rules, &target.key)
        {
            let latest = all.entry(address).or_insert((failure, answer));
            *latest = (failure.max(latest.0), answer.max(latest.1));
        }
    }
    all
}

/// Resolves a target index from a node's summary to the target's address.
fn resolve_target<'a>(rules: &'a Rules, target_key: &RuleTargetKey) -> Option<&'a TargetAddress> {
    let (version, rule) = rules.get(&target_key.rule)?;
    // The same index may refer to a different target in another version.
    if target_key.version != Some(*version) {
        return None;
    }
    rule.target_at(target_key.number).map(|target| &target.address)
}

/// The number of failed attempts after which a target is unreachable even without an ejection.
const FAILED_ATTEMPTS: u64 = 2;

#[cfg(test)]
#[path = "../tests/overview.rs"]
mod tests;
