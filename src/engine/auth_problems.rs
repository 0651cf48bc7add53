//! Password files, keys and auth services that nodes cannot use: one problem for each, however many
//! nodes have it.

use std::collections::BTreeMap;

use super::fleet_traffic::FleetTraffic;
use super::node_state::Severity;
use super::problems::{Problem, named};
use crate::model::ids::NodeId;
use crate::model::login::{AuthFault, AuthProblem};
use crate::model::moment::Moment;

/// The problems that nodes have reported lately.
pub fn auth_problems(traffic: &FleetTraffic, now: Moment) -> Vec<Problem> {
    let mut found: BTreeMap<(AuthFault, &str), (&AuthProblem, Vec<&NodeId>)> = BTreeMap::new();
    for (node, reported) in traffic.nodes(now) {
        for problem in &reported.auth_problems {
            let key = (problem.fault, problem.source.as_str());
            found.entry(key).or_insert((problem, Vec::new())).1.push(node);
        }
    }
    found.into_values().map(|(first, nodes)| problem(first, &nodes)).collect()
}

fn problem(first: &AuthProblem, nodes: &[&NodeId]) -> Problem {
    let (severity, kind) = match first.fault {
        AuthFault::UnusableFile | AuthFault::NoKeys | AuthFault::NoService => {
            (Severity::Error, "auth_unavailable")
        }
        AuthFault::StaleKeys | AuthFault::BadLines => (Severity::Warning, "auth_degraded"),
    };
    let names: Vec<&str> = nodes.iter().map(|node| node.as_str()).collect();
    let text = format!("{}: {first}", named(&names, "nodes"));
    Problem {
        node: (nodes.len() == 1).then(|| nodes[0].clone()),
        rule: Some(first.rule.clone()),
        ..Problem::new(severity, kind, text, first.fault.next_step().to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::ids::RuleId;
    use crate::model::traffic::TrafficSummary;

    #[test]
    fn one_source_at_many_nodes_is_one_problem_until_they_have_it() {
        let of = |fault, source: &str| AuthProblem {
            fault,
            source: source.to_owned(),
            cause: "the cause".to_owned(),
            rule: RuleId::parse("shop").unwrap(),
        };
        let reported =
            [of(AuthFault::UnusableFile, "staff"), of(AuthFault::StaleKeys, "https://id")];
        let mut traffic = FleetTraffic::default();
        let mut report = |node: &str, problems: &[AuthProblem]| {
            let summary = TrafficSummary { auth_problems: problems.to_vec(), ..Default::default() };
            traffic.heard(&NodeId::parse(node).unwrap(), "fra", &summary, Moment::START);
            auth_problems(&traffic, Moment::START)
        };
        report("a", &reported);
        let problems = report("b", &reported[..1]);
        let [missing, stale] = &problems[..] else { panic!("{problems:?}") };
        assert!(missing.text.starts_with("2 nodes (a, b): rule shop: "), "{}", missing.text);
        assert!(missing.text.ends_with("(staff: the cause)"), "{}", missing.text);
        assert_eq!((missing.severity, &missing.node), (Severity::Error, &None));
        assert_eq!((stale.severity, stale.node.is_some()), (Severity::Warning, true));
        report("a", &[]);
        assert_eq!(report("b", &[]), []);
    }
}
