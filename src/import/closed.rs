//! The rule for a route of which no valid rule can be made: it takes the route's requests and refuses them.
//!
//! Without it, a more general rule would serve those requests. Invariant: the rule matches at least the
//! requests of the route, and of its conditions it loses only those that are not valid.

use serde_json::{Value, json};

use super::alternative::{Alternative, Path};
use super::draft::Draft;
use super::filters::Filters;
use super::missing::Note;
use crate::wire::rules::document::ParsedRule;

/// A refusing rule for a draft. None if it has hosts and none of them is valid, so no request is its own.
pub(super) fn refusing_rule(draft: &Draft, id: &str) -> Option<ParsedRule> {
    let mut closed = Draft { filters: Filters::default(), ..draft.clone() };
    closed.data.retain(|key, _| key == "site");
    closed.note(Note::closing("", ""));
    if let Ok(rule) = closed.check(id) {
        return Some(rule);
    }
    let is_valid = |hosts: &[String], alternatives: &[Alternative]| {
        let (hosts, alternatives) = (hosts.to_vec(), alternatives.to_vec());
        Draft { hosts, alternatives, notes: vec![Note::closing("", "")], ..Draft::default() }
            .check(id)
            .is_ok()
    };
    closed.hosts.retain(|host| is_valid(std::slice::from_ref(host), &[]));
    if closed.hosts.is_empty() && !draft.hosts.is_empty() {
        return None;
    }
    let is_valid = |key: &str, value: &Value| {
        is_valid(&[], &[Alternative::from_iter([(key.to_owned(), value.clone())])])
    };
    for alternative in &mut closed.alternatives {
        let start = Path::of(alternative).start();
        alternative.retain(|key, value| is_valid(key, value));
        // The whole segments with which an invalid path begins.
        let prefix = json!({ "prefix": &start[..start.rfind('/').unwrap_or(0)] });
        if !alternative.contains_key("path") && is_valid("path", &prefix) {
            alternative.insert("path".to_owned(), prefix);
        }
    }
    closed.check(id).ok().or_else(|| Draft { alternatives: Vec::new(), ..closed }.check(id).ok())
}
