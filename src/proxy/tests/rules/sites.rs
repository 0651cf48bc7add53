//! Sites: what they say applies to every request of their hosts, whichever rule takes it.

use std::sync::atomic::Ordering::Relaxed;

use serde_json::{Value, json};
use tradewind_model::ids::RuleId;
use tradewind_model::rule::Rule;
use tradewind_rules::documents::document::rule_data_from_json;

use crate::tests::test_proxy::{
    Origin, TestProxy, closed_port, eventually, field, ok, silent, status,
};

fn rule(data: &Value) -> Rule {
    rule_data_from_json("one", data).unwrap_or_else(|problems| panic!("{problems}")).rule
}

fn put(proxy: &mut TestProxy, id: &str, data: &Value) {
    assert!(proxy.put(id, rule(data)).is_empty());
}

fn site(hosts: &[&str], more: &Value) -> Value {
    let mut data = json!({ "site": {} });
    if !hosts.is_empty() {
        data["match"] = json!({ "hosts": hosts });
    }
    for (key, value) in more.as_object().unwrap() {
        data[key] = value.clone();
    }
    data
}

fn set(name: &str, value: &str) -> Value {
    json!({ "responseHeaders": { "set": [{ "name": name, "value": value }] } })
}

fn get(proxy: &TestProxy, host: &str, path: &str) -> String {
    proxy.raw(&format!("GET {path} HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n\r\n"))
}

#[test]
fn site_access_filter_runs_before_routing() {
    let origin = Origin::start(ok);
    let target = json!([{ "url": format!("http://{}", origin.address) }]);
    let mut proxy =
        TestProxy::start(rule(&json!({ "match": { "hosts": ["a.x"] }, "targets": target })));
    let deny = json!({ "access": { "deny": [{ "path": { "prefix": "/.git" } }] } });
    put(&mut proxy, "all", &json!({ "site": {}, "filters": [deny] }));
    let moved = json!({ "match": { "hosts": ["b.x"] }, "redirect": { "host": "a.x" } });
    put(&mut proxy, "moved", &moved);

    for (host, path, expected) in [
        ("a.x", "/", 200),
        ("a.x", "/.git/config", 403),
        ("b.x", "/", 302),
        ("b.x", "/.git/config", 403),
        ("c.x", "/", 404),
        ("c.x", "/.git", 403),
    ] {
        assert_eq!(status(&get(&proxy, host, path)), expected, "{host}{path}");
    }

    let closed = json!({ "match": { "hosts": ["a.x"] }, "maintenance": {} });
    put(&mut proxy, "closed", &closed);
    assert_eq!(status(&get(&proxy, "a.x", "/.git")), 503, "maintenance comes first");
}

#[test]
fn every_site_of_host_applies_oldest_first() {
    let mut proxy = TestProxy::start(rule(&json!({ "respond": {} })));
    let marking = |own: &str| {
        let headers = json!([{ "name": own, "value": "1" }, { "name": "x-first", "value": own }]);
        json!({ "filters": [{ "responseHeaders": { "set": headers } }] })
    };
    let (older, newer) = (marking("x-older"), marking("x-newer"));
    put(&mut proxy, "a-older", &site(&["a.x"], &older));
    put(&mut proxy, "b-newer", &site(&["a.x", "*.x"], &newer));

    let response = get(&proxy, "a.x", "/");

    assert_eq!(field(&response, "x-older"), Some("1"));
    assert_eq!(field(&response, "x-newer"), Some("1"));
    assert_eq!(field(&response, "x-first"), Some("x-older"));
}

