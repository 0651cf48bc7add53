//! Hides a rule's secrets from clients that may not write the rule. The secrets are:
//! - password hashes
//! - the header values and `send` texts of health checks
//! - the values that `requestHeaders` and `groupHeaders` send, unless they are only placeholders
//! - the values with which `access` and `when` compare a header or a query parameter
//!
//! A header's name never decides, because any header can carry a key. Names and `match` stay
//! visible. A write refuses the placeholder `…` (`syntax::hidden`).

use std::collections::BTreeSet;

use bytes::Bytes;
use prost::Message;
use serde_json::{Map, Value};
use tradewind_proto::v1 as proto;

use super::version::{RuleVersion, RuleVersions};
use crate::filters::has_only_placeholders;
use crate::syntax::descriptor::rule_data;
use crate::syntax::hidden::HIDDEN;
use crate::syntax::message;
use crate::syntax::tree::Tree;

/// Replaces each secret in a rule with `…`. `sees` receives the rule's id and the data of one
/// version, and returns whether the client may see that version's secrets.
pub fn hide(stored: &mut proto::StoredRule, sees: impl Fn(&str, &Bytes) -> bool) {
    let Some(proto::Rule { id, data }) = &mut stored.rule else { return };
    if let Some(data) = data
        && may_have_secrets(data)
    {
        let encoded = data.encode_to_vec().into();
        if !sees(id, &encoded) {
            // Decoding cannot fail, because `hidden` encodes the same message.
            *data = proto::RuleData::decode(hidden(&encoded)).unwrap_or_default();
        }
    }

    if let Some(rollout) = &mut stored.rollout
        && !sees(id, &rollout.next)
    {
        rollout.next = hidden(&rollout.next);
    }
}

/// Replaces the secrets with `…` in all rules that a JSON value contains.
pub fn hide_json(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(hide_json),
        Value::Object(entries) => {
            hide_in(entries);
            entries.values_mut().for_each(hide_json);
        }
        _ => {}
    }
}

/// Whether there is anything to hide in the data of a rule, in either version of a rollout.
pub fn has_secrets(data: &Bytes) -> bool {
    let versions = RuleVersions::of(data);
    let mut messages = versions.iter().filter_map(RuleVersion::message);
    messages.any(|it| may_have_secrets(it) && !secrets(&mut json(&it.encode_to_vec())).is_empty())
}

/// Whether the data of a rule has `…` in place of its secrets.
pub fn is_hidden(data: &Bytes) -> bool {
    let is_placeholder = |secret: &&mut Value| match secret.as_array() {
        Some(users) => **secret == names_only(users),
        None => **secret == HIDDEN,
    };
    secrets(&mut json(data)).iter().any(is_placeholder)
}

/// A cheap test that spares most rules the conversion to JSON.
fn may_have_secrets(data: &proto::RuleData) -> bool {
    !data.filters.is_empty() || data.health.is_some()
}

/// The JSON form of a rule's data. It is empty if the data cannot be decoded.
fn json(data: &[u8]) -> Map<String, Value> {
    match message::decode(rule_data(), data).map(Value::from) {
        Ok(Value::Object(entries)) => entries,
        _ => Map::new(),
    }
}

fn hidden(data: &Bytes) -> Bytes {
    let mut shown = json(data);
    if secrets(&mut shown).is_empty() {
        return data.clone();
    }

    hide_in(&mut shown);
    message::encode(rule_data(), &Tree::from(&Value::Object(shown))).into()
}

fn hide_in(data: &mut Map<String, Value>) {
    for secret in secrets(data) {
        *secret = match secret.as_array() {
            Some(users) => names_only(users),
            None => HIDDEN.into(),
        };
    }
}

/// The secrets in a rule's data. Each is a string, or the list of `basicAuth.users`.
fn secrets(data: &mut Map<String, Value>) -> Vec<&mut Value> {
    let mut found = Vec::new();
    for (key, value) in data {
        match key.as_str() {
            "filters" => items(value).for_each(|filter| add_of_filter(filter, &mut found)),
            "health" => fields(value).for_each(|(_, check)| add_of_check(check, &mut found)),
            _ => {}
        }
    }

    found.retain(|secret| **secret != "");
    found
}

fn add_of_filter<'v>(filter: &'v mut Value, found: &mut Vec<&'v mut Value>) {
    for (kind, settings) in fields(filter) {
        match kind {
            "basicAuth" => found.extend(settings.get_mut("users")),
            "requestHeaders" | "groupHeaders" => {
                let headers = fields(settings).flat_map(|(_, list)| items(list));
                let values = headers.flat_map(fields).filter(|(key, text)| is_literal(key, text));
                found.extend(values.map(|(_, text)| text));
            }
            "access" => fields(settings).for_each(|(_, list)| add_of_conditions(list, found)),
            "when" => add_of_conditions(settings, found),
            _ => {}
        }
    }
}

/// Whether this field of an edited header is a value with literal text.
fn is_literal(key: &str, text: &Value) -> bool {
    let text = text.as_str().unwrap_or_default();
    matches!(key, "value" | "template") && !has_only_placeholders(text, key == "template")
}

fn add_of_conditions<'v>(list: &'v mut Value, found: &mut Vec<&'v mut Value>) {
    for (key, condition) in items(list).flat_map(fields) {
        match key {
            "headers" | "query" => found.extend(fields(condition).map(|(_, text)| text)),
            "headerText" | "queryText" => {
                let compared = items(condition).flat_map(fields);
                let texts = compared.filter(|(key, text)| *key != "name" && text.is_string());
                found.extend(texts.map(|(_, text)| text));
            }
            "not" => add_of_conditions(condition, found),
            _ => {}
        }
    }
}

fn add_of_check<'v>(check: &'v mut Value, found: &mut Vec<&'v mut Value>) {
    for (key, value) in fields(check) {
        match key {
            "headers" => found.extend(fields(value).map(|(_, text)| text)),
            "send" => found.push(value),
            _ => {}
        }
    }
}

/// The items of a list. Any other value has none.
fn items(list: &mut Value) -> impl Iterator<Item = &mut Value> {
    list.as_array_mut().into_iter().flatten()
}

/// The keys and values of a mapping. Any other value has none.
fn fields(mapping: &mut Value) -> impl Iterator<Item = (&str, &mut Value)> {
    mapping.as_object_mut().into_iter().flatten().map(|(key, value)| (key.as_str(), value))
}

/// Returns `NAME:…` once for each user. A user may have two passwords, but duplicate lines would
/// make the list invalid.
fn names_only(users: &[Value]) -> Value {
    let mut seen = BTreeSet::new();
    let lines = users.iter().filter_map(Value::as_str);
    let names = lines.map(|line| line.split(':').next().unwrap_or_default());
    names.filter(|name| seen.insert(*name)).map(|name| format!("{name}:{HIDDEN}")).collect()
}

#[cfg(test)]
#[path = "../tests/secrets.rs"]
mod tests;
