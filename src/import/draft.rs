//! A rule in the making: what is known of it before it is checked.

use serde_json::{Map, Value, json};

use super::alternative::Alternative;
use super::filters::Filters;
use super::missing::Note;
use super::order::Order;
use crate::schema::problems::Problems;
use crate::wire::rules::document::{ParsedRule, rules_from_yaml_or_json};

/// A rule that another configuration stands for.
#[derive(Clone, Debug, Default)]
pub(crate) struct Draft {
    /// What its id is made from.
    pub(super) name: String,
    /// Where it comes from, for people.
    pub(super) source: String,
    /// Sorted; none for all.
    pub(super) hosts: Vec<String>,
    pub(super) alternatives: Vec<Alternative>,
    pub(super) filters: Filters,
    /// `targets`, `redirect`, `respond` or `site`, and settings beside it.
    pub(super) data: Map<String, Value>,
    pub(super) notes: Vec<Note>,
    /// Its place in the order of the other proxy; none if the order of rules is the same.
    pub(super) order: Option<Order>,
}

impl Draft {
    /// Sets a field, such as `balance`.
    pub(super) fn set(&mut self, key: &str, value: Value) {
        self.data.insert(key.to_owned(), value);
    }

    /// Sets a field of a section, such as `timeouts.request`.
    pub(super) fn set_in(&mut self, section: &str, key: &str, value: Value) {
        let section = self.data.entry(section.to_owned()).or_insert_with(|| json!({}));
        section[key] = value;
    }

    pub(super) fn note(&mut self, note: Note) {
        if !self.notes.contains(&note) {
            self.notes.push(note);
        }
    }

    /// Whether a target answers, and not the proxy itself.
    pub(super) fn has_targets(&self) -> bool {
        self.data.contains_key("targets")
    }

    pub(super) fn is_site(&self) -> bool {
        self.data.contains_key("site")
    }

    /// Its alternatives; one without conditions if it has none.
    pub(super) fn all_alternatives(&self) -> Vec<Alternative> {
        if self.alternatives.is_empty() {
            vec![Alternative::new()]
        } else {
            self.alternatives.clone()
        }
    }

    /// The rule, checked like one from a file.
    pub(super) fn check(&self, id: &str) -> Result<ParsedRule, Problems> {
        let mut rules = rules_from_yaml_or_json(&self.document(id).to_string())?;
        Ok(rules.remove(0))
    }

    /// The rule as a document. A closed rule keeps its targets, so that removing one filter opens it.
    fn document(&self, id: &str) -> Value {
        let mut filters = self.filters.clone();
        let mut data = self.data.clone();
        let is_site = self.is_site();
        if self.notes.iter().any(|note| note.closes) {
            filters.close();
            if !["targets", "redirect", "respond", "site"].iter().any(|key| data.contains_key(*key))
            {
                data.insert("respond".to_owned(), json!({ "status": 403 }));
            }
        }
        if !self.has_targets() {
            // What only matters for targets has no effect, and is refused.
            filters.0.retain(|one| !one.contains_key("rewrite"));
            let kept: &[&str] = match is_site {
                true => &["site", "limits", "timeouts", "retry"],
                false => &["redirect", "respond"],
            };
            data.retain(|key, _| kept.contains(&key.as_str()));
            filters.0.retain(|one| is_site || !one.contains_key("requestHeaders"));
        }
        let mut matching = Map::new();
        if !self.hosts.is_empty() {
            matching.insert("hosts".to_owned(), json!(self.hosts));
        }
        let is_any = self.alternatives.iter().any(Map::is_empty);
        if !is_any && !self.alternatives.is_empty() {
            matching.insert("any".to_owned(), json!(self.alternatives));
        }
        if !matching.is_empty() {
            data.insert("match".to_owned(), Value::Object(matching));
        }
        if !filters.0.is_empty() {
            data.insert("filters".to_owned(), json!(filters.0));
        }
        json!({ "id": id, "data": data })
    }
}
