//! Builds a closed rule for a route that cannot be translated into a valid rule. A closed rule
//! matches the route's requests and refuses them.
//!
//! Without the closed rule, a more general rule would serve those requests. Invariant: the closed
//! rule matches at least the requests of the route, and only invalid conditions are dropped.

use serde_json::{Value, json};
use tradewind_rules::documents::document::ParsedRule;
use tradewind_rules::syntax::problems::Problems;

use super::alternative::{Alternative, PathCondition};
use super::draft::Draft;
use super::filters::Filters;
use super::missing::Note;

/// Builds a rule that refuses the requests of an invalid draft. Returns `None` if the draft has
/// only invalid hosts, because it then matches no request.
pub(super) fn refusing_rule(draft: &Draft, id: &str) -> Option<ParsedRule> {
    let mut closed = Draft { filters: Filters::default(), ..draft.clone() };
    closed.data.retain(|key, _| key == "site" || key == "home");
    closed.note(Note::closing("", ""));
    if let Ok(rule) = closed.check(id) {
        return Some(rule);
    }

    closed.hosts.retain(|host| check_match(std::slice::from_ref(host), &[]).is_ok());
    if closed.hosts.is_empty() && !draft.hosts.is_empty() {
        return None;
    }

    // The match is widened until it is valid. As a last resort, only the hosts remain.
    widen(&mut closed.alternatives);
    closed.check(id).ok().or_else(|| {
        Draft { alternatives: Vec::new(), exclusions: Vec::new(), ..closed }.check(id).ok()
    })
}

/// Checks hosts and alternatives as the `match` of a rule.
pub(super) fn check_match(hosts: &[String], alternatives: &[Alternative]) -> Result<(), Problems> {
    let mut draft =
        Draft { hosts: hosts.to_vec(), alternatives: alternatives.to_vec(), ..Draft::default() };
    draft.set("respond", json!({}));
    draft.check("match").map(drop)
}

/// Removes invalid conditions, so that the alternatives match more requests. An invalid path is
/// replaced by a prefix made of its literal start.
pub(super) fn widen(alternatives: &mut [Alternative]) {
    let is_valid = |key: &str, value: &Value| {
        check_match(&[], &[Alternative::from_iter([(key.to_owned(), value.clone())])]).is_ok()
    };

    for alternative in alternatives {
        let start = PathCondition::of(alternative).start();
        alternative.retain(|key, value| is_valid(key, value));

        // The start is cut back to whole segments, because a prefix matches only whole segments.
        let prefix = json!({ "prefix": &start[..start.rfind('/').unwrap_or(0)] });
        if !alternative.contains_key("path") && is_valid("path", &prefix) {
            alternative.insert("path".to_owned(), prefix);
        }
    }
}
