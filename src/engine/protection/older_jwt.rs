//! Finds `jwt.claims` that nodes of earlier releases accept as a setting, but compare differently.
//!
//! Those nodes do not look up nested claims, and compare `scope` as one string. They answer 401 to
//! some valid tokens. The rule is accepted anyway, because they never admit a token that this
//! release refuses.

use std::collections::BTreeMap;

use tradewind_model::ids::RuleId;
use tradewind_model::rule::outline::Outline;

use super::older_nodes::Held;
use crate::fleet::followers::Followers;
use crate::fleet::node_state::Severity;
use crate::fleet::problem::{Finding, named};
use crate::fleet::problem_kind::ProblemKind;

/// The first rule format whose nodes find nested claims, and compare scopes word by word.
const FLEXIBLE_CLAIMS: u32 = 3;

/// Returns a warning for each rule for which some nodes may refuse valid JWTs.
pub fn refused_tokens<'a>(
    rules: impl Iterator<Item = &'a Held>,
    followers: &Followers,
) -> Vec<Finding> {
    // Similar nodes are grouped, so that each rule is compared only once per group.
    let mut older: BTreeMap<_, Vec<&str>> = BTreeMap::new();
    for hello in followers.iter().filter(|node| !node.shut_down).map(|node| &node.hello) {
        if hello.rule_format < FLEXIBLE_CLAIMS {
            let class = (hello.rule_format, &hello.region, &hello.labels);
            older.entry(class).or_default().push(hello.node.as_str());
        }
    }

    let problem = |Held { id, outline, .. }: &Held| {
        let claim = outline.newer_claim.as_ref()?;
        // Skip nodes that do not understand the rule at all, because another problem reports them.
        let affected = older.iter().filter(|((format, region, labels), _)| {
            *format >= outline.format && outline.nodes.selects(region, labels)
        });
        let nodes: Vec<&str> = affected.flat_map(|(_, nodes)| nodes).copied().collect();
        if nodes.is_empty() {
            return None;
        }

        Some(describe(id, outline, claim, &nodes))
    };

    rules.filter_map(problem).collect()
}

fn describe(id: &RuleId, outline: &Outline, claim: &str, nodes: &[&str]) -> Finding {
    let cause = if claim.contains('.') {
        format!("does not support the nested claim `{claim}`")
    } else {
        format!("refuses tokens whose `{claim}` contains additional words")
    };

    let noun = outline.noun();
    let nodes = named(nodes, "nodes");
    let text = format!(
        "{noun} {id}: valid tokens may be rejected with 401 at {nodes}, whose older release {cause}"
    );

    let next = "upgrade these nodes".to_owned();
    let problem = Finding::new(Severity::Warning, ProblemKind::JwtOlderRelease, text, next);
    problem.with_rule(id.clone())
}

#[cfg(test)]
mod tests {
    use tradewind_model::ids::RuleId;
    use tradewind_model::moment::{Moment, WallTime};
    use tradewind_model::protocol::follow::Hello;
    use tradewind_model::rule::outline::{Outline, is_compared_differently};
    use tradewind_model::samples::hello;

    use super::*;

    #[test]
    fn warns_about_old_nodes_that_match_jwt_claims_differently() {
        let mut followers = Followers::default();
        for rule_format in 0..=3 {
            let node = Hello { rule_format, ..hello(&format!("n{rule_format}")) };
            followers.hello(node, Moment::START);
        }

        for (claim, format, expected) in [
            ("realm_access.roles", 1, Some("at 2 nodes (n1, n2), whose older")),
            ("scope", 2, Some("at n2, whose older")),
            ("scope", 3, None),
            ("role", 1, None),
            ("https://example.com/roles", 1, None),
        ] {
            let newer_claim = is_compared_differently(claim).then(|| claim.to_owned());
            let outline = Outline { newer_claim, format, ..Outline::default() };
            let rule = Held { id: RuleId::parse("api").unwrap(), created: WallTime(0), outline };

            let problems = refused_tokens([&rule].into_iter(), &followers);
            assert_eq!(problems.len(), usize::from(expected.is_some()), "{claim}: {problems:?}");
            assert!(expected.is_none_or(|part| problems[0].text().contains(part)), "{problems:?}");
        }
    }
}
