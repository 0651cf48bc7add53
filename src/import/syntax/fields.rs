//! Reads a mapping of settings key by key, so that unused keys can be reported.
//!
//! Files, labels and flags write the same settings in different forms. Names are therefore
//! case-insensitive, and numbers and booleans may be quoted.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

/// The entries of a mapping that have not been read yet.
#[derive(Clone, Debug, Default)]
pub(crate) struct UnreadFields(Map<String, Value>);

impl UnreadFields {
    /// Wraps a mapping. Any other value is treated as an empty mapping, as in the label `tls=true`.
    pub(crate) fn of(value: Value) -> UnreadFields {
        match value {
            Value::Object(entries) => UnreadFields(entries),
            _ => UnreadFields::default(),
        }
    }

    /// Removes and returns a value. Null is treated as absent.
    pub(crate) fn take(&mut self, name: &str) -> Option<Value> {
        let key = self.0.keys().find(|key| key.eq_ignore_ascii_case(name))?.clone();
        self.0.remove(&key).filter(|value| !value.is_null())
    }

    /// Takes a string, number or boolean as text.
    pub(crate) fn text(&mut self, name: &str) -> Option<String> {
        self.take(name).and_then(|value| text_of(&value))
    }

    pub(crate) fn flag(&mut self, name: &str) -> bool {
        self.text(name).is_some_and(|text| text.eq_ignore_ascii_case("true"))
    }

    /// Takes a nested mapping. `true` yields an empty mapping, and `false` yields `None`.
    pub(crate) fn section(&mut self, name: &str) -> Option<UnreadFields> {
        let value = self.take(name)?;
        let is_off = text_of(&value).is_some_and(|text| text.eq_ignore_ascii_case("false"));
        (!is_off).then(|| UnreadFields::of(value))
    }

    /// Takes a nested mapping, and returns its entries.
    pub(crate) fn entries(&mut self, name: &str) -> BTreeMap<String, Value> {
        match self.take(name) {
            Some(Value::Object(entries)) => entries.into_iter().collect(),
            _ => BTreeMap::new(),
        }
    }

    /// Discards keys that do not matter for the translation.
    pub(crate) fn ignore(&mut self, names: &[&str]) {
        for name in names {
            self.take(name);
        }
    }

    /// Returns the unread entries, except those that are false or empty and so have no effect.
    pub(crate) fn rest(self) -> Vec<(String, Value)> {
        let has_effect = |value: &Value| match value {
            Value::Null | Value::Bool(false) => false,
            Value::String(text) => !text.is_empty() && !text.eq_ignore_ascii_case("false"),
            Value::Array(items) => !items.is_empty(),
            Value::Object(entries) => !entries.is_empty(),
            Value::Bool(true) | Value::Number(_) => true,
        };
        self.0.into_iter().filter(|(_, value)| has_effect(value)).collect()
    }

    /// Returns all unread keys, regardless of their values.
    pub(crate) fn into_keys(self) -> impl Iterator<Item = String> {
        self.0.into_iter().map(|(key, _)| key)
    }
}

/// Parses a boolean in one of the spellings of Go's `strconv.ParseBool`.
pub(crate) fn boolean(text: &str) -> Option<bool> {
    match text.trim().to_ascii_lowercase().as_str() {
        "true" | "t" | "1" => Some(true),
        "false" | "f" | "0" => Some(false),
        _ => None,
    }
}

/// A scalar as text.
pub(crate) fn text_of(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(number) => Some(number.to_string()),
        Value::Bool(flag) => Some(flag.to_string()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn settings_parse_identically_from_files_and_labels() {
        let forms = [
            json!({ "priority": 7, "tls": {}, "off": false }),
            json!({ "PRIORITY": "7", "tls": "true", "off": "false" }),
        ];
        for form in forms {
            let mut fields = UnreadFields::of(form);
            assert_eq!(fields.text("priority").as_deref(), Some("7"));
            assert!(fields.section("tls").is_some());
            assert!(fields.rest().is_empty());
        }
    }
}
