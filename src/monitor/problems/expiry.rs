//! Reports certificates and tokens that have expired or will expire soon. Each is one problem,
//! however many nodes are affected.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tradewind_model::ids::NodeId;
use tradewind_model::moment::WallTime;
use tradewind_model::reports::expiry::{Expiry, OWN_CERTIFICATE};
use tradewind_model::text::suggested_command::SuggestedCommand;

use crate::fleet::node_state::{Severity, span};
use crate::fleet::problem::{Finding, NextStep, named};
use crate::fleet::problem_kind::ProblemKind;

/// Returns a problem for each expiring certificate that nodes report. `imminent` has the expiry
/// times that nodes consider urgent.
pub fn certificate_problems<'a>(
    nodes: impl Iterator<Item = (&'a NodeId, &'a [Expiry])>,
    imminent: &BTreeSet<WallTime>,
    now: WallTime,
) -> Vec<Finding> {
    let mut found: BTreeMap<&str, (WallTime, Vec<&str>)> = BTreeMap::new();
    for (node, expiring) in nodes {
        for (what, at) in expiring {
            let (first, at_nodes) = found.entry(what).or_insert((*at, Vec::new()));
            *first = (*first).min(*at);
            at_nodes.push(node.as_str());
        }
    }

    let problem = |(what, (at, nodes)): (&str, (WallTime, Vec<&str>))| {
        let next = if what == OWN_CERTIFICATE {
            "check the nodes' logs; renewal requires an orchestrator and, for group members, a \
             valid token"
        } else {
            "renew the file; nodes reload it automatically and log any errors"
        };
        let text = format!("{what} {} at {}", expires(at, now), named(&nodes, "nodes"));
        expiry_problem(ProblemKind::CertificateExpires, text, next.to_owned(), at <= now)
            .with_deadline(imminent.contains(&at))
            .about(what)
    };
    found.into_iter().map(problem).collect()
}

/// Returns a problem for each expiring token that callers have used recently.
pub fn token_problems(tokens: &[Expiry], now: WallTime) -> Vec<Finding> {
    let problem = |(holder, at): &Expiry| {
        let (role, name) = holder.split_once(' ').unwrap_or(("reader", holder));
        let next =
            NextStep::run(SuggestedCommand::new("token").operand(name).option("--role", role));
        let text = format!("the token of {name} {}", expires(*at, now));
        expiry_problem(ProblemKind::TokenExpires, text, next, *at <= now).about(holder)
    };
    tokens.iter().map(problem).collect()
}

pub(super) fn expiry_problem(
    kind: ProblemKind,
    text: String,
    next: impl Into<NextStep>,
    is_over: bool,
) -> Finding {
    let severity = if is_over { Severity::Error } else { Severity::Warning };
    Finding::new(severity, kind, text, next)
}

pub(super) fn expires(at: WallTime, now: WallTime) -> String {
    let time = span(Duration::from_millis(at.0.abs_diff(now.0)));
    if at <= now { format!("expired {time} ago") } else { format!("expires in {time}") }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fleet::problem::Urgency;

    const DAY: u64 = 86_400_000;

    #[test]
    fn expiry_warnings_are_grouped_across_nodes() {
        let now = WallTime(100 * DAY);
        let nodes = ["a", "b", "c"].map(|name| NodeId::parse(name).unwrap());
        let of = |what: &str, day: u64| (what.to_owned(), WallTime(day * DAY));
        let held = [of("shop.pem", 105), of("old.pem", 97)];
        let reported = nodes.iter().zip([&held[..], &held[..1], &[]]);
        let problems = certificate_problems(reported, &[WallTime(105 * DAY)].into(), now);
        let texts: Vec<String> = problems.iter().map(Finding::text).collect();
        let soon = "shop.pem expires in 5 days at 2 nodes (a, b)";
        assert_eq!(texts, ["old.pem expired 3 days ago at a", soon]);
        assert_eq!(problems[0].severity, Severity::Error);
        assert_eq!((problems[1].severity, problems[1].urgency), (Severity::Warning, Urgency::High));
        let tokens = token_problems(&[of("writer anna", 102)], now);
        assert_eq!(tokens[0].text(), "the token of anna expires in 2 days");
        assert_eq!(tokens[0].next, "tradewind token anna --role writer");
    }

    #[test]
    fn renewal_advice_depends_on_certificate_source() {
        let node = NodeId::parse("a").unwrap();
        let held = ["shop.pem", OWN_CERTIFICATE].map(|what| (what.to_owned(), WallTime(0)));
        let problems =
            certificate_problems([(&node, &held[..])].into_iter(), &BTreeSet::new(), WallTime(DAY));
        assert!(problems[0].next.starts_with("renew the file"));
        assert!(problems[1].next.starts_with("check the nodes' logs; renewal requires"));
    }
}
