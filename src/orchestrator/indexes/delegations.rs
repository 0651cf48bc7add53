//! An index of the rules that use internal rules, so that broken references are reported.

use imbl::OrdMap;
use tradewind_model::ids::RuleId;
use tradewind_monitor::fleet::node_state::Severity;
use tradewind_monitor::fleet::problem::{Finding, NextStep, named};
use tradewind_monitor::fleet::problem_kind::ProblemKind;
use tradewind_rules::documents::named_hosts::NamedHosts;
use tradewind_rules::documents::version::RuleVersions;

#[derive(Clone, Default)]
pub(crate) struct Delegations(pub(super) OrdMap<RuleId, Role>);

#[derive(Clone)]
pub(super) enum Role {
    /// The rule dispatches or replays requests to these rules.
    Uses(Vec<RuleId>),
    /// The rule is internal, with this `internal.from`.
    UsedBy(Vec<String>),
}

impl Delegations {
    pub(super) fn entry(rule: &RuleVersions) -> Option<Role> {
        let version = rule.oldest();
        if let Some(internal) = &version.message()?.internal {
            return Some(Role::UsedBy(internal.from.clone()));
        }
        version.filters().iter().find(|it| it.dispatch.is_some() || it.replay.is_some())?;

        let used = NamedHosts::of(version).used.into_iter();
        let used = used.filter(|(filter, _)| matches!(*filter, "dispatch" | "replay"));
        Some(Role::Uses(used.filter_map(|(_, id)| RuleId::parse(&id)).collect()))
    }

    /// Returns an error for each rule that names internal rules which it cannot use.
    pub(crate) fn problems(&self) -> Vec<Finding> {
        let problem = |(id, role): (&RuleId, &Role)| {
            let Role::Uses(used) = role else { return None };
            let is_usable = |other: &&RuleId| matches!(self.0.get(*other), Some(Role::UsedBy(from)) if from.iter().any(|it| it == id.as_str()));
            let broken =
                Vec::from_iter(used.iter().filter(|it| !is_usable(it)).map(RuleId::as_str));

            let next = NextStep::advise(
                &format!(
                    "create the rule with `internal: {{ from: [{id}] }}`, or remove it from {id}"
                ),
                format!("tradewind rule history {}", broken.first()?),
            );
            let text = format!(
                "{id}: requests for {} get a 503, because no such internal rule accepts them",
                named(&broken, "rules")
            );
            let found = Finding::new(Severity::Error, ProblemKind::InternalRuleMissing, text, next);
            Some(found.with_rule(id.clone()))
        };
        self.0.iter().filter_map(problem).collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use tradewind_rules::documents::document::rule_data_from_json;

    use super::*;

    fn problems(cell: Option<Value>) -> Vec<String> {
        let dispatch = json!({ "by": { "header": "x-cell" }, "rules": { "eu": "cell" } });
        let api = json!({ "filters": [{ "dispatch": dispatch }] });

        let mut index = Delegations::default();
        for (id, mut data) in [("api", api)].into_iter().chain(cell.map(|data| ("cell", data))) {
            data["targets"] = json!(["http://10.0.0.1"]);
            let rule = rule_data_from_json(id, &data).unwrap();
            index
                .0
                .extend(Delegations::entry(&RuleVersions::of(&rule.data)).map(|it| (rule.id, it)));
        }
        index.problems().iter().map(Finding::text).collect()
    }

    #[test]
    fn unusable_cell_is_reported_by_name() {
        let from = |user: &str| Some(json!({ "internal": { "from": [user] } }));
        assert!(problems(from("api")).is_empty());
        for cell in [None, Some(json!({})), from("other")] {
            assert!(problems(cell)[0].starts_with("api: requests for cell get a 503"));
        }
    }
}
