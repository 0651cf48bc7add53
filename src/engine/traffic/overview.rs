//! Where the traffic of the fleet goes, and what is wrong with it: by rule, region and target.
//!
//! Joins the summaries of nodes, which name targets by their place in a rule, with the rules. Pure.
//! Cost: O(rules with traffic times their targets), so it is made once for many readers.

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
use super::flows::{Flow, Flows};
use super::medians::{is_slow, of_most_rules};
use super::rule_row::RuleSums;
use super::rule_target::{RuleTarget, TargetPlace};
use super::suspects::suspects;
use super::window::recent_seconds;
use crate::refusals::figures::RefusalSums;

/// The rules that an overview is about, as they are in force.
pub type Rules = BTreeMap<RuleId, (Version, Arc<Rule>)>;

/// The traffic of the last seconds.
#[derive(Clone, Debug, Default)]
pub struct Overview {
    /// The time that all figures cover.
    pub covered: Duration,
    /// All requests.
    pub requests: Requests,
    /// Until the heads of their responses.
    pub latencies: Latencies,
    /// By region of the nodes.
    pub regions: BTreeMap<String, (Requests, Latencies)>,
    /// By rule.
    pub rules: BTreeMap<RuleId, RuleSums>,
    /// Each target once, however many rules use it.
    pub targets: BTreeMap<TargetAddress, TargetOverview>,
    /// By region of the nodes and target.
    pub flows: BTreeMap<(String, TargetAddress), (Attempts, Latencies)>,
    /// By rule and target.
    pub shares: BTreeMap<(RuleId, TargetAddress), u64>,
    /// What nodes refused themselves, and the traffic of sites.
    pub refusals: RefusalSums,
}

/// One target, as all nodes see it.
#[derive(Clone, Debug, Default)]
pub struct TargetOverview {
    /// Where it stands; empty when no rule says it.
    pub region: String,
    /// How many rules use it.
    pub rules: usize,
    /// How many attempts ended how.
    pub attempts: Attempts,
    /// What is wrong with it.
    pub state: TargetState,
    /// Since when, where that is known.
    pub since: Option<Moment>,
}

/// What is wrong with a target, the worst last.
#[derive(Clone, Debug, Default, PartialEq, PartialOrd)]
pub enum TargetState {
    /// Nothing.
    #[default]
    Used,
    /// Its weight is 0 in all rules.
    Draining,
    /// It answers much later than usual.
    Slow {
        /// The median of the last requests, in milliseconds.
        last_ms: f64,
        /// What that was before.
        usual_ms: f64,
    },
    /// Some nodes do not use it, others do.
    Ejected {
        /// How many.
        nodes: usize,
    },
    /// It answers no node that tries.
    Unreachable {
        /// How it fails.
        how: Failure,
    },
}

words! {
    /// How a target fails; what says most about the cause is the greatest.
    pub enum Failure {
        /// Nodes do not use it after failures that were not seen here, or because it hangs.
        Unknown = "is not used after failures or unanswered requests",
        /// Its health check fails.
        Check = "fails its health check",
        /// It answers with errors.
        Errors = "answers with errors",
        /// It does not answer in time.
        Late = "does not answer in time",
        /// There is no connection to it.
        Refusal = "refuses connections",
    }
}