#[test]
fn nested_sites_merge_headers_and_access_rules() {
    let origin = Origin::start(ok);
    let mut data = json!({
        "match": { "hosts": ["a.b.x"] },
        "filters": [set("x-rule", "rule")],
        "targets": [{ "url": format!("http://{}", origin.address) }],
    });
    let mut proxy = TestProxy::start(rule(&data));

    let filters =
        |level: &str| json!([set("x-rule", level), set("x-site", level), set(level, "1")]);
    let named = |level: &str| {
        // Merge the edits, because a rule may have only one filter of each kind.
        let all = filters(level);
        let edits = all.as_array().unwrap().iter();
        let edits: Vec<Value> = edits.map(|it| it["responseHeaders"]["set"][0].clone()).collect();
        let deny = json!({ "access": { "deny": [{ "path": { "exact": format!("/{level}") } }] } });
        json!({ "filters": [{ "responseHeaders": { "set": edits } }, deny] })
    };

    put(&mut proxy, "exact", &site(&["a.b.x"], &named("exact")));
    put(&mut proxy, "wild", &site(&["*.x"], &named("wild")));
    put(&mut proxy, "all", &json!({ "site": {}, "filters": named("all")["filters"] }));
    put(&mut proxy, "other", &site(&["*.c.x"], &named("other")));

    let answer = get(&proxy, "a.b.x", "/");
    let found = ["x-rule", "x-site", "exact", "wild", "all", "other"].map(|it| field(&answer, it));
    let one = Some("1");
    assert_eq!(found, [Some("rule"), Some("exact"), one, one, one, None], "{answer}");
    for (path, expected) in [("/exact", 403), ("/wild", 403), ("/all", 403), ("/other", 200)] {
        assert_eq!(status(&get(&proxy, "a.b.x", path)), expected, "{path}");
    }

    // The proxy's own errors have the headers of sites, and none of the rule's.
    data["targets"][0]["url"] = json!(format!("http://{}", closed_port()));
    put(&mut proxy, "one", &data);
    let answer = get(&proxy, "a.b.x", "/");
    assert_eq!((status(&answer), field(&answer, "x-rule")), (502, Some("exact")), "{answer}");
    assert_eq!(field(&get(&proxy, "nobody.x", "/"), "x-site"), Some("wild"), "a 404, too");
}

#[test]
fn site_applies_https_redirect_and_error_pages() {
    let origin = Origin::start(ok);
    let target = json!([{ "url": format!("http://{}", origin.address) }]);
    let mut proxy =
        TestProxy::start(rule(&json!({ "match": { "hosts": ["a.x"] }, "targets": target })));
    let redirect = json!({ "scheme": "https", "status": 308 });
    let filters = json!([
        { "redirect": redirect, "when": [{ "scheme": "http", "not": [{ "path": { "prefix": "/plain" } }] }] },
        { "errors": { "pages": [{ "statuses": ["404"], "html": "<p>nothing here" }] } },
    ]);
    put(&mut proxy, "all", &site(&["*.x"], &json!({ "filters": filters })));
    let answer = get(&proxy, "a.x", "/p?q");
    assert_eq!(field(&answer, "location"), Some("https://a.x/p?q"), "{answer}");
    assert_eq!(status(&get(&proxy, "a.x", "/plain")), 200);
    let answer = get(&proxy, "nobody.x", "/plain");
    assert!(status(&answer) == 404 && answer.ends_with("<p>nothing here"), "{answer}");
}

#[test]
fn rules_share_site_limit_but_override_its_timeout() {
    let origin = Origin::start(silent);
    let rule_of = |host: &str, timeouts: Value| {
        let target = json!([{ "url": format!("http://{}", origin.address) }]);
        json!({ "match": { "hosts": [host] }, "timeouts": timeouts, "targets": target })
    };
    let mut proxy = TestProxy::start(rule(&rule_of("a.x", json!({ "request": "60s" }))));
    put(&mut proxy, "two", &rule_of("b.x", json!({})));
    let settings = json!({ "limits": { "maxInFlight": 1 }, "timeouts": { "request": "100ms" } });
    put(&mut proxy, "all", &site(&["*.x"], &settings));

    assert_eq!(status(&get(&proxy, "b.x", "/")), 504, "after the time of the site");

    let mut waiting = proxy.client();
    std::io::Write::write_all(&mut waiting, b"GET / HTTP/1.1\r\nhost: a.x\r\n\r\n").unwrap();
    let id = RuleId::parse("all").unwrap();
    let routes = proxy.state.published().load_full();
    let in_flight = &routes.route(&id).unwrap().payload.stats.in_flight;
    eventually("the request is on its way", || in_flight.load(Relaxed) == 1);
    let answer = get(&proxy, "b.x", "/");
    assert_eq!(status(&answer), 503, "one for both rules: {answer}");

    drop(waiting);
    eventually("its place is free", || in_flight.load(Relaxed) == 0);
}
