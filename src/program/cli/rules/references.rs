//! Updates the rules that refer to a renamed rule.

use serde_json::Value;
use tradewind_client::api::{ClientWrite, FetchedRule};
use tradewind_client::failure::CommandFailure;
use tradewind_model::ids::RuleId;
use tradewind_rules::documents::document::{rule_data_from_json, rule_data_to_json};

/// Returns a write for each of the `rules` that sends requests to the rule `old`, or accepts its
/// requests.
pub(super) fn renamed(
    rules: &[FetchedRule],
    old: &RuleId,
    new: &RuleId,
) -> Result<Vec<ClientWrite>, CommandFailure> {
    let mut writes = Vec::new();
    for rule in rules.iter().filter(|rule| rule.id != old.as_str()) {
        let Some(Ok(mut data)) = rule.data.as_ref().map(|it| rule_data_to_json(it)) else {
            continue;
        };
        if !rename_in(&mut data, old.as_str(), new.as_str()) {
            continue;
        }

        rule.check_complete()?;
        let parsed = rule_data_from_json(&rule.id, &data).map_err(|problems| {
            CommandFailure::failed(format!("cannot update rule {}, which refers to {old}", rule.id))
                .evidence(problems.to_string())
        })?;
        let write = ClientWrite::new(parsed.id, Some(parsed.data));
        writes.push(ClientWrite { expected: Some(rule.version), ..write });
    }
    Ok(writes)
}

/// Replaces the references to `old` in the data of a rule, and returns whether there were any.
fn rename_in(data: &mut Value, old: &str, new: &str) -> bool {
    let mut is_changed = false;
    let mut rename = |ids: Option<&mut Value>| {
        let ids: Vec<&mut Value> = match ids {
            Some(Value::Array(ids)) => ids.iter_mut().collect(),
            Some(Value::Object(ids)) => ids.values_mut().collect(),
            id => id.into_iter().collect(),
        };
        for id in ids.into_iter().filter(|id| **id == old) {
            *id = new.into();
            is_changed = true;
        }
    };

    rename(data.pointer_mut("/internal/from"));
    for filter in data.get_mut("filters").and_then(Value::as_array_mut).into_iter().flatten() {
        for at in ["/dispatch/rules", "/replay/rules", "/mirror/rule", "/forwardAuth/rule"] {
            rename(filter.pointer_mut(at));
        }
    }
    is_changed
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn rename_changes_only_references_to_the_rule() {
        let data = |id: &str| {
            let dispatch = json!({ "rules": { "a": id, "other": "b" } });
            let filters = json!([{ "dispatch": dispatch }, { "mirror": { "rule": id } }]);
            json!({ "internal": { "from": ["b", id] }, "filters": filters, "home": "a" })
        };

        let mut rule = data("a");
        assert!(rename_in(&mut rule, "a", "new"));
        assert_eq!(rule, data("new"));
        assert!(!rename_in(&mut rule, "a", "new"));
    }
}
