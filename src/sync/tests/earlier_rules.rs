//! The rules that an earlier process has written, under this prefix or another one.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde_json::{Value, json};
use tradewind_client::api::FetchedRule;
use tradewind_import::deny_all;
use tradewind_import::input_state::InputState;
use tradewind_rules::documents::document::{rule_data_from_json, rule_data_to_json};

use super::inherited::{InheritedRules, WantedRule};
use super::previous_prefixes::find;

fn stored(id: &str, data: &Value) -> FetchedRule {
    let data = Some(rule_data_from_json(id, data).unwrap().data);
    FetchedRule { id: id.to_owned(), data, ..FetchedRule::default() }
}

fn route(pod: &str, filters: &[Value]) -> Value {
    json!({ "filters": filters, "targets": [{ "url": format!("http://{pod}") }] })
}

/// What becomes of the rule `a`, of which the translation has the `new` version or none.
fn after(
    inherited: &mut InheritedRules,
    input: &InputState,
    held: &Value,
    new: Option<Value>,
) -> Option<Bytes> {
    let new = new.map(|data| rule_data_from_json("a", &data).unwrap());
    let mut wanted = Vec::from_iter(new.iter().map(|it| WantedRule {
        id: &it.id,
        rule: &it.rule,
        data: it.data.clone(),
    }));
    let mut kept = inherited.preserve(input, &[&stored("a", held)], &mut wanted);
    wanted.pop().map(|it| it.data).or_else(|| Some(kept.pop()?.1))
}

#[test]
fn incomplete_source_preserves_inherited_rules_and_filters() {
    let office = [json!({ "access": { "allow": [{ "clientAddress": ["192.0.2.0/24"] }] } })];
    let written = |inherited: &mut InheritedRules, is_incomplete, new: Option<Value>| {
        let input = InputState { is_incomplete, hides_routes: true, ..InputState::default() };
        let data = after(inherited, &input, &route("old", &office), new)?;
        Some(rule_data_to_json(&data).unwrap().to_string())
    };
    let inherited = &mut InheritedRules::default();
    assert_eq!(written(inherited, false, None), None);
    assert!(written(inherited, true, None).unwrap().contains("//old"));
    let merged = written(inherited, true, Some(route("new", &[]))).unwrap();
    assert!(merged.contains("//new") && merged.contains("192.0.2.0/24"), "{merged}");

    written(inherited, true, Some(route("new", &office)));
    assert!(!written(inherited, true, Some(route("new", &[]))).unwrap().contains("access"));
    assert_eq!(written(inherited, true, None), None, "its object was seen, and then deleted");
}

#[test]
fn replaces_older_prefix_only_if_source_and_routes_match() {
    let rules = |prefix: &str, source: &str, revision, routes: &[&str]| {
        let site = json!({ "site": {}, "match": { "hosts": [source] } });
        let mut all =
            vec![FetchedRule { revision, ..stored(&format!("{prefix}sync.owner"), &site) }];
        all.extend(
            routes.iter().map(|name| stored(&format!("{prefix}{name}"), &route("pod", &[]))),
        );
        all
    };
    for (source, revision, routes, expected) in [
        ("own.invalid", 1, &["web"][..], Some((true, 2))),
        ("own.invalid", 1, &["web", "logs"], Some((false, 3))),
        ("own.invalid", 1, &["logs"], None),
        ("own.invalid", 9, &["web"], None),
        ("other.invalid", 1, &["web"], None),
    ] {
        let mut all = rules("k-fra-", "own.invalid", 5, &["web", "shop"]);
        all.extend(rules("k-", source, revision, routes));
        let found = find(&all, "k-fra-", &BTreeSet::new()).pop();
        assert_eq!(found.map(|it| (it.is_replaced, it.rules.len())), expected, "{routes:?}");
    }
}

#[test]
fn unreadable_secret_or_policy_keeps_previous_auth_and_tls() {
    let passwords =
        [json!({ "basicAuth": { "users": ["anna:$apr1$k7Zq2mPx$cK0/xSoEJjE9sGyaZusti1"] } })];
    let closed = [json!({ "access": deny_all() })];
    let pool = |name: &str| json!({ "targets": [{ "pool": name }] });
    for (previous, new, expected) in [
        (route("old", &passwords), route("new", &closed), route("new", &passwords)),
        (route("old", &[]), route("new", &closed), route("new", &closed)),
        (pool("k/a/b/443/https/b.internal"), pool("k/a/b/443"), pool("k/a/b/443/https/b.internal")),
        (pool("k/a/b/80"), pool("k/a/b/443"), pool("k/a/b/443")),
    ] {
        let input = InputState { is_incomplete: true, ..InputState::default() };
        let data = after(&mut InheritedRules::default(), &input, &previous, Some(new.clone()));
        assert_eq!(data, stored("a", &expected).data, "{previous} {new}");
    }
}
