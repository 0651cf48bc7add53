//! The rules that an earlier process has written, under this prefix or another one.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use tradewind_import::deny_all;
use tradewind_import::translation::Import;
use tradewind_model::ids::RuleId;
use tradewind_rules::wire::document::{rule_data_from_json, rule_data_to_json};

use super::former_prefixes::find;
use super::inherited::Inherited;
use crate::console::client::{Stored, Write};

fn stored(id: &str, data: &Value) -> Stored {
    let data = Some(rule_data_from_json(id, data).unwrap().data);
    Stored { id: id.to_owned(), data, ..Stored::default() }
}

fn route(pod: &str, filters: &[Value]) -> Value {
    json!({ "filters": filters, "targets": [{ "url": format!("http://{pod}") }] })
}

#[test]
fn an_incomplete_source_keeps_what_it_cannot_explain_and_updates_the_rest() {
    let office = [json!({ "access": { "allow": [{ "clientAddress": ["192.0.2.0/24"] }] } })];
    let held = [stored("a", &route("old", &office))];
    let written = |inherited: &mut Inherited, is_incomplete, new: Option<Value>| {
        let mut import = Import::default();
        import.is_incomplete = is_incomplete;
        let data = new.and_then(|new| stored("a", &new).data);
        let mut writes = [Write::new(RuleId::parse("a").unwrap(), data)];
        inherited.preserve(&import, &held, &mut writes);
        writes[0].data.as_ref().map(|data| rule_data_to_json(data).unwrap().to_string())
    };
    let inherited = &mut Inherited::default();
    assert_eq!(written(inherited, false, None), None);
    assert!(written(inherited, true, None).unwrap().contains("//old"));
    let merged = written(inherited, true, Some(route("new", &[]))).unwrap();
    assert!(merged.contains("//new") && merged.contains("192.0.2.0/24"), "{merged}");

    written(inherited, true, Some(route("new", &office)));
    assert!(!written(inherited, true, Some(route("new", &[]))).unwrap().contains("access"));
    assert_eq!(written(inherited, true, None), None, "its object was seen, and then deleted");
}

#[test]
fn only_an_older_prefix_with_the_same_source_and_routes_is_replaced() {
    let rules = |prefix: &str, source: &str, revision, routes: &[&str]| {
        let site = json!({ "site": {}, "match": { "hosts": [source] } });
        let mut all = vec![Stored { revision, ..stored(&format!("{prefix}sync.owner"), &site) }];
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
fn an_unreadable_secret_closes_no_route_and_an_unreadable_policy_sends_no_clear_text() {
    let passwords =
        [json!({ "basicAuth": { "users": ["anna:$apr1$k7Zq2mPx$cK0/xSoEJjE9sGyaZusti1"] } })];
    let closed = [json!({ "access": deny_all() })];
    let pool = |name: &str| json!({ "targets": [{ "pool": name }] });
    for (former, new, expected) in [
        (route("old", &passwords), route("new", &closed), route("new", &passwords)),
        (route("old", &[]), route("new", &closed), route("new", &closed)),
        (pool("k/a/b/443/https/b.internal"), pool("k/a/b/443"), pool("k/a/b/443/https/b.internal")),
        (pool("k/a/b/80"), pool("k/a/b/443"), pool("k/a/b/443")),
    ] {
        let mut import = Import::default();
        import.is_incomplete = true;
        let mut writes = [Write::new(RuleId::parse("a").unwrap(), stored("a", &new).data)];
        Inherited::default().preserve(&import, &[stored("a", &former)], &mut writes);
        assert_eq!(writes[0].data, stored("a", &expected).data, "{former} {new}");
    }
}
