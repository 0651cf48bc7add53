//! Reports regions whose targets cannot be reached over relays. There is one problem for each
//! region and cause, however many nodes are affected.
//!
//! The problems come from the observations of nodes, so none arises if only nodes in the target's
//! own region use a rule. An orchestrator adds its knowledge of the region's nodes.

use std::collections::{BTreeMap, BTreeSet};

use tradewind_model::ids::{NodeId, RuleId};
use tradewind_model::moment::Moment;
use tradewind_model::reports::relay_problem::{RelayFault, RelayProblem};
use tradewind_model::rule::{Rule, TargetAddress};

use super::relay_regions::{Diagnosis, RelayRegions};
use crate::fleet::node_state::Severity;
use crate::fleet::problem::{ClauseRole, Finding, NextStep, named};
use crate::fleet::problem_kind::ProblemKind;
use crate::traffic::fleet_traffic::FleetTraffic;
use crate::traffic::overview::Overview;

/// One problem, and the nodes that report it.
pub(super) struct ReportedRelayProblem<'a> {
    pub(super) problem: RelayProblem,
    pub(super) nodes: Vec<&'a NodeId>,
}

/// Returns the relay problems that nodes have reported recently, worst first. `regions` is `None`
/// when a node calls this function.
pub fn relay_problems(
    traffic: &FleetTraffic,
    regions: Option<&RelayRegions<'_>>,
    now: Moment,
) -> Vec<Finding> {
    let mut found = problems(reported(traffic, now, |_, _| true), regions, now);
    let cut_off = traffic.node_rows(now).flat_map(|(_, row)| &row.watch.cut_off_relays);
    found.extend(
        BTreeSet::from_iter(cut_off)
            .into_iter()
            .map(|(relay, region)| cut_off_relay(relay, region)),
    );
    found
}

fn cut_off_relay(relay: &str, region: &str) -> Finding {
    let text = format!("relay {relay} cannot reach any of its targets in region {region}");
    let next =
        format!("check the network, the firewalls and DNS between {relay} and those targets");
    Finding::new(Severity::Warning, ProblemKind::RelayCutOff, text, next)
        .with(
            ClauseRole::Evidence,
            ["other relays can reach the targets and have taken over the traffic"],
        )
        .about(relay)
        .with_node(NodeId::parse(relay))
        .with_region(region.to_owned())
}

/// Returns the relay problems that affect the targets of one rule, and attributes them to that
/// rule.
pub fn relay_problems_of_rule(
    traffic: &FleetTraffic,
    regions: &RelayRegions<'_>,
    id: &RuleId,
    rule: &Rule,
    now: Moment,
) -> Vec<Finding> {
    let mut found = reported_for_rule(traffic, rule, now);
    for report in &mut found {
        report.problem.rule = id.clone();
    }
    problems(found, Some(regions), now)
}

/// Returns the relay problems for the regions of a rule's targets, as reported by nodes in regions
/// where the rule applies.
pub(super) fn reported_for_rule<'a>(
    traffic: &'a FleetTraffic,
    rule: &Rule,
    now: Moment,
) -> Vec<ReportedRelayProblem<'a>> {
    let used = rule.targets().iter().filter(|target| target.weight > 0);
    let regions: Vec<&str> = used.filter_map(|target| target.address.via.as_deref()).collect();
    if regions.is_empty() {
        return Vec::new();
    }

    reported(traffic, now, |own_region, problem| {
        // Summaries do not include node labels, so the selector's labels are assumed to match.
        regions.contains(&problem.region.as_str())
            && rule.nodes.selects(own_region, &rule.nodes.labels)
            && rule.allows_region(own_region, &problem.region)
    })
}

/// Whether unreachable relays explain the failures of a target: all attempts came from regions with
/// nodes that reach no relay of the target's region.
///
/// A node attributes such a failure to the target if the request was in flight when the last relay
/// died.
pub(super) fn is_hidden_by_relays(
    target: &TargetAddress,
    overview: &Overview,
    traffic: &FleetTraffic,
    now: Moment,
) -> bool {
    let Some(via) = target.via.as_deref() else { return false };

    // Relays that refuse the requests for one target may forward those for others.
    let is_blocking = |it: &RelayProblem| {
        it.region == via && it.fault.blocks_requests() && it.fault != RelayFault::Refused
    };
    let nodes = traffic.nodes(now).map(|(_, node)| node);
    let cut_off = nodes.filter(|node| node.relay_problems.iter().any(is_blocking));
    let cut_off: BTreeSet<&String> = cut_off.map(|node| &node.region).collect();

    let reaches_target = |(region, address): &(String, TargetAddress)| {
        address == target && !cut_off.contains(region)
    };
    !cut_off.is_empty() && !overview.flows.keys().any(reaches_target)
}

