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
use tradewind_model::reports::outcome_counts::TargetError;
use tradewind_model::reports::traffic::{Attempts, Requests, TargetCondition};
use tradewind_model::rule::{Rule, Target, TargetAddress};
use tradewind_model::words;

use super::disputes::Disputes;
use super::fleet_traffic::{FleetTraffic, RuleSums, Sums, TargetPlace, is_slow};
use super::suspects::suspects;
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
        Overview::with_sums(traffic.recent(now), traffic, rules, now)
    }

    /// Only as much of it as finding the problems needs.
    #[cfg_attr(not(doc), doc(hidden))]
    pub fn for_problems(traffic: &FleetTraffic, rules: &Rules, now: Moment) -> Overview {
        let rules = suspects(traffic, rules, now);
        Overview::with_sums(
            traffic.recent_of(|id| rules.contains_key(id), now),
            traffic,
            &rules,
            now,
        )
    }

    fn with_sums(
        (sums, covered): (Sums, Duration),
        traffic: &FleetTraffic,
        rules: &Rules,
        now: Moment,
    ) -> Overview {
        let Sums { requests, latencies, regions, rules: by_rule, flows } = sums;
        let mut overview = Overview {
            covered,
            requests,
            latencies,
            regions,
            rules: by_rule,
            refusals: traffic.recent_refusals(now),
            ..Overview::default()
        };
        rules.values().for_each(|(_, rule)| overview.add_targets(rule.targets()));
        for ((region, target_key), (attempts, latencies)) in flows {
            let Some(address) = find(rules, &target_key) else { continue };
            if let Some(target) = overview.targets.get_mut(address) {
                target.attempts.add(attempts);
            }
            *overview.shares.entry((target_key.rule, address.clone())).or_default() +=
                attempts.total();
            let flow = overview.flows.entry((region, address.clone())).or_default();
            flow.0.add(attempts);
            flow.1 += &latencies;
        }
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
        // Of one region to one target, whichever rule: the last median, and the lowest usual one.
        let mut medians: BTreeMap<(&TargetAddress, &str), (f64, f64)> = BTreeMap::new();
        for ((region, target_key), median) in traffic.medians() {
            let Some(address) = find(rules, target_key) else { continue };
            let (last, usual) = medians.entry((address, region)).or_insert((0.0, f64::MAX));
            (*last, *usual) = (last.max(median.last_ms), usual.min(median.usual_ms));
        }
        // The closest region shows best how fast a target is.
        let mut closest: BTreeMap<&TargetAddress, (f64, f64)> = BTreeMap::new();
        for ((address, _), (last, usual)) in medians {
            let held = closest.entry(address).or_insert((last, usual));
            if usual < held.1 {
                *held = (last, usual);
            }
        }
        for (address, (last_ms, usual_ms)) in closest {
            if is_slow(last_ms, usual_ms) {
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
        let refused: BTreeMap<&TargetPlace, _> = traffic.refused(now).collect();
        let disputes = Disputes::new(traffic, now);
        for (target_key, refused) in refused {
            let Some(address) = find(rules, target_key) else { continue };
            let how = Failure::of(refused.attempts, refused.state);
            let is_sure = refused.state > TargetCondition::Failing
                || refused.attempts.unsuccessful() >= FAILED_ATTEMPTS;
            let rule = &rules[&target_key.rule].1;
            let is_disputed = |target| match how {
                Failure::Errors
                    if traffic
                        .outcomes
                        .target_error(&address.to_string(), 0)
                        .is_none_or(|it| it == TargetError::Stalled) =>
                {
                    false
                }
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

/// The target that a node means.
fn find<'a>(rules: &'a Rules, target_key: &TargetPlace) -> Option<&'a TargetAddress> {
    let (version, rule) = rules.get(&target_key.rule)?;
    // Another version may have other targets at its places.
    if target_key.version != Some(*version) {
        return None;
    }
    rule.target_at(target_key.place).map(|target| &target.address)
}

/// Attempts that have to fail before a target without an ejection counts as unreachable.
const FAILED_ATTEMPTS: u64 = 2;

#[cfg(test)]
#[path = "../tests/overview.rs"]
mod tests;
