//! Which values of a rule are hidden, and that a rule with hidden values cannot be written.

use proptest::prelude::*;
use serde_json::json;

use super::*;
use crate::documents::document::{
    decode_rule_data, read_file, rule_data_from_json, rule_data_to_json, rules_from_yaml_or_json,
};
use crate::syntax::read_state::ReadState;
use crate::tests::any_rule::any_rule;

fn protected() -> Bytes {
    let users = ["anna:$apr1$a$b", "bob:$5$c$d", "anna:$5$e$f"];
    let data = json!({ "respond": {}, "filters": [{ "basicAuth": { "users": users } }] });
    rule_data_from_json("a", &data).unwrap().data
}

#[test]
fn rule_with_redacted_passwords_cannot_be_applied() {
    let mut shown = rule_data_to_json(&protected()).unwrap();
    hide_json(&mut shown);
    assert_eq!(shown["filters"][0]["basicAuth"]["users"], json!(["anna:…", "bob:…"]));
    let data = hidden(&protected());
    assert_eq!(rule_data_to_json(&data).unwrap(), shown);
    assert!(is_hidden(&data) && !is_hidden(&protected()));
    assert!(decode_rule_data(&data).is_ok() && rule_data_from_json("a", &shown).is_ok());

    let text = json!({ "id": "a", "data": shown }).to_string();
    let no_files = |_: &str| Err(String::new());
    let accepted = read_file(&text, &no_files, &mut ReadState::of_accepted_file());
    for read in [rules_from_yaml_or_json(&text), accepted] {
        let refused = read.unwrap_err().to_string();
        assert!(refused.contains("redacted"), "{refused}");
    }
}

#[test]
fn detects_passwords_in_either_version_of_rollout() {
    let open = rule_data_from_json("a", &json!({ "respond": {} })).unwrap().data;
    let staged = |old: &[u8], next: &Bytes| {
        let rollout = proto::Rollout { next: next.clone(), ..proto::Rollout::default() };
        let mut bytes = old.to_vec();
        prost::encoding::message::encode(13, &rollout, &mut bytes);
        Bytes::from(bytes)
    };
    assert!(has_secrets(&protected()) && !has_secrets(&open));
    assert!(has_secrets(&staged(&open, &protected())));
    assert!(has_secrets(&staged(&[], &protected())));
    assert!(has_secrets(&staged(&protected(), &open)));
    assert!(!has_secrets(&staged(&open, &open)));
}

#[test]
fn health_check_secrets_are_redacted() {
    let mut json = json!({
        "targets": ["http://a"],
        "health": {
            "active": { "path": "/", "headers": { "authorization": "s3cret" } },
            "standby": { "tcp": true, "send": "AUTH s3cret\r\n", "expect": "+OK" },
        },
    });
    let data = rule_data_from_json("a", &json).unwrap().data;
    assert!(has_secrets(&data) && !is_hidden(&data));

    let shown = hidden(&data);
    assert!(is_hidden(&shown) && decode_rule_data(&shown).is_ok());
    assert!(!String::from_utf8_lossy(&shown).contains("s3cret"));

    hide_json(&mut json);
    assert!(!json.to_string().contains("s3cret"));
    let problems =
        rules_from_yaml_or_json(&format!("{{ id: a, data: {json} }}")).unwrap_err().to_string();
    assert_eq!(problems.matches("is redacted").count(), 2, "{problems}");
}

