//! Reads a mapping of Traefik's settings, and tracks the keys that were not understood.
//!
//! Files, labels and flags write the same settings in different forms: names in any case,
//! comma-separated lists, and quoted numbers. Invariant: [`TraefikSettings::unknown`] reports every key
//! that was not read, or whose value has the wrong type.

use std::str::FromStr;

use serde_json::{Map, Value};

use crate::missing::Note;
use crate::syntax::fields::{boolean, text_of};

/// A mapping of Traefik's settings. Reading a key removes it, so that unknown keys remain.
#[derive(Clone, Debug, Default)]
pub(super) struct TraefikSettings {
    entries: Map<String, Value>,
    /// Keys whose values could not be read.
    unreadable: Vec<String>,
}

impl TraefikSettings {
    /// Wraps a mapping. `true` is treated as an empty mapping, as in the label `tls=true`.
    pub(super) fn of(value: Value) -> TraefikSettings {
        let mut settings = TraefikSettings::default();
        match value {
            Value::Object(entries) => settings.entries = entries,
            value if !has_effect(&value) || flag_of(&value) == Some(true) => {}
            _ => settings.unreadable.push("its content".to_owned()),
        }
        settings
    }

    pub(super) fn take(&mut self, name: &str) -> Option<Value> {
        let key = self.entries.keys().find(|key| key.eq_ignore_ascii_case(name))?.clone();
        self.entries.remove(&key).filter(|value| !value.is_null())
    }

    /// Takes a value and converts it. If the conversion fails, the key is recorded as unreadable.
    pub(super) fn read<T>(
        &mut self,
        name: &str,
        convert: impl FnOnce(&Value) -> Option<T>,
    ) -> Option<T> {
        let converted = convert(&self.take(name)?);
        if converted.is_none() {
            self.unreadable.push(name.to_owned());
        }
        converted
    }

    /// Takes a text. An empty text is treated as absent.
    pub(super) fn text(&mut self, name: &str) -> Option<String> {
        self.read(name, text_of).filter(|text| !text.is_empty())
    }

    pub(super) fn flag(&mut self, name: &str) -> bool {
        self.optional_flag(name).unwrap_or(false)
    }

    pub(super) fn optional_flag(&mut self, name: &str) -> Option<bool> {
        self.read(name, flag_of)
    }

    pub(super) fn number(&mut self, name: &str) -> Option<u64> {
        self.parsed(name)
    }

    pub(super) fn parsed<T: FromStr>(&mut self, name: &str) -> Option<T> {
        let parsed = self.text(name)?.trim().parse().ok();
        if parsed.is_none() {
            self.unreadable.push(name.to_owned());
        }
        parsed
    }

    pub(super) fn list(&mut self, name: &str) -> Vec<Value> {
        match self.take(name) {
            Some(Value::Array(items)) => items,
            // Labels number their entries, as in `servers[0].url`.
            Some(Value::Object(entries)) if entries.keys().all(|key| is_index(key)) => {
                entries.into_iter().map(|(_, value)| value).collect()
            }
            Some(value) => vec![value],
            None => Vec::new(),
        }
    }

    /// Takes a list of texts, and splits comma-separated entries.
    pub(super) fn texts(&mut self, name: &str) -> Vec<String> {
        let mut texts = Vec::new();
        for item in self.list(name) {
            match text_of(&item) {
                Some(text) => texts.extend(text.split(',').map(|part| part.trim().to_owned())),
                None => self.unreadable.push(name.to_owned()),
            }
        }
        texts.retain(|text| !text.is_empty());
        texts
    }

    /// Takes a mapping, unless it is switched off. The caller reports its unknown keys.
    pub(super) fn section(&mut self, name: &str) -> Option<TraefikSettings> {
        self.take(name).filter(|value| flag_of(value) != Some(false)).map(TraefikSettings::of)
    }

    /// Takes a mapping whose keys are names that the user has chosen.
    pub(super) fn entries(&mut self, name: &str) -> Map<String, Value> {
        match self.take(name) {
            Some(Value::Object(entries)) => return entries,
            Some(value) if has_effect(&value) => self.unreadable.push(name.to_owned()),
            _ => {}
        }
        Map::new()
    }

    /// Takes the names and texts of a mapping, such as headers.
    pub(super) fn pairs(&mut self, name: &str) -> Vec<(String, String)> {
        let mut pairs = Vec::new();
        for (key, value) in self.entries(name) {
            match text_of(&value) {
                Some(text) => pairs.push((key, text)),
                None if value.is_null() => pairs.push((key, String::new())),
                None => self.unreadable.push(format!("{name}.{key}")),
            }
        }
        pairs
    }

    /// Takes a key, and returns whether it is neither switched off nor empty.
    pub(super) fn is_set(&mut self, name: &str) -> bool {
        self.take(name).is_some_and(|value| has_effect(&value))
    }

    /// Takes `observability` of a router or an entry point, and returns its `accessLogs`.
    pub(super) fn access_logs(&mut self) -> Option<bool> {
        self.section("observability")?.optional_flag("accessLogs")
    }

    /// Takes keys that affect neither routing nor protection.
    pub(super) fn ignore(&mut self, names: &[&str]) {
        for name in names {
            self.take(name);
        }
    }

    /// Takes all keys that are not switched off, including empty ones such as `compress: {}`.
    pub(super) fn switched_on(&mut self) -> Vec<(String, Value)> {
        let entries = std::mem::take(&mut self.entries).into_iter();
        entries.filter(|(_, value)| !value.is_null() && flag_of(value) != Some(false)).collect()
    }

    /// Returns a note that closes the route for each unread or unreadable key.
    pub(super) fn unknown(self, location: &str) -> Vec<Note> {
        let left = self.entries.iter().filter(|(_, value)| !value.is_null());
        let left = left.map(|(key, _)| Note::unknown(&format!("{location}, {key}")));
        let unreadable = self.unreadable.iter().map(|key| {
            let what = format!("{location}, {key}: invalid value");
            Note::closing(what, "correct the value, and import again")
        });
        left.chain(unreadable).collect()
    }
}

fn is_index(key: &str) -> bool {
    key.parse::<u32>().is_ok()
}

/// Reads a flag in the spellings that Go accepts.
fn flag_of(value: &Value) -> Option<bool> {
    boolean(&text_of(value)?)
}

fn has_effect(value: &Value) -> bool {
    match value {
        Value::Null => false,
        Value::String(text) if text.is_empty() => false,
        Value::Array(items) => !items.is_empty(),
        Value::Object(entries) => !entries.is_empty(),
        scalar => flag_of(scalar) != Some(false),
    }
}
