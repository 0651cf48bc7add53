//! A mapping of which every key is either used or reported.
//!
//! Files, labels and flags write the same settings in different forms: names in any case, and numbers
//! and flags in quotes. This reads all of them.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

/// The keys that nobody has taken yet.
#[derive(Clone, Debug, Default)]
pub(crate) struct Fields(Map<String, Value>);

impl Fields {
    /// Of a mapping. Labels write `tls=true` for an empty one.
    pub(crate) fn of(value: Value) -> Fields {
        match value {
            Value::Object(entries) => Fields(entries),
            _ => Fields::default(),
        }
    }

    /// Takes a value out, if it says anything.
    pub(crate) fn take(&mut self, name: &str) -> Option<Value> {
        let key = self.0.keys().find(|key| key.eq_ignore_ascii_case(name))?.clone();
        self.0.remove(&key).filter(|value| !value.is_null())
    }

    /// A text; numbers and flags are texts without quotes.
    pub(crate) fn text(&mut self, name: &str) -> Option<String> {
        self.take(name).and_then(|value| text_of(&value))
    }

    pub(crate) fn flag(&mut self, name: &str) -> bool {
        self.text(name).is_some_and(|text| text.eq_ignore_ascii_case("true"))
    }

    /// A mapping; also an empty one that is only switched on.
    pub(crate) fn section(&mut self, name: &str) -> Option<Fields> {
        let value = self.take(name)?;
        let is_off = text_of(&value).is_some_and(|text| text.eq_ignore_ascii_case("false"));
        (!is_off).then(|| Fields::of(value))
    }

    /// The entries of a mapping by their names.
    pub(crate) fn entries(&mut self, name: &str) -> BTreeMap<String, Value> {
        match self.take(name) {
            Some(Value::Object(entries)) => entries.into_iter().collect(),
            _ => BTreeMap::new(),
        }
    }

    /// Takes keys that say nothing here.
    pub(crate) fn ignore(&mut self, names: &[&str]) {
        for name in names {
            self.take(name);
        }
    }

    /// What is left and would have an effect: keys that are off or empty have none.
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

    /// The keys that are left, whatever their values are.
    pub(crate) fn into_keys(self) -> impl Iterator<Item = String> {
        self.0.into_iter().map(|(key, _)| key)
    }
}

/// A boolean in one of the spellings of Go's `strconv.ParseBool`.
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
    fn settings_are_the_same_in_files_and_labels() {
        let forms = [
            json!({ "priority": 7, "tls": {}, "off": false }),
            json!({ "PRIORITY": "7", "tls": "true", "off": "false" }),
        ];
        for form in forms {
            let mut fields = Fields::of(form);
            assert_eq!(fields.text("priority").as_deref(), Some("7"));
            assert!(fields.section("tls").is_some());
            assert!(fields.rest().is_empty());
        }
    }
}