/// Collects the reported relay problems that `is_wanted` accepts. `is_wanted` also receives the
/// region of the reporting node.
pub(super) fn reported(
    traffic: &FleetTraffic,
    now: Moment,
    is_wanted: impl Fn(&str, &RelayProblem) -> bool,
) -> Vec<ReportedRelayProblem<'_>> {
    let mut found: BTreeMap<_, ReportedRelayProblem<'_>> = BTreeMap::new();
    for (node, summary) in traffic.nodes(now) {
        for problem in summary.relay_problems.iter().filter(|it| is_wanted(&summary.region, it)) {
            // Nodes that fail to reach different relays of a working region have separate problems.
            let is_partial = problem.fault == RelayFault::PartlyUnreachable;
            let relays = is_partial.then_some(&problem.unreachable);
            let entry = found.entry((problem.fault, &problem.region, relays));
            let first = || ReportedRelayProblem { problem: problem.clone(), nodes: Vec::new() };
            entry.or_insert_with(first).nodes.push(node);
        }
    }

    found.into_values().collect()
}

impl ReportedRelayProblem<'_> {
    /// Formats the nodes as `fra1` or `2 nodes (fra1, fra2)`.
    pub(super) fn node_names(&self) -> String {
        named(&self.nodes.iter().map(|node| node.as_str()).collect::<Vec<_>>(), "nodes")
    }
}

fn problems(
    reports: Vec<ReportedRelayProblem<'_>>,
    regions: Option<&RelayRegions<'_>>,
    now: Moment,
) -> Vec<Finding> {
    reports.into_iter().filter_map(|one| problem(one, regions, now)).collect()
}

fn problem(
    mut reported: ReportedRelayProblem<'_>,
    regions: Option<&RelayRegions<'_>>,
    now: Moment,
) -> Option<Finding> {
    let fault = reported.problem.fault;
    if let (RelayFault::PartlyUnreachable, Some(regions)) = (fault, regions) {
        // Relays that were shut down on purpose are not a problem while the region has other
        // relays.
        reported.problem.unreachable.retain(|relay| !regions.is_shut_down(&relay.node));
        if reported.problem.unreachable.is_empty() {
            return None;
        }
    }

    // Prefer the orchestrator's diagnosis to that of the reporting node.
    let problem = &reported.problem;
    let missing = regions
        .filter(|_| matches!(fault, RelayFault::NoRelay | RelayFault::Unreachable))
        .and_then(|regions| regions.missing_relay(&problem.region));
    let is_of_stopped_relays = missing.is_some();
    let known = missing.or_else(|| match fault {
        RelayFault::Unreachable | RelayFault::PartlyUnreachable => {
            regions?.blocked_port(problem, now)
        }
        _ => None,
    });
    let Diagnosis { cause, next } = known.unwrap_or_else(|| Diagnosis::from(problem));
    let command = (fault == RelayFault::Refused).then(|| "tradewind status".to_owned());
    let next = NextStep { text: next, command };

    let (severity, kind) = match fault {
        RelayFault::NoCertificate => (Severity::Error, ProblemKind::RelayNeedsCertificate),
        RelayFault::NoRelay => (Severity::Error, ProblemKind::RelayMissing),
        RelayFault::Unreachable => (Severity::Error, ProblemKind::RelayUnreachable),
        RelayFault::Refused => (Severity::Error, ProblemKind::RelayRefuses),
        RelayFault::Draining | RelayFault::PartlyUnreachable => {
            (Severity::Warning, ProblemKind::RelayDegraded)
        }
    };

    let found = Finding::new(severity, kind, problem.text(&reported.node_names(), &cause), next);

    Some(
        Finding { is_of_stopped_relays, ..found }
            .about(&problem.region)
            .with_nodes(reported.nodes.iter().copied())
            .with_region(problem.region.clone())
            .with_rule(problem.rule.clone()),
    )
}

#[cfg(test)]
#[path = "../tests/relay_problems.rs"]
mod tests;
