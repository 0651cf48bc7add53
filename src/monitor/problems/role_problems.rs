//! Reports rules whose health checks select a role that no target has, or that several claim.
//!
//! These are problems of the rule. A target with another role is healthy, and may serve other rules.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tradewind_model::ids::{NodeId, RuleId};
use tradewind_model::moment::Moment;
use tradewind_model::reports::roles::{RoleState, RuleRole};

use crate::fleet::node_state::Severity;
use crate::fleet::problem::{Finding, NextStep, named};
use crate::fleet::problem_kind::ProblemKind;
use crate::traffic::fleet_traffic::FleetTraffic;

/// How long a conflict or a vacancy goes unreported. A node probes its targets at different moments,
/// so it briefly sees two claimants or none even in a clean switchover.
const SWITCHOVER: Duration = Duration::from_secs(3);

/// One node's view of a role, and since when the role has had its state.
type Report<'t> = (&'t NodeId, &'t RuleRole, Moment);

/// Returns a finding for each rule whose role is vacant at any node, and for each whose role is
/// contested.
pub(super) fn role_problems(traffic: &FleetTraffic, now: Moment) -> Vec<Finding> {
    let mut by_rule: BTreeMap<(&RuleId, RoleState), Vec<Report<'_>>> = BTreeMap::new();
    for report @ (_, role, since) in traffic.roles(now) {
        if now.since(since) < SWITCHOVER {
            continue;
        }
        by_rule.entry((&role.rule, role.state)).or_default().push(report);
    }

    let findings = by_rule.into_iter().filter_map(|((rule, state), reports)| {
        let finding = match state {
            RoleState::Held => return None,
            RoleState::Contested => conflict(rule, &reports),
            RoleState::Vacant => vacancy(rule, &reports),
        };
        let since = reports.iter().map(|(.., since)| *since).min();
        let nodes = reports.iter().map(|(node, ..)| *node);
        Some(finding.with_rule(rule.clone()).with_nodes(nodes).with_since(since))
    });
    findings.collect()
}

fn vacancy(rule: &RuleId, reports: &[Report<'_>]) -> Finding {
    let text = format!(
        "{rule}: no target has the role that its health check selects, as seen from {}",
        node_names(reports.iter())
    );
    let next = NextStep::advise(
        "check the roles of the servers, and the rule's health check",
        format!("tradewind targets --rule {rule}"),
    );
    Finding::new(Severity::Error, ProblemKind::RoleVacant, text, next)
}

fn conflict(rule: &RuleId, reports: &[Report<'_>]) -> Finding {
    let holders = target_names(reports.iter().flat_map(|(_, role, _)| &role.holders));
    let rivals = target_names(reports.iter().flat_map(|(_, role, _)| &role.rivals));
    let blocked = reports.iter().filter(|(_, role, _)| role.holders.is_empty());
    let down = blocked.clone().map(|(_, role, _)| &role.down_holder).filter(|it| !it.is_empty());
    let demote = "demote or stop the server that should not have the role";

    let (severity, text, advice) = if down.clone().next().is_some() {
        let text = format!(
            "{rule}: no target is used at {}; the exclusive role is claimed by {rivals}, but its \
             holder {} is down",
            node_names(blocked),
            target_names(down)
        );
        let advice = "restore the holder, promote a replica, or remove the holder from the rule";
        (Severity::Error, text, advice)
    } else if blocked.clone().next().is_some() {
        let text = format!(
            "{rule}: no target is used at {}, because it is unclear which one holds the exclusive \
             role; it is claimed by {rivals}",
            node_names(blocked)
        );
        (Severity::Error, text, demote)
    } else {
        let text = format!(
            "{rule}: the exclusive role is held by {holders}, but is also claimed by {rivals}"
        );
        (Severity::Warning, text, demote)
    };

    let next = NextStep::advise(advice, format!("tradewind targets --rule {rule}"));
    Finding::new(severity, ProblemKind::RoleConflict, text, next)
}

fn node_names<'r>(reports: impl Iterator<Item = &'r Report<'r>>) -> String {
    named(&Vec::from_iter(reports.map(|(node, ..)| node.as_str())), "nodes")
}

fn target_names<'r>(targets: impl Iterator<Item = &'r String>) -> String {
    let distinct = BTreeSet::from_iter(targets.map(String::as_str));
    named(&Vec::from_iter(distinct), "targets")
}