impl TargetState {
    /// As it stands in documents.
    pub fn as_str(&self) -> &'static str {
        match self {
            TargetState::Used => "ok",
            TargetState::Draining => "draining",
            TargetState::Slow { .. } => "slow",
            TargetState::Ejected { .. } => "ejected",
            TargetState::Unreachable { .. } => "unreachable",
        }
    }

    /// For people; empty where nothing is wrong.
    pub fn detail(&self) -> String {
        match self {
            TargetState::Used => String::new(),
            TargetState::Draining => "draining: its weight is 0".to_owned(),
            TargetState::Slow { last_ms, usual_ms } => {
                format!("slow: {last_ms:.0} ms, usually {usual_ms:.0} ms")
            }
            TargetState::Ejected { nodes: 1 } => "1 node does not use it".to_owned(),
            TargetState::Ejected { nodes } => format!("{nodes} nodes do not use it"),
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
    /// The traffic of these rules, and of all together.
    pub fn new(traffic: &FleetTraffic, rules: &Rules, now: Moment) -> Overview {
        let sums = traffic.rules.iter().filter_map(|(id, row)| Some((id.clone(), row.sums(now)?)));
        Overview {
            rules: sums.collect(),
            refusals: traffic.recent_refusals(now),
            ..Overview::of_targets(traffic, rules, now)
        }
    }

    /// Only as much of it as finding the problems needs.
    #[cfg_attr(not(doc), doc(hidden))]
    pub fn for_problems(traffic: &FleetTraffic, rules: &Rules, now: Moment) -> Overview {
        let rules = suspects(traffic, rules, now);
        let sums =
            rules.keys().filter_map(|id| Some((id.clone(), traffic.rules.get(id)?.sums(now)?)));
        Overview { rules: sums.collect(), ..Overview::of_targets(traffic, &rules, now) }
    }

    /// The totals, and the targets of these rules.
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
                let Some(Target { address, .. }) = rule.target_at(key.place) else { continue };
                *overview.shares.entry((id.clone(), address.clone())).or_default() +=
                    flow.attempts.total();
                overview.add_flow(traffic.regions.name(key.region), address, flow);
            }
        }

        overview.add_other_attempts(traffic, now);
        overview.find_slow(traffic, rules);
        overview.find_ejected(traffic, rules, now);
        overview.find_unreachable(traffic, rules, now);
        overview
    }

    /// Adds the targets of a rule that the overview was not made with.
    #[cfg_attr(not(doc), doc(hidden))]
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

    fn add_flow(&mut self, region: &str, address: &TargetAddress, flow: &Flow) {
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
            if let Some(address) = find(rules, &target.key) {
                by_address.entry(address).or_default().push(target);
            }
        }

        for (address, uses) in by_address {
            let mut medians: BTreeMap<_, Vec<_>> = BTreeMap::new();
            for (region, median) in uses.iter().flat_map(|it| it.medians.iter()) {
                medians.entry(region).or_default().push(median);
            }

            // The closest region shows best how fast a target is.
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
            let Some(refused) = evidence.refused(now) else { continue };
            if now.since(evidence.harm().last) > EVIDENCE_TTL {
                continue;
            }

            let target_key = &evidence.key;
            let Some(address) = find(rules, target_key) else { continue };
            let how = Failure::of(refused.attempts, refused.state);
            let is_sure = refused.state > TargetCondition::Failing
                || refused.attempts.unsuccessful() >= FAILED_ATTEMPTS;
            let rule = &rules[&target_key.rule].1;
            let is_disputed = |target| match how {
                Failure::Errors if traffic.target_error(address).is_none() => false,
                _ if refused.state == TargetCondition::Down
                    && disputes.passes_elsewhere(rule, target) =>
                {
                    true
                }
                Failure::Check => false,
                _ => disputes.doubts_witnesses(target_key, target, refused.since),
            };
            if is_sure
                && !self.is_answering(address)
                && !rule.target_at(target_key.place).is_some_and(is_disputed)
            {
                self.worsen(address, TargetState::Unreachable { how }, Some(refused.since));
            }
        }
    }

    /// Whether another rule still gets answers from a target.
    fn is_answering(&self, address: &TargetAddress) -> bool {
        self.targets.get(address).is_some_and(|target| {
            // With one rule, what was heard last counts, and not the last ten seconds.
            target.rules > 1 && target.attempts.succeeded > target.attempts.unsuccessful()
        })
    }

    fn worsen(&mut self, address: &TargetAddress, state: TargetState, since: Option<Moment>) {
        if let Some(target) = self.targets.get_mut(address).filter(|target| target.state < state) {
            (target.state, target.since) = (state, since);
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
        for (target_key, (_, since)) in &heard.troubled {
            let Some(address) = find(rules, target_key) else { continue };
            let (nodes, first) = by.entry(address).or_insert((BTreeSet::new(), *since));
            nodes.insert(node);
            *first = (*first).min(*since);
        }
    }
    by
}

/// For each target, the rules that get no answers from it, or for which a node does not use it.
pub fn troubled_rules<'a>(
    traffic: &FleetTraffic,
    rules: &'a Rules,
    now: Moment,
) -> BTreeMap<&'a TargetAddress, BTreeSet<RuleId>> {
    let unused = traffic.nodes(now).flat_map(|(_, node)| node.troubled.keys());
    let mut all: BTreeMap<_, BTreeSet<RuleId>> = BTreeMap::new();
    for target_key in unused.chain(traffic.refused(now).map(|(target_key, _)| target_key)) {
        if let Some(address) = find(rules, target_key) {
            all.entry(address).or_default().insert(target_key.rule.clone());
        }
    }
    all
}

/// The targets that answer a rule again after they have failed it, each with the last such failure and answer.
pub(crate) fn recoveries<'a>(
    traffic: &FleetTraffic,
    rules: &'a Rules,
) -> BTreeMap<&'a TargetAddress, (Moment, Moment)> {
    let mut all = BTreeMap::new();
    for target in traffic.rule_targets().filter(|it| it.last_answer > it.last_failure) {
        if let Some((failure, answer)) = target.last_failure.zip(target.last_answer)
            && let Some(address) = find(rules, &target.key)
        {
            let latest = all.entry(address).or_insert((failure, answer));
            *latest = (failure.max(latest.0), answer.max(latest.1));
        }
    }
    all
}

/// The target that a node means.
fn find<'a>(rules: &'a Rules, target_key: &TargetPlace) -> Option<&'a TargetAddress> {
    let (version, rule) = rules.get(&target_key.rule)?;
    // Another version may have other targets at its places.
    if target_key.version != Some(*version) {
        return None;
    }
    rule.target_at(target_key.place).map(|target| &target.address)
}

/// Without a new failure or a failed probe, a target no longer counts as unreachable after this time.
const EVIDENCE_TTL: Duration = Duration::from_secs(45);
/// Attempts that have to fail before a target without an ejection counts as unreachable.
const FAILED_ATTEMPTS: u64 = 2;

#[cfg(test)]
#[path = "../tests/overview.rs"]
mod tests;
