//! Reports password files, keys and auth services that nodes cannot use. Each is one problem,
//! however many nodes are affected.

use std::collections::{BTreeMap, BTreeSet};

use tradewind_model::ids::{NodeId, RuleId};
use tradewind_model::login::{AuthFault, AuthProblem};
use tradewind_model::moment::Moment;

use crate::fleet::node_state::Severity;
use crate::fleet::problem::{Finding, named};
use crate::fleet::problem_kind::ProblemKind;
use crate::traffic::fleet_traffic::FleetTraffic;

/// One fault of one source, and the nodes that report it.
pub(super) struct ReportedAuthFault<'a> {
    problem: &'a AuthProblem,
    nodes: Vec<&'a NodeId>,
    /// The rules whose requests have failed at any of the nodes.
    rules: BTreeSet<&'a RuleId>,
}

/// Returns the authentication problems that nodes have reported recently.
pub fn auth_problems(traffic: &FleetTraffic, now: Moment) -> Vec<Finding> {
    reported(traffic, now, |_| true).iter().map(ReportedAuthFault::to_problem).collect()
}

/// Returns the worst authentication fault that makes requests of `rule` fail.
pub(super) fn blocking_rule<'a>(
    traffic: &'a FleetTraffic,
    rule: &RuleId,
    now: Moment,
) -> Option<ReportedAuthFault<'a>> {
    let is_blocking = |problem: &AuthProblem| {
        problem.fault.blocks_requests()
            && (problem.rule == *rule || problem.failing_rules.contains(rule))
    };
    reported(traffic, now, is_blocking).into_iter().next()
}

fn reported(
    traffic: &FleetTraffic,
    now: Moment,
    is_wanted: impl Fn(&AuthProblem) -> bool,
) -> Vec<ReportedAuthFault<'_>> {
    let mut found: BTreeMap<(AuthFault, &str), ReportedAuthFault<'_>> = BTreeMap::new();
    for (node, summary) in traffic.nodes(now) {
        for problem in summary.auth_problems.iter().filter(|problem| is_wanted(problem)) {
            let key = (problem.fault, problem.source.as_str());
            let first = ReportedAuthFault { problem, nodes: Vec::new(), rules: BTreeSet::new() };
            let reported = found.entry(key).or_insert(first);
            reported.nodes.push(node);
            reported.rules.extend(&problem.failing_rules);
        }
    }

    found.into_values().collect()
}

impl ReportedAuthFault<'_> {
    /// Describes the fault as the cause of a rule's failing requests.
    pub(super) fn cause(&self) -> String {
        let AuthProblem { fault, source, .. } = self.problem;
        let what = match fault {
            AuthFault::UnusableFile | AuthFault::BadLines => "the file",
            AuthFault::NoKeys | AuthFault::StaleKeys => "the keys from",
            AuthFault::NoService | AuthFault::ServiceDown => "the auth service",
        };
        format!("{} cannot use {what} {source} for authentication", self.node_names())
    }

    pub(super) fn next_step(&self) -> String {
        self.problem.next_step(&self.node_names())
    }

    fn node_names(&self) -> String {
        named(&self.nodes.iter().map(|node| node.as_str()).collect::<Vec<_>>(), "nodes")
    }

    fn to_problem(&self) -> Finding {
        let (severity, kind) = if self.problem.fault.blocks_requests() {
            (Severity::Error, ProblemKind::AuthUnavailable)
        } else {
            (Severity::Warning, ProblemKind::AuthDegraded)
        };

        let text = format!("{}: {}", self.node_names(), self.problem);
        Finding::new(severity, kind, text, self.next_step())
            .about(&self.problem.source)
            .with_nodes(self.nodes.iter().copied())
            .with_rule(self.problem.rule.clone())
            .with_rules(self.rules.iter().copied())
    }
}

#[cfg(test)]
mod tests {

    use tradewind_model::reports::summary::TrafficSummary;

    use super::*;

    #[test]
    fn auth_problems_are_grouped_across_nodes_until_resolved() {
        let of = |fault, source: &str| AuthProblem {
            fault,
            source: source.to_owned(),
            cause: "the cause".to_owned(),
            rule: RuleId::parse("shop").unwrap(),
            failing_rules: Vec::new(),
        };
        let reported =
            [of(AuthFault::UnusableFile, "staff"), of(AuthFault::StaleKeys, "https://id")];

        let mut traffic = FleetTraffic::default();
        let mut report = |node: &str, problems: &[AuthProblem]| {
            let summary = TrafficSummary { auth_problems: problems.to_vec(), ..Default::default() };
            traffic.add_summary(&NodeId::parse(node).unwrap(), "fra", &summary, Moment::START);
            auth_problems(&traffic, Moment::START)
        };

        report("a", &reported);
        let problems = report("b", &reported[..1]);

        let [missing, stale] = &problems[..] else { panic!("{problems:?}") };
        assert!(missing.text().starts_with("2 nodes (a, b): rule shop: "), "{}", missing.text());
        assert!(missing.text().ends_with("(staff: the cause)"), "{}", missing.text());
        assert_eq!((missing.severity, &missing.node), (Severity::Error, &None));
        assert_eq!((stale.severity, stale.node.is_some()), (Severity::Warning, true));

        report("a", &[]);
        assert_eq!(report("b", &[]), []);
    }
}
