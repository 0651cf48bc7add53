//! The limits on the work of compiling expressions, for new rules and for stored ones.

use std::sync::Arc;

use serde_json::{Value, json};
use tradewind_model::limits::{
    REGEX_LEDGER_CLASSES, REGEX_NFA_BYTES, REGEX_RULE_BYTES, REGEX_RULE_CLASSES,
};

use crate::documents::document::{decode_rule_data, read_text, rules_from_yaml_or_json};
use crate::syntax::read_state::ReadState;

const RULE_LIMIT: &str = "of this rule contain more than 10000 Unicode classes";

/// A rule that reaches the limit for Unicode classes, and then has the alternatives in `more`.
fn full_rule(more: &[Value]) -> String {
    let path = json!({ "path": { "regex": format!("/(?<n>é)(?:{}){{0}}", r"\s".repeat(1_000)) } });
    let any = [&vec![path; REGEX_RULE_CLASSES / 1_000], more].concat();
    json!({ "id": "a", "data": { "match": { "any": any }, "respond": {} } }).to_string()
}

#[test]
fn rule_at_class_limit_accepts_further_ascii_expressions() {
    let ascii = json!({ "path": { "regex": r"(?i)/\w+/[^/]+/[\s\S]*" } });

    assert!(rules_from_yaml_or_json(&full_rule(&[ascii])).is_ok());
}

#[test]
fn class_limit_covers_every_kind_of_expression() {
    for condition in [
        json!({ "path": { "regex": r"/\pL" } }),
        json!({ "hostRegex": r"\pL" }),
        json!({ "headerText": [{ "name": "a", "regex": r"\pL" }] }),
        json!({ "queryText": [{ "name": "a", "regex": r"\pL" }] }),
        json!({ "not": [{ "hostRegex": r"\pL" }] }),
    ] {
        let text = full_rule(std::slice::from_ref(&condition));

        let problems = rules_from_yaml_or_json(&text).unwrap_err().to_string();

        assert!(problems.contains(RULE_LIMIT), "{condition}: {problems}");
    }
}

#[test]
fn class_limit_of_write_spans_rules() {
    let mut state = ReadState::of_new_rules();
    for _ in 0..REGEX_LEDGER_CLASSES / REGEX_RULE_CLASSES {
        state.begin_rule();
        state.take_classes(REGEX_RULE_CLASSES).unwrap();
    }
    let rule =
        |regex| format!("{{ id: a, data: {{ match: {{ any: [{regex}] }}, respond: {{}} }} }}");

    // The unknown property would be reported if the expression were compiled.
    let problems = read_text(&rule(r"{ hostRegex: '\p{Nope}' }"), &mut state).unwrap_err();

    assert!(problems.to_string().contains("of all rules contain more than 100000"), "{problems}");
    assert!(read_text(&rule(r"{ hostRegex: '\w+' }"), &mut state).is_ok());
}

#[test]
fn stored_rule_beyond_class_limit_loads_and_applies_unchanged() {
    let text = full_rule(&[json!({ "path": { "regex": r"/(?<n>\pL)" } })])
        .replace(r#""respond":{}"#, r#""redirect":{"hostTemplate":"{n}.example"}"#);
    let stored = read_text(&text, &mut ReadState::of_accepted_file()).unwrap().remove(0);
    let data = stored.data.clone();
    let mut state = ReadState::of_write(Arc::new(move |_, written| *written == data));

    let applied = read_text(&text, &mut state).unwrap();
    let changed = read_text(&text.replace(".example", ".test"), &mut state).unwrap_err();

    assert_eq!(decode_rule_data(&stored.data).unwrap(), stored.rule);
    assert_eq!(applied, [stored]);
    assert_eq!(state.tolerated.len(), 1);
    assert!(changed.to_string().contains(RULE_LIMIT), "{changed}");
}

#[test]
fn oversized_expressions_use_up_compile_budget() {
    let any = vec![json!({ "hostRegex": "a{99999}" }); REGEX_RULE_BYTES / REGEX_NFA_BYTES + 1];
    let rule = json!({ "id": "a", "data": { "match": { "any": any }, "respond": {} } });
    let mut state = ReadState::of_new_rules();

    assert!(read_text(&rule.to_string(), &mut state).is_err());

    assert!(state.skips_compiling());
}

#[test]
fn long_expressions_count_even_if_they_compile_to_nothing() {
    let longest = format!("(?:{}){{0}}", "a".repeat(4_089));
    let rule = |count| {
        let any = vec![json!({ "hostRegex": longest }); count];
        json!({ "id": "a", "data": { "match": { "any": any }, "respond": {} } }).to_string()
    };

    let problems = rules_from_yaml_or_json(&rule(129)).unwrap_err().to_string();

    assert!(problems.contains("exceed 32 MiB"), "{problems}");
    assert!(read_text(&rule(129), &mut ReadState::of_accepted_file()).is_ok());
}
