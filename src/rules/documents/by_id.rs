//! Parses the JSON of `GET /v1/configuration`, one rule at a time.
//!
//! A `Tree` takes many times the memory of its text. This module therefore builds the tree of only
//! one rule at a time, and retains only what the caller keeps of each rule.

use std::collections::BTreeSet;
use std::fmt;

use serde::de::{Deserialize, Deserializer, IgnoredAny, MapAccess, Visitor};
use serde_json::value::RawValue;
use tradewind_model::limits::COMMIT_RULES;

pub use crate::documents::counted::JsonRulesError;
use crate::documents::counted::{RULE_VALUES, count_json};
use crate::documents::document::{ParsedRule, read_text, rules_under};
use crate::syntax::problems::{Findings, ProblemCode, Problems};
use crate::syntax::read_state::ReadState;
use crate::syntax::section::pointer_to;

/// Reads a JSON object that maps ids to rules, or that is a single rule with an `id` key. `keep`
/// reduces each rule to the part that the caller needs.
pub fn read_rules<T>(
    text: &str,
    state: &mut ReadState,
    keep: impl Fn(ParsedRule) -> T,
) -> Result<Vec<T>, JsonRulesError> {
    // Check the size before building anything in memory.
    let values = count_json(text)?;
    if !text.trim_start().starts_with('{') {
        return Err(JsonRulesError::NotAnObject);
    }

    let entries = serde_json::from_str::<RawEntries<'_>>(text).map_err(JsonRulesError::Syntax)?.0;
    if entries.len() > COMMIT_RULES {
        return Err(too_large(format!(
            "a single write must not contain more than {COMMIT_RULES} rules"
        )));
    }

    // Read an object that is a single rule as a whole.
    if !is_by_id(&entries) {
        if values > 2 * RULE_VALUES {
            return Err(too_large(format!(
                "a rule must not contain more than {RULE_VALUES} values"
            )));
        }
        let rules = read_text(text, state).map_err(JsonRulesError::Rules)?;
        return Ok(rules.into_iter().map(keep).collect());
    }

    // Otherwise read one rule at a time, and report duplicate ids.
    let mut findings = Findings::default();
    let mut ids = BTreeSet::new();
    let mut kept = Vec::new();
    for (id, rule) in entries {
        match rules_under(&id, rule.get(), state) {
            Ok(rules) => kept.extend(rules.into_iter().map(&keep)),
            Err(problems) => findings.absorb(problems),
        }

        if let Some(id) = ids.replace(id) {
            let detail = format!("rule {id} is defined more than once");
            findings.note(&pointer_to("", &id), ProblemCode::Duplicate, detail);
        }
    }

    findings.finish(Some(kept)).map_err(JsonRulesError::Rules)
}

/// Reads one rule in the form that `GET /v1/configuration` has under the rule's id.
pub fn read_rule(
    id: &str,
    text: &str,
    state: &mut ReadState,
) -> Result<Vec<ParsedRule>, JsonRulesError> {
    let values = count_json(text)?;
    if values > 2 * RULE_VALUES {
        return Err(too_large(format!("a rule must not contain more than {RULE_VALUES} values")));
    }
    rules_under(id, text, state).map_err(JsonRulesError::Rules)
}

fn too_large(detail: String) -> JsonRulesError {
    JsonRulesError::Rules(Problems::whole(ProblemCode::TooLarge, detail))
}

/// Whether the entries map ids to rules: all values are objects, and at least one has `data`.
fn is_by_id(entries: &[(String, &RawValue)]) -> bool {
    let has_data = |rule: &RawValue| {
        serde_json::from_str::<RawEntries<'_>>(rule.get())
            .is_ok_and(|entries| entries.0.iter().any(|(key, _)| key == "data"))
    };
    entries.iter().all(|(_, rule)| rule.get().starts_with('{'))
        && entries.iter().any(|(_, rule)| has_data(rule))
}

/// The unparsed entries of a JSON object, in order and including duplicates. At most one entry more
/// than `COMMIT_RULES` is kept, which is enough to detect that there are too many.
struct RawEntries<'a>(Vec<(String, &'a RawValue)>);

impl<'de: 'a, 'a> Deserialize<'de> for RawEntries<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<RawEntries<'a>, D::Error> {
        struct EntriesVisitor;
        impl<'de> Visitor<'de> for EntriesVisitor {
            type Value = Vec<(String, &'de RawValue)>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
                let mut entries = Vec::new();
                while entries.len() <= COMMIT_RULES {
                    let Some(entry) = map.next_entry()? else { return Ok(entries) };
                    entries.push(entry);
                }

                while map.next_entry::<IgnoredAny, IgnoredAny>()?.is_some() {}
                Ok(entries)
            }
        }

        deserializer.deserialize_map(EntriesVisitor).map(RawEntries)
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::documents::document::rules_from_yaml_or_json;

    fn ids(text: &str) -> Result<Vec<String>, JsonRulesError> {
        read_rules(text, &mut ReadState::of_new_rules(), |rule| rule.id.to_string())
    }

    fn problems(text: &str) -> String {
        match ids(text) {
            Err(JsonRulesError::Rules(problems)) => problems.to_string(),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn streaming_parser_agrees_with_document_parser() {
        let texts = [
            r#"{"b": {"data": {"respond": {}}}, "a": {"version": 3, "data": {"respond": {}}}}"#,
            r#"{"id": "a", "data": {"respond": {}}}"#,
            r#"{"a": {"data": {"respond": {}}}, "a": {"data": {"respond": {}}}}"#,
            r#"{"a": {"data": {"respond": {}, "respond": {}}}, "b": {}}"#,
            r#"{"a": {"data": {"respnd": {}}}, "B": {"data": 1}}"#,
            r#"{"a": {"respond": {}}}"#,
            "{}",
        ];

        for text in texts {
            let whole = rules_from_yaml_or_json(text).map_err(|problems| problems.to_string());
            let whole = whole.map(|rules| rules.iter().map(|rule| rule.id.to_string()).collect());
            let one_by_one = match ids(text) {
                Err(JsonRulesError::Rules(problems)) => Err(problems.to_string()),
                read => Ok(read.unwrap()),
            };
            assert_eq!(one_by_one, whole, "{text}");
        }
    }

    #[test]
    fn streaming_parser_rejects_non_object_or_oversized_input() {
        assert_matches!(ids("[1, 2]"), Err(JsonRulesError::NotAnObject));
        assert_matches!(ids("{"), Err(JsonRulesError::Syntax(_)));
        let many = (0..=COMMIT_RULES).map(|id| format!("\"{id}\":{{}}")).collect::<Vec<_>>();
        assert!(problems(&format!("{{{}}}", many.join(","))).contains("more than 200000 rules"));
        let lists = "[],".repeat(RULE_VALUES);
        let large = format!(r#"{{"a": {{"data": {{"targets": [{lists}[]]}}}}}}"#);
        assert!(problems(&large).contains("more than 500000 values"));
    }
}
