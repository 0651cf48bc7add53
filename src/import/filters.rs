//! Collects the filters of a rule, which may come from settings in several places.
//!
//! Invariant: each kind of filter occurs at most once without `when`, unless the kind may be
//! repeated.

use serde_json::{Map, Value, json};

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Filters(pub(super) Vec<Map<String, Value>>);

impl Filters {
    /// Adds a filter that applies to every request. Several `rewrite` filters are merged into one.
    pub(super) fn add(&mut self, key: &str, settings: Value) {
        if key == "rewrite" {
            let mut unconditional = self.0.iter_mut().filter(|filter| !filter.contains_key("when"));
            let existing = unconditional.find_map(|filter| filter.get_mut(key));
            if let (Some(Value::Object(existing)), Value::Object(further)) = (existing, &settings) {
                return existing.extend(further.clone());
            }
        }

        // A second filter of the same kind needs a `when`, so it gets one that always matches.
        if self.0.iter().any(|one| one.contains_key(key) && !one.contains_key("when")) {
            return self.add_when(key, settings, json!([{ "path": { "prefix": "/" } }]));
        }
        self.push(key, settings);
    }

    /// Adds a filter of a kind that may be repeated.
    pub(super) fn push(&mut self, key: &str, settings: Value) {
        self.0.push(Map::from_iter([(key.to_owned(), settings)]));
    }

    /// Replaces the filters of a kind.
    pub(super) fn set(&mut self, key: &str, settings: Value) {
        self.0.retain(|one| !one.contains_key(key));
        self.add(key, settings);
    }

    /// Adds a filter for requests that match one of these alternatives.
    pub(super) fn add_when(&mut self, key: &str, settings: Value, when: Value) {
        let entry = [(key.to_owned(), settings), ("when".to_owned(), when)];
        self.0.push(Map::from_iter(entry));
    }

    /// Sets, adds or removes a header: `key` is `requestHeaders` or `responseHeaders`.
    pub(super) fn header(&mut self, key: &str, edit: HeaderEdit, name: &str, value: &str) {
        let found =
            self.0.iter().position(|one| one.contains_key(key) && !one.contains_key("when"));
        let index = found.unwrap_or_else(|| {
            self.0.push(Map::from_iter([(key.to_owned(), json!({}))]));
            self.0.len() - 1
        });

        let name = name.to_ascii_lowercase();
        let (list, entry) = match edit {
            HeaderEdit::Set => ("set", json!({ "name": name, "value": value })),
            HeaderEdit::Add => ("add", json!({ "name": name, "value": value })),
            HeaderEdit::Remove => ("remove", json!(name)),
        };

        let settings = &mut self.0[index][key];
        match settings[list].as_array_mut() {
            Some(entries) => {
                // A rule may set or remove a header only once.
                entries.retain(|known| {
                    edit == HeaderEdit::Add || *known != entry && known["name"] != name
                });
                entries.push(entry);
            }
            None => settings[list] = json!([entry]),
        }
    }

    pub(super) fn has(&self, key: &str) -> bool {
        self.0.iter().any(|filter| filter.contains_key(key))
    }

    pub(super) fn has_protection(&self) -> bool {
        self.0.iter().any(is_protection)
    }

    /// Whether any filter has a condition on the client's address.
    pub(super) fn reads_client_address(&self) -> bool {
        json!(self.0).to_string().contains(r#""clientAddress":"#)
    }

    /// Adds a filter that refuses every request.
    pub(super) fn close(&mut self) {
        self.add("access", deny_all());
    }
}

/// Whether a filter refuses some clients.
pub(super) fn is_protection(filter: &Map<String, Value>) -> bool {
    ["access", "basicAuth", "forwardAuth", "clientCertificate"]
        .iter()
        .any(|key| filter.contains_key(*key))
}

/// The settings of an `access` filter that refuses every request, and so closes a rule.
pub fn deny_all() -> Value {
    json!({ "deny": [{ "path": { "prefix": "/" } }] })
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HeaderEdit {
    Set,
    Add,
    Remove,
}
