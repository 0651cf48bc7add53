//! The effective settings for a host's requests: those of a rule combined with those of its sites,
//! each with its source.
//!
//! The result is only displayed. Nodes combine settings in `RulePolicy::within`, and a property
//! test compares the two.

use std::sync::Arc;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tradewind_model::ids::RuleId;
use tradewind_model::rule::Rule;
use tradewind_model::rule::passthrough::Passthrough;

use super::document::{decode_rule_data, rule_data_to_json};
use super::fields::rule_fields;
use super::secrets::hide_json;
use crate::filters::Inheritance;
use crate::filters::applied::{Extent, applied_filters};

/// A rule or a site, and its data.
#[derive(Clone, Debug)]
pub struct SettingsLevel {
    pub id: String,
    pub rule: Arc<Rule>,
    /// The rule's data as a JSON document.
    pub data: Value,
    pub extent: Extent,
}

impl SettingsLevel {
    /// Decodes a stored rule. Returns `None` if this release cannot read it.
    pub fn with_secrets(id: &str, data: &[u8]) -> Option<SettingsLevel> {
        let rule = Arc::new(decode_rule_data(data).ok()?);
        let data = rule_data_to_json(data).ok()?;
        Some(SettingsLevel { id: id.to_owned(), rule, data, extent: Extent::Whole })
    }

    /// Decodes a stored rule, and hides the secrets in `data`.
    pub fn of(id: &RuleId, data: &[u8]) -> Option<SettingsLevel> {
        let mut level = SettingsLevel::with_secrets(id.as_str(), data)?;
        hide_json(&mut level.data);
        Some(level)
    }
}

/// One setting that applies.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Setting {
    /// Such as `timeouts.request`.
    #[serde(rename = "setting")]
    pub name: String,
    pub value: Value,
    /// The id of the rule or the site that says it.
    pub from: String,
}

/// Returns the effective settings of a rule and its sites. `levels` lists them with the most
/// specific first.
pub fn combined(levels: &[SettingsLevel]) -> Vec<Setting> {
    let mut settings = Vec::new();
    let mut with_fields: Vec<&SettingsLevel> =
        levels.iter().filter(|it| it.extent != Extent::Protection).collect();
    // A site's timeouts, retries and limits are for requests, so passthrough ignores them.
    if levels.first().is_some_and(|level| Passthrough::of(&level.rule).is_some()) {
        with_fields.truncate(1);
    }

    // Take each inheritable field from the most specific level, or from all that apply.
    for field in rule_fields().filter(|field| field.inheritance != Inheritance::Never) {
        let pointer = format!("/{}", field.path.replace('.', "/"));
        for level in &with_fields {
            let Some(value) = level.data.pointer(&pointer) else { continue };
            settings.push(setting(&field.path, value.clone(), level));
            if field.inheritance == Inheritance::MostSpecific && level.extent == Extent::Whole {
                break;
            }
        }
    }

    // Add the filters in their order, without the header edits that others override.
    let rules: Vec<(&Rule, Extent)> = levels.iter().map(|it| (&*it.rule, it.extent)).collect();
    let mut applied: Vec<_> = applied_filters(&rules).collect();
    applied.sort_by_key(|filter| filter.kind.order());
    for filter in applied {
        let level = &levels[filter.level];
        let mut entry = level.data["filters"][filter.index].clone();
        if remove_edits(&mut entry[filter.kind.name], &filter.replaced_headers) {
            settings.push(setting("filters", entry, level));
        }
    }

    settings
}

fn setting(name: &str, value: Value, level: &SettingsLevel) -> Setting {
    Setting { name: name.to_owned(), value, from: level.id.clone() }
}

/// Removes the edits of these headers from a filter's settings. Returns `false` if that removed all
/// of its settings.
fn remove_edits(edits: &mut Value, names: &[&str]) -> bool {
    let is_named = |it: &Value| {
        let name = it.as_str().or_else(|| it["name"].as_str());
        name.is_some_and(|name| names.contains(&name))
    };

    let Some(lists) = edits.as_object_mut().filter(|it| !it.is_empty()) else { return true };
    for list in lists.values_mut().filter_map(Value::as_array_mut) {
        list.retain(|it| !is_named(it));
    }

    lists.retain(|_, list| list.as_array().is_none_or(|list| !list.is_empty()));
    !lists.is_empty()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::documents::document::rule_data_from_json;

    fn level(id: &str, data: Value) -> SettingsLevel {
        SettingsLevel::with_secrets(id, &rule_data_from_json(id, &data).unwrap().data).unwrap()
    }

    #[test]
    fn merged_settings_report_their_source_rule() {
        let header = |name: &str, value: &str| json!({ "name": name, "value": value });
        let edits = |headers: Value| json!({ "responseHeaders": { "set": headers } });
        let cors = |origin: &str| json!({ "cors": { "origins": [origin] } });
        let rule = json!({
            "targets": [{ "url": "http://a" }],
            "timeouts": { "request": "5s" },
            "limits": { "maxInFlight": 9 },
            "filters": [edits(json!([header("x-a", "1")])), cors("https://a")],
        });
        let site = json!({
            "site": {},
            "timeouts": { "request": "9s", "idle": "1m" },
            "limits": { "maxInFlight": 99 },
            "filters": [
                edits(json!([header("x-a", "2"), header("x-b", "2")])),
                cors("https://b"),
                { "access": { "deny": [{ "path": { "prefix": "/.git" } }] } },
            ],
        });

        let found = combined(&[level("shop", rule), level("all", site.clone())]);

        let of = |name: &str| -> Vec<(String, Value)> {
            let found = found.iter().filter(|it| it.name == name);
            found.map(|it| (it.from.clone(), it.value.clone())).collect()
        };
        assert_eq!(of("timeouts.request"), [("shop".to_owned(), json!("5s"))]);
        assert_eq!(of("timeouts.idle"), [("all".to_owned(), json!("1m"))]);
        assert_eq!(of("limits.maxInFlight").len(), 2);

        let expected = [
            ("all".to_owned(), site["filters"][2].clone()),
            ("shop".to_owned(), cors("https://a")),
            ("shop".to_owned(), edits(json!([header("x-a", "1")]))),
            ("all".to_owned(), edits(json!([header("x-b", "2")]))),
        ];
        assert_eq!(of("filters"), expected);
    }
}
