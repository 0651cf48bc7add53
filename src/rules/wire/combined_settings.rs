//! What applies to the requests of a host: the settings of a rule together with those of its sites, each
//! with the place that it comes from.
//!
//! For people who ask. Works on documents, and says what `proxy::rules::policy` and `filters::combined` do.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use tradewind_model::ids::RuleId;

use super::document::rule_data_to_json;
use super::secrets::hide_json;
use crate::filters;

/// A rule or a site, and its data.
#[derive(Clone, Debug)]
pub struct Level {
    pub id: String,
    pub data: Value,
}

impl Level {
    /// Of a stored rule, without its passwords; none where this release cannot read it.
    pub fn of(id: &RuleId, data: &[u8]) -> Option<Level> {
        let mut data = rule_data_to_json(data).ok()?;
        hide_json(&mut data);
        Some(Level { id: id.to_string(), data })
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

/// The settings of these levels together, the most specific first.
pub fn combined(levels: &[Level]) -> Vec<Setting> {
    let mut settings = Vec::new();
    for name in FIRST_COUNTS {
        let path = format!("/{}", name.replace('.', "/"));
        let given = levels.iter().find_map(|it| Some((it, it.data.pointer(&path)?)));
        settings.extend(given.map(|(level, value)| setting(name, value.clone(), level)));
    }
    for level in levels {
        let most = level.data.pointer("/limits/maxInFlight");
        settings.extend(most.map(|most| setting("limits.maxInFlight", most.clone(), level)));
    }
    for kind in filters::names() {
        of_kind(kind, levels, &mut settings);
    }
    settings
}

fn setting(name: &str, value: Value, level: &Level) -> Setting {
    Setting { name: name.to_owned(), value, from: level.id.clone() }
}

/// The filters of one kind that apply.
fn of_kind(kind: &str, levels: &[Level], settings: &mut Vec<Setting>) {
    let mut named: Vec<String> = Vec::new();
    for level in levels {
        let of_kind = level.data["filters"].as_array().into_iter().flatten();
        let of_kind = of_kind.filter_map(|filter| Some((filter, filter.get(kind)?)));
        let (mut is_settled, mut names) = (false, Vec::new());
        for (filter, value) in of_kind {
            let mut value = value.clone();
            if kind.ends_with("Headers") && !without(&mut value, &named) {
                continue;
            }
            let when = filter.get("when");
            if when.is_none() {
                is_settled = true;
                names.extend(edited(&value));
            }
            let mut shown = Map::from_iter([(kind.to_owned(), value)]);
            shown.extend(when.map(|when| ("when".to_owned(), when.clone())));
            settings.push(setting("filters", Value::Object(shown), level));
        }
        named.extend(names);
        if is_settled && ONE_COUNTS.contains(&kind) {
            return;
        }
    }
}

/// The names of the headers that a filter edits.
fn edited(edits: &Value) -> Vec<String> {
    let lists = ["set", "add", "remove"].iter().filter_map(|key| edits[key].as_array()).flatten();
    lists.filter_map(|it| it.as_str().or_else(|| it["name"].as_str())).map(str::to_owned).collect()
}

/// Takes the edits of these headers away; returns whether anything is left.
fn without(edits: &mut Value, names: &[String]) -> bool {
    let is_named = |it: &Value| {
        let name = it.as_str().or_else(|| it["name"].as_str());
        name.is_some_and(|name| names.iter().any(|known| known == name))
    };
    let Value::Object(lists) = edits else { return false };
    for list in lists.values_mut().filter_map(Value::as_array_mut) {
        list.retain(|it| !is_named(it));
    }
    lists.retain(|_, list| list.as_array().is_none_or(|list| !list.is_empty()));
    !lists.is_empty()
}

/// Settings of which the most specific one counts.
const FIRST_COUNTS: [&str; 14] = [
    "timeouts.connect",
    "timeouts.perTry",
    "timeouts.request",
    "timeouts.idle",
    "timeouts.total",
    "retry.attempts",
    "retry.on",
    "retry.hedge",
    "retry.methods",
    "retry.grpcStatuses",
    "retry.budget.percent",
    "retry.budget.minPerSecond",
    "retry.budget.window",
    "limits.maxRequestBody",
];

/// Filters of which the most specific one without conditions settles the matter.
const ONE_COUNTS: [&str; 3] = ["cors", "rewrite", "accessLog"];

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn level(id: &str, data: Value) -> Level {
        Level { id: id.to_owned(), data }
    }

    #[test]
    fn each_setting_has_the_place_that_it_comes_from() {
        let header = |name: &str, value: &str| json!({ "name": name, "value": value });
        let edits = |headers: Value| json!({ "responseHeaders": { "set": headers } });
        let cors = |origin: &str| json!({ "cors": { "origins": [origin] } });
        let rule = json!({
            "timeouts": { "request": "5s" },
            "limits": { "maxInFlight": 9 },
            "filters": [edits(json!([header("x-a", "1")])), cors("https://a")],
        });
        let site = json!({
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
