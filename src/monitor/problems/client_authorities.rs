//! Reports expiring CAs of `clientCertificate` filters.

use std::collections::BTreeMap;
use std::time::Duration;

use tradewind_model::ids::RuleId;
use tradewind_model::moment::WallTime;

use super::expiry::{expires, expiry_problem};
use crate::fleet::problem::{Finding, named};
use crate::fleet::problem_kind::ProblemKind;

/// How long before and after its expiry a CA is reported. It is not reported for ever, because a
/// filter may keep an expired CA beside its successor.
const NOTICE_PERIOD: Duration = Duration::from_hours(14 * 24);

/// The latest expiry of each CA of one filter, by subject. The expiry is `None` if the certificate
/// cannot be read.
pub type Authorities = BTreeMap<String, Option<WallTime>>;

/// Returns one problem for each expiring CA, however many rules use it. The problem is an error if
/// a filter has no valid CA left.
pub fn authority_problems<'a>(
    filters: impl Iterator<Item = (&'a RuleId, &'a Authorities)>,
    now: WallTime,
) -> Vec<Finding> {
    let mut found: BTreeMap<_, Vec<&RuleId>> = BTreeMap::new();
    for (rule, authorities) in filters {
        let is_over = authorities.values().all(|end| end.is_none_or(|end| end <= now));
        let is_near = |end: WallTime| Duration::from_millis(end.0.abs_diff(now.0)) <= NOTICE_PERIOD;
        for (subject, end) in authorities.iter().filter(|it| is_over || it.1.is_none_or(is_near)) {
            found.entry((subject, *end, is_over)).or_default().push(rule);
        }
    }

    found
        .into_iter()
        .map(|((subject, end, is_over), rules)| ca_problem(subject, end, is_over, rules, now))
        .collect()
}

fn ca_problem(
    subject: &str,
    end: Option<WallTime>,
    is_over: bool,
    rules: Vec<&RuleId>,
    now: WallTime,
) -> Finding {
    let state = end.map_or("cannot be read".to_owned(), |end| expires(end, now));
    let names = named(&Vec::from_iter(rules.iter().map(|id| id.as_str())), "rules");
    let text = format!("the client certificate CA {subject} used by {names} {state}");
    let next = "add the new CA to clientCertificate.ca, and remove the old CA once clients no \
                longer use it";

    expiry_problem(ProblemKind::ClientCaExpires, text, next, is_over)
        .with_rule(rules[0].clone())
        .with_rules(rules)
        .about(subject)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fleet::node_state::Severity::{Error, Warning};

    #[test]
    fn client_ca_expiry_is_error_only_without_replacement() {
        let day = |number: u64| WallTime(number * 86_400_000);
        let ids = ["api", "www"].map(|id| RuleId::parse(id).unwrap());
        let found = |ends: &[Option<u64>], today| {
            let all = ends.iter().enumerate().map(|(at, end)| (format!("CN={at}"), end.map(day)));
            let all: Authorities = all.collect();
            let problems = authority_problems(ids.iter().map(|id| (id, &all)), day(today));
            Vec::from_iter(problems.iter().map(|problem| problem.severity))
        };
        assert_eq!(found(&[Some(100)], 85), []);
        assert_eq!(found(&[Some(100)], 86), [Warning]);
        assert_eq!(found(&[Some(100)], 500), [Error]);
        assert_eq!(found(&[Some(100), Some(900)], 101), [Warning]);
        assert_eq!(found(&[Some(100), Some(900)], 115), []);
        assert_eq!(found(&[None], 1), [Error]);
        assert_eq!(found(&[None, Some(900)], 1), [Warning]);
    }
}
