//! The manual against the schema: the reference of rules and filters documents every field and no
//! other one, and `tradewind validate` accepts the examples of all pages without a warning.
//!
//! A table whose first column is called `field` documents fields, one path a row: keys joined by
//! dots, `[]` behind a list, and `*` for any part of a key.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use serde_json::Value;
use tradewind_model::rule::Rule;
use tradewind_test_support::repository_path;

use super::manual_examples::{EXAMPLES, Example};
use crate::schema::descriptor::{FieldKind, MESSAGES, MessageType, rule_data};
use crate::wire::document::{ParsedRule, rules_from_yaml_or_json};
use crate::wire::text::parse_text;
use crate::wire::warnings::warnings;

const PAGES: [&str; 2] = ["docs/reference/rules.md", "docs/reference/filters.md"];

/// Read when the tests run: an edited page needs no new build.
static MANUAL: LazyLock<String> = LazyLock::new(|| {
    let read = |page: &str| {
        let path = repository_path(page);
        std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{page}: {error}"))
    };
    PAGES.map(read).join("\n")
});

#[test]
fn manual_documents_exactly_those_fields_that_exist() {
    let mut fields = BTreeSet::new();
    collect_fields(rule_data(), "", &mut fields);
    // The manual refers to the same fields of `health.active`.
    fields.retain(|field| !field.starts_with("health.standby."));
    fields.insert("health.standby".to_owned());
    let documented = documented_fields(&MANUAL);
    let missing: Vec<&String> =
        fields.iter().filter(|field| !documented.iter().any(|path| covers(path, field))).collect();
    let unknown: Vec<&&str> =
        documented.iter().filter(|path| !fields.iter().any(|field| covers(path, field))).collect();
    assert!(
        missing.is_empty() && unknown.is_empty(),
        "{PAGES:?}: no table has a row for {missing:#?}, and no rule has {unknown:#?}"
    );
}

#[test]
fn manual_examples_validate_without_warnings() {
    for example in EXAMPLES.iter() {
        for rule in rules_of(example) {
            let found = warnings(&rule.data);
            assert!(found.is_empty(), "{}, {}: {found:?}", example.source, rule.id);
        }
    }
}

#[test]
fn documented_defaults_match_schema() {
    let mut rules = EXAMPLES.iter().flat_map(rules_of);
    let documented = rules.find(|rule| rule.id.as_str() == "defaults").unwrap();
    let bare = "{ id: a, data: { targets: [{ url: 'http://10.1.0.10:8080' }], \
                health: { active: { path: /healthz } } } }";
    // Which settings were written out matters for sites only.
    let documented = Rule { given: None, ..documented.rule };
    assert_eq!(documented, rules_from_yaml_or_json(bare).unwrap()[0].rule);
}

fn rules_of(example: &Example) -> Vec<ParsedRule> {
    rules_from_yaml_or_json(&example.text)
        .unwrap_or_else(|problems| panic!("{}: {problems}", example.source))
}

/// The path of every field of a message and of those inside it.
fn collect_fields(message: &MessageType, above: &str, fields: &mut BTreeSet<String>) {
    for field in message.declared() {
        let path = format!("{above}{}", field.name);
        if let FieldKind::Message(inner) = field.kind {
            let below = format!("{path}{}", if field.repeated { "[]." } else { "." });
            let inner = MESSAGES.at(inner);
            if shared_path(inner).is_none_or(|pointer| pointer == below) {
                collect_fields(inner, &below, fields);
            }
        }
        fields.insert(path);
    }
}

/// Where the fields of a message are documented that stands in several places.
pub(crate) fn shared_path(message: &MessageType) -> Option<&'static str> {
    match message.name.as_str() {
        "Alternative" | "Condition" => Some("match.any[]."),
        "Redirect" => Some("redirect."),
        _ => None,
    }
}

/// The paths in the first column of the tables of fields.
fn documented_fields(manual: &str) -> Vec<&str> {
    documented_rows(manual).into_iter().map(|(path, _)| path).collect()
}

/// The texts that the manual gives a field as examples or default; those of a list are its items.
pub(crate) fn documented_values(field: &str) -> Vec<Value> {
    let rows = documented_rows(&MANUAL).into_iter();
    let rows = rows.filter(|(path, _)| covers(path, field.trim_end_matches("[]")));
    // The second and the third column; code stands between backquotes.
    let columns = rows.flat_map(|(_, row)| row.split(" | ").skip(1).take(2));
    let codes = columns.flat_map(|column| column.split('`').skip(1).step_by(2));
    let values = codes.filter_map(|code| parse_text(code).ok()).flatten().map(Value::from);
    let texts = values.flat_map(|value| match value {
        Value::Array(items) => items,
        Value::Object(entries) => entries.into_iter().map(|(_, value)| value).collect(),
        one => vec![one],
    });
    texts.filter(Value::is_string).collect()
}

/// The rows of the tables of fields, each with the path in its first column.
fn documented_rows(manual: &str) -> Vec<(&str, &str)> {
    let mut in_table = false;
    let mut rows = Vec::new();
    for line in manual.lines() {
        in_table = line.starts_with("| field |") || in_table && line.starts_with('|');
        if in_table
            && let Some((path, _)) = line.strip_prefix("| `").and_then(|row| row.split_once('`'))
        {
            rows.push((path, line));
        }
    }
    rows
}

/// Whether a documented path stands for a field.
pub(crate) fn covers(documented: &str, field: &str) -> bool {
    let (documented, field) = (documented.split('.'), field.split('.'));
    documented.clone().count() == field.clone().count()
        && documented.zip(field).all(|(pattern, key)| match pattern.split_once('*') {
            Some((start, end)) => key.strip_prefix(start).is_some_and(|rest| rest.ends_with(end)),
            None => pattern == key,
        })
}
