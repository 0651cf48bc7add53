//! Each refusal is counted and logged, along with the cause and the rule or site that decided.

use serde_json::{Value, json};
use tradewind_model::ids::RuleId;
use tradewind_model::moment::WallTime;
use tradewind_model::reports::refusal::SiteRequests;
use tradewind_model::rule::Rule;
use tradewind_rules::documents::document::rule_data_from_json;

use super::access_log::Logged;
use crate::routes::table::RouteChange;
use crate::tests::access::auth_proxy::{ANNA, AuthProxy, basic_auth, forward_auth};
use crate::tests::test_proxy::{TestProxy, closed_port, status};

fn rule(data: &Value) -> Rule {
    rule_data_from_json("one", data).unwrap_or_else(|problems| panic!("{problems}")).rule
}

fn get(proxy: &TestProxy, host: &str, path: &str) -> u16 {
    status(&proxy.raw(&format!("GET {path} HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n\r\n")))
}

fn deny(prefix: &str) -> Value {
    json!({ "access": { "deny": [{ "path": { "prefix": prefix } }] } })
}

/// The refusals since the last call, each as `RULE CAUSE BY`.
fn refusals(proxy: &TestProxy) -> Vec<String> {
    let name = |id: &Option<RuleId>| id.as_ref().map_or("-".to_owned(), RuleId::to_string);
    let taken = proxy.metrics.take_refusals().into_iter().map(|(rule, one)| {
        assert_eq!(one.requests, 1, "{one:?}");
        format!("{} {} {}", name(&rule), one.reason.cause.as_str(), name(&one.reason.by))
    });
    taken.collect()
}

#[test]
fn refusal_is_attributed_to_rule_or_site() {
    let mut auth = AuthProxy::start(&[deny("/own"), basic_auth(json!({}))]);
    let limit = json!({ "rateLimit": { "rate": "4/day" } });
    auth.set_site(&[deny("/site"), forward_auth(json!({})), limit]);
    for (path, headers, status, expected) in [
        ("/own", "", 403, &["one access one"][..]),
        ("/site", "", 403, &["one access site"]),
        ("/", "", 401, &["one no_credentials one"]),
        ("/", "authorization: Basic YTpi\r\n", 401, &["one authentication one"]),
        ("/", ANNA, 200, &[]),
        ("/", ANNA, 200, &[]),
        ("/", ANNA, 429, &["one rate_limit site"]),
    ] {
        assert_eq!(auth.status(&format!("GET {path}"), headers), status, "{path} {headers}");
        assert_eq!(refusals(&auth.inner), expected, "{path} {headers}");
    }
    let metric = "tradewind_refused_requests_total{rule=\"site\",cause=\"rate_limit\"} 1\n";
    assert!(auth.inner.shown().contains(metric), "{}", auth.inner.shown());
}

#[test]
fn forward_auth_refusals_are_counted_by_cause() {
    let mut auth = AuthProxy::start(&[]);
    auth.set_site(&[forward_auth(json!({}))]);
    assert_eq!(auth.status("GET /", ""), 401);
    assert_eq!(refusals(&auth.inner), ["one no_credentials site"]);
    assert_eq!(auth.status("GET /", "authorization: Bearer wrong\r\n"), 401);
    assert_eq!(refusals(&auth.inner), ["one authentication site"]);
    auth.set_site(&[json!({ "forwardAuth": { "rule": "missing", "path": "/" } })]);
    assert_eq!(auth.status("GET /", ""), 503);
    assert_eq!(refusals(&auth.inner), [""; 0]);
}

#[test]
fn rules_with_identical_filters_count_refusals_separately() {
    let for_host = |host: &str| {
        rule(&json!({ "match": { "hosts": [host] }, "respond": {}, "filters": [deny("/")] }))
    };
    let mut proxy = TestProxy::start(for_host("a"));
    assert!(proxy.put("two", for_host("b")).is_empty());
    assert_eq!([get(&proxy, "a", "/"), get(&proxy, "b", "/")], [403, 403]);
    assert_eq!(refusals(&proxy), ["one access one", "two access two"]);
}

#[test]
fn unmatched_request_is_attributed_to_previously_matching_rule() {
    let matching = |host: &str| {
        let conditions = json!({ "hosts": [host], "any": [{ "path": { "prefix": "/api" } }] });
        rule(&json!({ "match": conditions, "respond": {} }))
    };
    let mut proxy = TestProxy::start(matching("*.a.x"));
    assert!(proxy.put("one", matching("b.x")).is_empty());
    let id = RuleId::parse("one").unwrap();
    proxy.state.apply(vec![RouteChange { id, version: None, rule: None, created: WallTime(1) }]);
    proxy.state.publish();
    for (host, path, expected) in [
        ("tenant.a.x", "/api/items", "one no_rule -"),
        ("b.x", "/api", "one no_rule -"),
        ("b.x", "/wp-admin", "- no_rule -"),
        ("c.x", "/api", "- no_rule -"),
    ] {
        assert_eq!(get(&proxy, host, path), 404);
        assert_eq!(refusals(&proxy), [expected], "{host}{path}");
    }
    assert!(proxy.shown().contains("{rule=\"_none\",cause=\"no_rule\"} 4\n"));
}

#[test]
fn site_stats_include_only_matching_requests() {
    let targets = json!([{ "url": format!("http://{}", closed_port()) }]);
    let mut proxy = TestProxy::start(rule(&json!({ "targets": targets })));
    let limits = json!({ "maxRequestBody": "1KiB" });
    let site = json!({ "match": { "hosts": ["a"] }, "site": {}, "filters": [deny("/x")], "limits": limits });
    assert!(proxy.put("site", rule(&site)).is_empty());
    assert_eq!([get(&proxy, "a", "/x"), get(&proxy, "a", "/")], [403, 502]);
    assert!(get(&proxy, "b", "/x") >= 500, "the site does not apply");
    let upload = "POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 2000\r\nconnection: close\r\n\r\n";
    assert_eq!(status(&proxy.raw(&format!("{upload}{}", "a".repeat(2_000)))), 413);
    assert_eq!(refusals(&proxy), ["one access site", "one body_limit site"]);

    let routes = proxy.state.published().load_full();
    let counters = &routes.route(&RuleId::parse("site").unwrap()).unwrap().payload.stats.counters;
    let expected = SiteRequests { answered: 3, failed: 1, refused: 2 };
    assert_eq!(counters.take_site_requests(), Some(expected));
    assert_eq!(counters.take_site_requests(), None);
    assert_eq!(proxy.metrics.by_status().0, [0, 0, 2, 2]);
}

#[test]
fn access_log_records_refusing_site_and_filter() {
    let mut logged = Logged::start(rule(&json!({ "respond": { "status": 403 } })));
    let site = json!({ "site": {}, "filters": [deny("/x")] });
    assert!(logged.proxy.put("office", rule(&site)).is_empty());
    for (path, expected) in [
        ("/x", json!(["one", "access", "office", "access"])),
        ("/", json!(["one", null, null, null])),
    ] {
        assert_eq!(get(&logged.proxy, "a", path), 403);
        let line = &logged.take_lines(1)[0];
        let fields = ["rule", "refusal", "refused_by", "filter"].map(|key| &line[key]);
        assert_eq!(json!(fields), expected);
    }
}