/// Filters in which `@` stands for a secret.
const WITH_SECRET: [&str; 12] = [
    "requestHeaders: { set: [{ name: x-a, value: '@' }] }",
    "requestHeaders: { add: [{ name: x-a, template: '@' }] }",
    "groupHeaders: { group: a, set: [{ name: x-a, value: '@' }] }",
    "access: { allow: [{ headers: { x-a: '@' } }] }",
    "access: { allow: [{ query: { x-a: '@' } }] }",
    "access: { allow: [{ headerText: [{ name: x-a, exact: '@' }] }] }",
    "access: { allow: [{ queryText: [{ name: x-a, contains: '@' }] }] }",
    "access: { deny: [{ not: [{ headerText: [{ name: x-a, regex: '@' }] }] }] }",
    "basicAuth: { usersFile: a }, when: [{ not: [{ headers: { x-a: '@' } }] }]",
    "rateLimit: { rate: 1/s }, when: [{ not: [{ headers: { x-a: '@' } }] }]",
    "redirect: { host: a }, when: [{ not: [{ headers: { x-a: '@' } }] }]",
    "cache: { off: true }, when: [{ headers: { x-a: '@' } }]",
];

fn with_targets(settings: &str) -> String {
    format!("{{ id: a, data: {{ targets: [{{ url: 'http://a', group: a }}], {settings} }} }}")
}

fn with_filter(filter: &str) -> String {
    with_targets(&format!("filters: [{{ {filter} }}]"))
}

fn encoded(text: &str) -> Bytes {
    rules_from_yaml_or_json(text).unwrap_or_else(|why| panic!("{text}: {why}")).remove(0).data
}

#[test]
fn sent_and_compared_values_are_hidden() {
    for filter in WITH_SECRET {
        let data = encoded(&with_filter(&filter.replace('@', "s3cret")));

        let shown = hidden(&data);

        let text = rule_data_to_json(&shown).unwrap().to_string();
        assert!(!text.contains("s3cret"), "{text}");
        assert!(text.contains("x-a"), "{text}");
        assert!(has_secrets(&data), "{filter}");
        assert!(!is_hidden(&data), "{filter}");
        assert!(is_hidden(&shown), "{filter}");
    }
}

#[test]
fn hidden_value_cannot_be_written() {
    for filter in WITH_SECRET {
        let text = with_filter(&filter.replace('@', HIDDEN));

        for mut state in [ReadState::of_new_rules(), ReadState::of_accepted_file()] {
            let problems = read_file(&text, &|_| Err(String::new()), &mut state).unwrap_err();

            assert!(problems.to_string().contains("is redacted"), "{filter}: {problems}");
        }
    }
}

#[test]
fn literal_text_around_placeholders_is_hidden() {
    for header in ["template: 's3cret:{host}'", "template: '{{s3cret}}'", "value: '{s3cret}'"] {
        let filter = format!("requestHeaders: {{ set: [{{ name: x-a, {header} }}] }}");

        let shown = hidden(&encoded(&with_filter(&filter)));

        assert!(!String::from_utf8_lossy(&shown).contains("s3cret"), "{header}");
    }
}

#[test]
fn match_placeholders_and_response_headers_stay_visible() {
    for settings in [
        "match: { any: [{ headers: { x-a: b }, queryText: [{ name: c, exact: d }] }] }",
        "filters: [{ requestHeaders: { set: [{ name: a, template: '{scheme}://{host}' }] } }]",
        "filters: [{ requestHeaders: { set: [{ name: a, value: '' }], remove: [b] } }]",
        "match: { hosts: ['*.a.example'] },
         filters: [{ requestHeaders: { set: [{ name: a, template: '{subdomain}' }] } }]",
        "filters: [{ responseHeaders: { set: [{ name: a, value: b }] } }]",
        "filters: [{ access: { allow: [{ headerText: [{ name: a, present: true }] }] } }]",
    ] {
        let data = encoded(&with_targets(settings));

        assert!(!has_secrets(&data), "{settings}");
        assert_eq!(hidden(&data), data, "{settings}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(50))]

    #[test]
    fn any_hidden_rule_is_readable_and_equal_in_both_forms(document in any_rule()) {
        let data = rule_data_from_json("a", &document).unwrap().data;
        let mut in_json = rule_data_to_json(&data).unwrap();

        hide_json(&mut in_json);
        let shown = hidden(&data);

        prop_assert_eq!(&rule_data_from_json("a", &in_json).unwrap().data, &shown);
        prop_assert_eq!(is_hidden(&shown), has_secrets(&data));
    }
}
