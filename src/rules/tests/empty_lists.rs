//! Lists without entries: which of them a text may have, and which stored rules stay valid.

use std::sync::Arc;

use serde_json::json;

use crate::documents::document::{
    ParsedRule, decode_rule_data, read_file, rule_data_from_json, rule_from_proto, rule_to_proto,
    rule_to_yaml, unsafe_settings,
};
use crate::syntax::problems::Problems;
use crate::syntax::read_state::ReadState;

/// Settings in which `@` stands for a list or a map whose omission widens the rule, each with the
/// empty value of its type.
const WIDENING: [(&str, &str); 19] = [
    ("match: { hosts: @ }", "[]"),
    ("match: { any: @ }", "[]"),
    ("match: { any: [{ methods: @ }] }", "[]"),
    ("match: { any: [{ not: [{ query: @ }] }] }", "{}"),
    ("nodes: { regions: @ }", "[]"),
    ("nodes: { labels: @ }", "{}"),
    ("balance: { regions: @ }", "[]"),
    ("balance: { regions: [{ from: @, use: [[any]] }] }", "[]"),
    ("retry: { methods: @ }", "[]"),
    ("filters: [{ access: { allow: @, deny: [{ methods: [PUT] }] } }]", "[]"),
    ("filters: [{ access: { allow: [{ clientAddress: @ }] } }]", "[]"),
    ("filters: [{ access: { allow: [{ headers: @ }] } }]", "{}"),
    ("filters: [{ access: { allow: [{ headerText: @ }] } }]", "[]"),
    ("filters: [{ jwt: { keysFile: a, audience: @ } }]", "[]"),
    ("filters: [{ jwt: { keysFile: a, issuers: @ } }]", "[]"),
    ("filters: [{ jwt: { keysFile: a, claims: @ } }]", "{}"),
    ("filters: [{ cors: { origins: ['*'], methods: @ } }]", "[]"),
    ("filters: [{ cache: { purgeFrom: @ } }]", "[]"),
    ("filters: [{ compression: { types: @ } }]", "[]"),
];

fn read(settings: &str, state: &mut ReadState) -> Result<Vec<ParsedRule>, Problems> {
    let text = format!("{{ id: a, data: {{ targets: [{{ url: 'http://a' }}], {settings} }} }}");
    read_file(&text, &|_| Err(String::new()), state)
}

/// The state of a write whose rules all equal their stored versions.
fn unchanged() -> ReadState {
    ReadState::of_write(Arc::new(|_, _| true))
}

/// A stored rule that the checks of a write would refuse.
fn stored_with_unconditional_allow() -> ParsedRule {
    let allow = json!([{ "methods": ["GET"] }, {}]);
    let data = json!({ "respond": {}, "filters": [{ "access": { "allow": allow } }] });
    rule_data_from_json("a", &data).unwrap()
}

#[test]
fn empty_list_that_widens_rule_is_refused_in_every_text() {
    for (settings, empty) in WIDENING {
        for mut state in [ReadState::of_new_rules(), unchanged(), ReadState::of_accepted_file()] {
            let problems = read(&settings.replace('@', empty), &mut state).unwrap_err();

            let [problem] = problems.list() else { panic!("{settings}: {problems}") };
            assert!(problem.detail.starts_with("is empty"), "{settings}: {problem}");
            assert!(problem.hint.is_some(), "{settings}");
        }
    }
}

#[test]
fn key_without_value_is_refused_like_empty_list() {
    for (settings, empty) in WIDENING {
        let problems = |value: &str| {
            read(&settings.replace('@', value), &mut ReadState::of_accepted_file()).unwrap_err()
        };

        assert_eq!(problems(""), problems(empty), "{settings}");
        assert_eq!(problems("null"), problems(empty), "{settings}");
    }
}

#[test]
fn empty_list_that_means_none_is_accepted() {
    for settings in [
        "filters: []",
        "filters: [{ access: { allow: [{ methods: [GET] }], deny: [] } }]",
        "filters: [{ access: { deny: [{}] } }]",
        "filters: [{ requestHeaders: { set: [], add: [], remove: [] } }]",
        "filters: [{ jwt: { keysFile: a, issuer: b, issuers: [], copyClaims: {} } }]",
        "match: { any: [{ not: [] }] }",
        "match: {}, nodes: {}",
    ] {
        let read = read(settings, &mut ReadState::of_new_rules());

        assert!(read.is_ok(), "{settings}: {read:?}");
    }
}

#[test]
fn allow_entry_without_condition_is_refused() {
    for entry in ["{}", "{ not: [] }"] {
        let settings =
            format!("filters: [{{ access: {{ allow: [{{ scheme: http }}, {entry}] }} }}]");
        let changed = ReadState::of_write(Arc::new(|_, _| false));

        for mut state in [ReadState::of_new_rules(), changed, ReadState::of_accepted_file()] {
            let problems = read(&settings, &mut state).unwrap_err();

            assert_eq!(problems.list()[0].pointer, "/data/filters/0/access/allow/1");
        }
    }
}

#[test]
fn allow_entry_without_condition_is_refused_over_grpc() {
    let stored = stored_with_unconditional_allow();

    let problems = rule_from_proto(rule_to_proto(&stored.id, &stored.data).unwrap()).unwrap_err();

    assert!(problems.to_string().contains("has no condition"), "{problems}");
}

#[test]
fn stored_allow_entry_without_condition_stays_valid() {
    let stored = stored_with_unconditional_allow();
    let export = rule_to_yaml(&stored.id, &stored.data).unwrap();
    let mut state = unchanged();

    let applied = read_file(&export, &|_| Err(String::new()), &mut state).unwrap();

    assert_eq!(decode_rule_data(&stored.data).unwrap(), stored.rule);
    assert_eq!(applied, [stored]);
    assert_eq!(state.tolerated.len(), 1);
}

#[test]
fn only_allow_entry_without_condition_is_unsafe() {
    let is_unsafe = |rule: &ParsedRule| !unsafe_settings(&rule.data).is_empty();
    let settings = "filters: [{ access: { allow: [{ scheme: http }], deny: [{}] } }]";
    let conditional = read(settings, &mut ReadState::of_new_rules()).unwrap().remove(0);

    assert!(is_unsafe(&stored_with_unconditional_allow()));
    assert!(!is_unsafe(&conditional));
}
