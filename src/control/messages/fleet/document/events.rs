//! A rule's event counters in the fleet document. Their keys and their schema come from the table
//! `RuleCounter`.

use std::borrow::Cow;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use tradewind_model::reports::rule_counts::{RuleCounter, RuleCounts};

/// The event counts of the last minute, as further keys of a rule.
#[derive(Default, Serialize, Deserialize)]
pub struct RecentEvents(Map<String, Value>);

impl RecentEvents {
    /// Lists the counters that are above 0 or `expected`. A nested object has all of its counters
    /// or none.
    pub(crate) fn new(counts: &RuleCounts, expected: &[RuleCounter]) -> RecentEvents {
        let is_shown = |key| {
            let mut group = RuleCounter::ALL.into_iter().filter(|it| keys(*it).0 == key);
            group.any(|counter| counts[counter] > 0 || expected.contains(&counter))
        };

        let mut events = Map::new();
        for counter in RuleCounter::ALL {
            let (key, nested) = keys(counter);
            if is_shown(key) {
                let value = events.entry(key).or_insert(Value::Null);
                let count = if let Some(nested) = nested { &mut value[nested] } else { value };
                *count = counts[counter].into();
            }
        }
        RecentEvents(events)
    }
}

impl JsonSchema for RecentEvents {
    fn schema_name() -> Cow<'static, str> {
        "RecentEvents".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        let mut properties = json!({});
        for counter in RuleCounter::ALL {
            let description = format!("{} Counted over the last minute.", counter.description());
            let count = json!({ "type": "integer", "minimum": 0, "description": description });
            match keys(counter) {
                (key, None) => properties[key] = count,
                (key, Some(nested)) => {
                    let group = &mut properties[key];
                    group["type"] = json!("object");
                    group["properties"][nested] = count;
                    let names = group["properties"].as_object().into_iter().flat_map(Map::keys);
                    group["required"] = names.cloned().collect();
                }
            }
        }
        json_schema!({ "type": "object", "properties": properties })
    }
}

/// A counter's key in the rule, and its key in the nested object if it is in one.
fn keys(counter: RuleCounter) -> (&'static str, Option<&'static str>) {
    let path = counter.as_str();
    path.split_once('.').map_or((path, None), |(key, nested)| (key, Some(nested)))
}
