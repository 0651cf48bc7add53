//! The JSON Schema of rule files, for editors: keys and types from the descriptors, descriptions,
//! defaults and examples from the comments of `rule.proto`, and formats from `constraints`. The
//! manual's field tables are generated from the schema.
//!
//! The schema uses draft 7, which all common editors support.
//!
//! Invariant: the schema accepts every document that `tradewind validate` accepts. The reverse does
//! not hold: only `validate` checks the syntax of hosts, paths and expressions, and most conflicts
//! between fields.

mod constraints;

use serde_json::{Map, Value, json};

use crate::documents::document::METADATA_KEYS;
use crate::syntax::descriptor::{FieldDescriptor, FieldKind, MessageType};
use crate::syntax::tree::Tree;
use crate::syntax::{comments, descriptor};

/// The schema of one YAML or JSON document with rules.
pub fn json_schema() -> Value {
    let mut definitions = Map::new();
    define(descriptor::rule_data(), &mut definitions);
    constraints::define_variants(&mut definitions);
    definitions.insert("Rule".to_owned(), entry(&["id", "data"]));
    definitions.insert("RuleUnderItsId".to_owned(), entry(&["data"]));

    // As in `documents::document`, rules are keyed by id if all values are mappings and one has `data`.
    let is_by_id = json!({
        "type": "object",
        "additionalProperties": { "type": "object" },
        "not": { "additionalProperties": { "not": { "required": ["data"] } } },
    });

    json!({
        "$schema": "http://json-schema.org/draft-07/schema#",
        "title": "Tradewind rules",
        "description": "One rule, a list of rules, or the output of GET /v1/configuration.",
        "if": { "type": "array" },
        "then": { "items": reference("Rule") },
        "else": {
            "if": is_by_id,
            "then": { "additionalProperties": reference("RuleUnderItsId") },
            "else": reference("Rule"),
        },
        "definitions": definitions,
    })
}

/// The schema of a rule with these required keys, and with the optional metadata that commands and
/// nodes print.
fn entry(keys: &[&str]) -> Value {
    let rule = descriptor::rule();
    let fields = keys.iter().filter_map(|key| rule.field(key));
    let properties: Map<String, Value> =
        fields.map(|field| (field.name.clone(), property(rule, field))).collect();

    json!({
        "type": "object",
        "description": comments::description(rule, None),
        "properties": properties,
        // A pattern allows the metadata keys without making editors suggest them.
        "patternProperties": { format!("^({})$", METADATA_KEYS.join("|")): {} },
        "additionalProperties": false,
        // Require nothing of a temporary rule in a node's output, because it is ignored.
        "if": { "required": ["overlay"], "not": { "required": ["data"] } },
        "else": {
            "required": keys,
            "patternProperties": { "^(version|expectedVersion)$": { "type": "integer", "minimum": 1 } },
        },
    })
}

/// Adds the definition of a message, and of all messages inside it.
fn define(message: &MessageType, definitions: &mut Map<String, Value>) {
    if definitions.contains_key(&message.name) {
        return;
    }

    let properties: Map<String, Value> =
        message.declared().map(|field| (field.name.clone(), property(message, field))).collect();
    let mut definition = json!({
        "type": "object",
        "description": comments::description(message, None),
        "properties": properties,
        "additionalProperties": false,
    });

    if let Some(field) = message.plain_list() {
        // Both the plain list and protobuf's wrapper message are valid.
        definition = extended(definition, Some(property(message, field)));
        definition["type"] = json!(["array", "object"]);
        definition["required"] = json!([field.name]);
    }

    definitions
        .insert(message.name.clone(), extended(definition, constraints::of_message(message)));
    for inner in message.declared().filter_map(FieldDescriptor::message) {
        define(inner, definitions);
    }
}

fn property(message: &MessageType, field: &FieldDescriptor) -> Value {
    let one = match (field.message(), &field.kind) {
        // Draft 7 ignores keywords beside a `$ref`, so the reference is wrapped in `allOf`.
        (Some(inner), _) => json!({ "allOf": [reference(&inner.name)] }),
        (_, FieldKind::Map(_)) => {
            json!({ "type": "object", "additionalProperties": { "type": "string" } })
        }
        (_, FieldKind::Number) => json!({ "type": "integer", "minimum": 0, "maximum": u32::MAX }),
        (_, FieldKind::Flag) => json!({ "type": "boolean" }),
        _ => json!({ "type": "string" }),
    };
    let one = extended(one, constraints::of_value(message, field));

    let mut property = if field.is_list() { json!({ "type": "array", "items": one }) } else { one };
    if constraints::needs_items(message, field) {
        property["minItems"] = json!(1);
    }

    property["description"] = json!(description(message, field));
    if let Some(default) = default(message, field) {
        property["default"] = default;
    }

    // Mappings and booleans need no example, because editors complete them anyway.
    if field.message().is_none() && !matches!(field.kind, FieldKind::Flag) {
        let example = comments::field_example(message, field);
        property = extended(property, example.map(|it| json!({ "examples": [Value::from(it)] })));
    }

    property
}

/// A field's description, followed by its default, because editors show only the description.
fn description(message: &MessageType, field: &FieldDescriptor) -> String {
    let description = comments::description(message, Some(field)).unwrap_or_default();
    match comments::field_default(message, field) {
        Some(Tree::Text(default)) => format!("{description} Defaults to \"{default}\"."),
        Some(default) => format!("{description} Defaults to `{}`.", default.inline()),
        None => description.to_owned(),
    }
}

/// The value that has the same effect as omitting the field, if there is one.
fn default(message: &MessageType, field: &FieldDescriptor) -> Option<Value> {
    if let Some(default) = comments::field_default(message, field) {
        return Some(Value::from(default.clone()));
    }

    // Protobuf does not distinguish an omitted boolean from `false`, unless it is `optional`. Some
    // booleans are constrained to be `true`, though.
    let is_plain_flag = matches!(field.kind, FieldKind::Flag) && !field.optional;
    let is_constrained = constraints::of_value(message, field).is_some();
    (is_plain_flag && !is_constrained).then_some(Value::Bool(false))
}

/// Adds the keywords of `more` to a schema, overwriting existing ones.
fn extended(mut schema: Value, more: Option<Value>) -> Value {
    if let (Value::Object(keywords), Some(Value::Object(more))) = (&mut schema, more) {
        keywords.extend(more);
    }
    schema
}

fn reference(name: &str) -> Value {
    json!({ "$ref": format!("#/definitions/{name}") })
}

#[cfg(test)]
#[path = "../../tests/rule_json_schema.rs"]
mod tests;
