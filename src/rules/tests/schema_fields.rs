//! The fields of a rule's data as the JSON Schema describes them, for tests that follow the schema.

use std::sync::LazyLock;

use serde_json::Value;

use crate::documents::json_schema::json_schema;
use crate::filters;
use crate::syntax::descriptor::{MESSAGES, MessageType};

/// The definition of a rule's `data`.
pub(super) const RULE_DATA: &str = "RuleData";

static DEFINITIONS: LazyLock<Value> = LazyLock::new(|| json_schema()["definitions"].take());

/// A property of one of the schema's definitions.
pub(super) struct SchemaField {
    pub(super) definition: String,
    pub(super) key: String,
    pub(super) keywords: &'static Value,
}

impl SchemaField {
    pub(super) fn of(definition: &str, key: &str) -> SchemaField {
        let keywords = &DEFINITIONS[definition]["properties"][key];
        assert!(keywords.is_object(), "{definition} has no field {key:?}");
        SchemaField { definition: definition.to_owned(), key: key.to_owned(), keywords }
    }

    /// The fields of a definition: filters in the order in which they run, and other fields in the
    /// order of `rule.proto`.
    pub(super) fn all_of(definition: &str) -> Vec<SchemaField> {
        let order = match definition {
            "Filter" => ["when"].into_iter().chain(filters::names()).collect(),
            _ => MESSAGES.named(definition).map(MessageType::keys).unwrap_or_default(),
        };

        let properties = DEFINITIONS[definition]["properties"].as_object().unwrap();
        let mut keys: Vec<&String> = properties.keys().collect();
        keys.sort_by_key(|key| order.iter().position(|it| it == key).unwrap_or(order.len()));
        keys.into_iter().map(|key| SchemaField::of(definition, key)).collect()
    }

    /// Every field that can occur in a rule's data.
    pub(super) fn all() -> impl Iterator<Item = SchemaField> {
        let names = DEFINITIONS.as_object().unwrap().keys();
        let names = names.filter(|name| !matches!(name.as_str(), "Rule" | "RuleUnderItsId"));
        names.flat_map(|name| SchemaField::all_of(name))
    }

    /// The field's unique name, such as `Cache.ttl`.
    pub(super) fn name(&self) -> String {
        format!("{}.{}", self.definition, self.key)
    }

    pub(super) fn is_list(&self) -> bool {
        self.keywords.get("items").is_some()
    }

    pub(super) fn is_required(&self) -> bool {
        let required = DEFINITIONS[&self.definition]["required"].as_array();
        required.is_some_and(|keys| keys.iter().any(|key| *key == self.key))
    }

    /// The schema of the field's value, or of its items if it is a list.
    pub(super) fn value_schema(&self) -> &'static Value {
        self.keywords.get("items").unwrap_or(self.keywords)
    }

    /// The definition that the field's value or items follow, if they have fields of their own.
    pub(super) fn inner_definition(&self) -> Option<&'static str> {
        self.value_schema()["allOf"][0]["$ref"].as_str()?.strip_prefix("#/definitions/")
    }

    /// The words or numbers that editors offer for the field's value or items.
    pub(super) fn choices(&self) -> &'static [Value] {
        let schema = self.value_schema();
        let choices = schema.get("enum").unwrap_or(&schema["anyOf"][0]["enum"]);
        choices.as_array().map_or(&[], Vec::as_slice)
    }

    /// The strings in the field's example, default and choices.
    pub(super) fn suggested_strings(&self) -> Vec<Value> {
        let mut values = self.choices().to_vec();
        for value in [&self.keywords["examples"][0], &self.keywords["default"]] {
            match value {
                Value::Array(items) => values.extend(items.iter().cloned()),
                Value::Object(entries) => values.extend(entries.values().cloned()),
                one => values.push(one.clone()),
            }
        }

        values.retain(Value::is_string);
        values
    }
}
