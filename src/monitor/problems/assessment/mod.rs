//! Assesses the findings of a fleet together: which findings follow from others, and which are
//! urgent.

mod causes;
pub mod presentation;
mod urgency;

use std::collections::BTreeSet;

use tradewind_model::moment::Moment;
use tradewind_model::rule::{HostPattern, Rule};

use self::causes::link_effects;
use self::presentation::worst_first;
use crate::fleet::node_state::Severity;
use crate::fleet::problem::{ClauseRole, Finding};
use crate::fleet::problem_kind::ProblemKind;
use crate::traffic::fleet_traffic::FleetTraffic;
use crate::traffic::overview::Rules;

/// The context that decides the urgency of findings.
pub struct UrgencyContext<'a> {
    /// The traffic from which the findings were derived.
    pub traffic: &'a FleetTraffic,
    /// The rules to which the findings refer.
    pub rules: &'a Rules,
    /// The hosts in maintenance, with `*` for all.
    pub maintenance: &'a BTreeSet<String>,
    /// The present moment.
    pub now: Moment,
}

/// Links findings to their causes, decides their urgency, and sorts the worst first.
pub fn assess(found: &mut [Finding], context: &UrgencyContext<'_>) {
    for finding in found.iter_mut().filter(|it| is_under_maintenance(it, context)) {
        finding.severity = Severity::Warning;
        finding
            .clauses
            .push((ClauseRole::Evidence, "its hosts are in maintenance mode".to_owned()));
    }

    link_effects(found);
    urgency::decide(found, context.traffic, context.rules, context.now);
    worst_first(found);
}

/// Whether maintenance explains a finding: the finding reports missing targets or hanging requests,
/// and all hosts of its rules are in maintenance.
fn is_under_maintenance(finding: &Finding, context: &UrgencyContext<'_>) -> bool {
    let UrgencyContext { rules, maintenance, .. } = *context;
    if maintenance.is_empty()
        || !matches!(
            finding.kind,
            ProblemKind::TargetUnreachable
                | ProblemKind::TargetNameGone
                | ProblemKind::NoTargets
                | ProblemKind::RoleVacant
                | ProblemKind::RuleHangs
        )
    {
        return false;
    }

    let is_covered = |host: &HostPattern| {
        let host = host.text();
        maintenance.contains(&host)
            || host
                .match_indices('.')
                .any(|(at, _)| maintenance.contains(&format!("*{}", &host[at..])))
    };

    // Check whether maintenance covers a rule. Even `*` does not cover TCP rules, because they have
    // no hosts and keep running.
    let rests = |rule: &Rule| {
        if maintenance.contains("*") {
            rule.ports.is_empty()
        } else {
            !rule.hosts.is_empty() && rule.hosts.iter().all(is_covered)
        }
    };

    finding.rules().into_iter().all(|id| rules.get(id).is_some_and(|(_, rule)| rests(rule)))
}
