//! A set of annotations or ConfigMap keys. Reading a setting removes it, so that the untranslated
//! settings remain at the end.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::missing::Note;
use crate::syntax::fields::{boolean, text_of};

/// The settings that have not been read yet, and closing notes about invalid values.
#[derive(Clone, Debug, Default)]
pub(super) struct NginxSettings {
    pub(super) values: BTreeMap<String, String>,
    pub(super) invalid: Vec<Note>,
}

impl NginxSettings {
    /// Adds a setting, unless its value is empty.
    pub(super) fn insert(&mut self, name: &str, value: &Value) {
        match text_of(value) {
            Some(text) if text.trim().is_empty() => {}
            Some(text) => drop(self.values.insert(name.to_owned(), text.trim().to_owned())),
            None if value.is_null() => {}
            None => self.reject(name, &value.to_string()),
        }
    }

    pub(super) fn text(&mut self, name: &str) -> Option<String> {
        self.values.remove(name)
    }

    /// Takes a comma-separated list.
    pub(super) fn texts(&mut self, name: &str) -> Vec<String> {
        let text = self.text(name).unwrap_or_default();
        text.split(',').map(str::trim).filter(|part| !part.is_empty()).map(str::to_owned).collect()
    }

    /// Takes a boolean in any spelling that Go's `strconv.ParseBool` accepts.
    pub(super) fn flag(&mut self, name: &str) -> Option<bool> {
        self.parsed(name, boolean)
    }

    pub(super) fn number(&mut self, name: &str) -> Option<u64> {
        self.parsed(name, |text| text.parse().ok())
    }

    /// Takes a value, and rejects it if `parse` returns `None`.
    pub(super) fn parsed<T>(&mut self, name: &str, parse: impl Fn(&str) -> Option<T>) -> Option<T> {
        let text = self.text(name)?;
        let parsed = parse(&text);
        if parsed.is_none() {
            self.reject(name, &text);
        }
        parsed
    }

    pub(super) fn reject(&mut self, name: &str, value: &str) {
        let what = format!("{name}: invalid value {value}");
        self.invalid.push(Note::closing(what, "correct the value, or remove the setting"));
    }
}

/// Whether a space-separated list contains `name`. A `*` at the end of an entry matches any suffix.
pub(super) fn is_listed(name: &str, list: &str) -> bool {
    list.split_whitespace()
        .any(|entry| entry.strip_suffix('*').map_or(entry == name, |start| name.starts_with(start)))
}

/// Whether a value switches its feature off.
pub(super) fn is_off(value: &str) -> bool {
    ["false", "off", "0"].iter().any(|off| value.eq_ignore_ascii_case(off))
}
