//! Links the problems of internal rules to the rules whose clients notice them.

use std::collections::BTreeSet;

use tradewind_model::ids::RuleId;
use tradewind_monitor::fleet::problem::Finding;
use tradewind_monitor::traffic::overview::Rules;
use tradewind_rules::filters::delegation::Delegation;

/// Sets the `public_rules` of each finding. `load` returns those of the given rules that exist.
pub fn add_public_rules(found: &mut [Finding], load: impl Fn(Vec<&RuleId>) -> Rules) {
    let mut failures = Vec::from_iter(found.iter_mut().filter(|it| it.kind.is_failure_of_rules()));
    let affected = BTreeSet::from_iter(failures.iter().flat_map(|it| it.rules()));
    let affected = load(Vec::from_iter(affected));
    let internal = affected.values().flat_map(|(_, rule)| &rule.internal);
    let users = load(Vec::from_iter(BTreeSet::from_iter(internal.flat_map(|it| &it.from))));

    // `internal.from` also lists rules that only mirror to a rule, whose clients notice nothing.
    for (user, (_, rule)) in &users {
        let Some(delegation) = Delegation::of(rule) else { continue };
        let used = BTreeSet::from_iter(delegation.rules.values());
        for failure in failures.iter_mut().filter(|it| !it.rules().is_disjoint(&used)) {
            failure.public_rules.insert(user.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tradewind_model::ids::Version;
    use tradewind_model::samples::id;
    use tradewind_monitor::fleet::node_state::Severity;
    use tradewind_monitor::fleet::problem_kind::ProblemKind;
    use tradewind_rules::documents::document::rules_from_yaml_or_json;

    use super::*;

    const RULES: &str = "
- { id: api, data: { filters: [{ dispatch: { by: { header: a }, rules: { eu: cell } } }] } }
- { id: shop, data: { targets: ['http://a'], filters: [{ mirror: { rule: cell } }] } }
- { id: cell, data: { targets: ['http://b'], internal: { from: [api, shop, gone] } } }";

    #[test]
    fn failing_cell_concerns_only_the_rules_that_delegate_to_it() {
        let load = |ids: Vec<&RuleId>| {
            let all = rules_from_yaml_or_json(RULES).unwrap().into_iter();
            let wanted = all.filter(|it| ids.contains(&&it.id));
            wanted.map(|it| (it.id, (Version::new(1).unwrap(), Arc::new(it.rule)))).collect()
        };
        let mut found = ["cell", "shop"].map(|rule| {
            Finding::new(Severity::Error, ProblemKind::RuleFails, String::new(), "")
                .with_rule(id(rule))
        });

        add_public_rules(&mut found, load);

        assert_eq!(found[0].public_rules, [id("api")].into());
        assert!(found[1].public_rules.is_empty());
    }
}
