//! The cache and the choice of a target: sticky cookies, standbys, hashes and empty pools.

use serde_json::{Value, json};
use tradewind_model::reports::traffic::Requests;
use tradewind_rules::documents::document::rule_data_from_json;

use super::scripted::{CachingProxy, FRESH, STALE, Target};

/// A rule with a sticky cookie and a `ttl`, and the cookie that it sets.
fn sticky() -> (CachingProxy, String) {
    let filters = json!([{ "cache": { "ttl": "5m" } }]);
    let balance = json!({ "sticky": { "cookie": "at" } });
    let proxy = CachingProxy::with(&json!({ "filters": filters, "balance": balance }));
    let first = proxy.miss("GET /first", "", "", "first");
    let cookie = first.field("set-cookie").unwrap().split(';').next().unwrap().to_owned();
    (proxy, cookie)
}

#[test]
fn sticky_cookie_does_not_prevent_caching() {
    let (proxy, cookie) = sticky();
    let header = format!("cookie: {cookie}\r\n");
    assert_eq!(proxy.hit("GET /first", &header).text(), "first");

    let client = proxy.send("GET /", &header);
    let pending = proxy.target.next();
    assert_eq!(pending.field("cookie"), None);
    pending.respond(200, &format!("{FRESH}vary: cookie\r\n"), "page");
    assert_eq!(client.reply().field("set-cookie"), None, "the client has stayed");
    for headers in [&header, ""] {
        assert_eq!(proxy.hit("GET /", headers).text(), "page");
    }
}

#[test]
fn other_cookies_prevent_caching_on_sticky_rule() {
    let (proxy, cookie) = sticky();
    for sent in [format!("{cookie}; session=anna"), "at=anna".to_owned()] {
        let client = proxy.send("GET /first", &format!("cookie: {sent}\r\n"));
        let pending = proxy.target.next();
        assert_eq!(pending.field("cookie"), Some(&*sent));
        pending.respond(200, FRESH, "anna");
        assert!(client.reply().cache_status().ends_with("detail=credentials"), "{sent}");
    }
    assert_eq!(proxy.hit("GET /first", "").text(), "first");
}

/// Gives the rule a standby, which gets the request after a 503.
fn with_standby(outlier: &Value) -> (CachingProxy, Target) {
    let (mut proxy, standby) = (CachingProxy::start(), Target::start());
    let rule = proxy.target.rule(&json!({
        "targets": [{ "url": proxy.target.url() }, { "url": standby.url(), "priority": 1 }],
        "retry": { "attempts": 2, "on": ["503"] },
        "health": { "outlier": outlier },
    }));
    assert!(proxy.inner.put("one", rule).is_empty());
    (proxy, standby)
}

#[test]
fn cached_standby_response_is_fallback_while_primary_is_up() {
    let (proxy, standby) = with_standby(&json!({ "maxEjected": "0%" }));
    let first = proxy.send("GET /", "");
    let pending = proxy.target.next();
    let waiter = proxy.send("GET /", "");
    proxy.await_in_flight(3);
    pending.respond(503, "", "down");
    standby.next().respond(200, FRESH, "sorry");
    assert_eq!((first.reply().text(), waiter.reply().text()), ("sorry", "sorry"));

    let client = proxy.send("GET /", "");
    proxy.target.next().respond(500, "", "error");
    assert_eq!(client.reply().text(), "sorry");

    assert_eq!(proxy.miss("GET /", "", FRESH, "page").text(), "page");
    assert_eq!(proxy.hit("GET /", "").text(), "page");
}

#[test]
fn cached_standby_response_is_served_while_primary_is_ejected() {
    let (proxy, standby) = with_standby(&json!({ "consecutive": 1 }));
    let client = proxy.send("GET /", "");
    proxy.target.next().respond(503, "retry-after: 30\r\n", "down");
    standby.next().respond(200, FRESH, "sorry");
    client.reply();
    assert_eq!(proxy.hit("GET /", "").text(), "sorry");
}

#[test]
fn cache_key_includes_load_balancing_hash_header() {
    let balance = json!({ "policy": "hash", "hash": { "header": "x-tenant" } });
    let proxy = CachingProxy::with(&json!({ "balance": balance }));
    let tenants = ["x-tenant: 1\r\n", "x-tenant: 2\r\n", ""];
    for tenant in tenants {
        assert_eq!(proxy.miss("GET /", tenant, FRESH, tenant).text(), tenant);
    }
    for tenant in tenants {
        assert_eq!(proxy.hit("GET /", tenant).text(), tenant);
    }
}

fn set_pool(proxy: &mut CachingProxy, urls: &[String]) {
    let targets: Vec<Value> = urls.iter().map(|url| json!({ "url": url })).collect();
    let data = json!({ "pool": { "name": "shop" }, "targets": targets });
    assert!(proxy.inner.put("pods", rule_data_from_json("pods", &data).unwrap().rule).is_empty());
}

#[test]
fn cache_serves_stale_entries_when_pool_is_empty() {
    let filters = json!([{ "cache": { "staleIfError": "5m" } }]);
    let mut proxy =
        CachingProxy::with(&json!({ "filters": filters, "targets": [{ "pool": "shop" }] }));
    let url = proxy.target.url();
    set_pool(&mut proxy, std::slice::from_ref(&url));
    proxy.miss("GET /fresh", "", FRESH, "page");
    proxy.miss("GET /stale", "", &format!("{STALE}content-location: {url}/here\r\n"), "page");
    proxy.miss("GET /old", "", "cache-control: max-age=60\r\nage: 900\r\netag: \"1\"\r\n", "page");

    set_pool(&mut proxy, &[]);
    let [fresh, stale, old] =
        ["GET /fresh", "GET /stale", "GET /old"].map(|request| proxy.send(request, "").reply());
    for reply in [&fresh, &stale] {
        assert_eq!(reply.text(), "page");
        assert!(reply.cache_status().ends_with("detail=stale_if_error"), "{}", reply.head);
    }
    assert_eq!(stale.field("content-location"), Some("http://shop/here"));
    assert_eq!(old.status(), 503);
    assert_eq!(proxy.rollout_stats(), Requests { answered: 6, failed: 3 });
    assert_eq!(proxy.send("GET /fresh", "authorization: Bearer anna\r\n").reply().status(), 503);

    let new = Target::start();
    set_pool(&mut proxy, &[new.url()]);
    assert_eq!(proxy.hit("GET /fresh", "").text(), "page", "the new pod stands in for the old one");

    let canary = json!({ "pool": { "name": "canary" }, "targets": [{ "url": new.url() }] });
    proxy.inner.put("canary", rule_data_from_json("canary", &canary).unwrap().rule);
    proxy.inner.put("one", new.rule(&json!({ "targets": [{ "pool": "canary" }] })));
    let client = proxy.send("GET /fresh", "");
    new.next().respond(503, "", "down");
    assert_eq!(client.reply().status(), 503, "the entries of another pool do not count");
}

#[test]
fn truncated_stream_is_failure_unless_target_was_removed() {
    for (is_replaced, failed) in [(false, 1), (true, 0)] {
        let uncached = json!({ "filters": [{ "cache": { "off": true } }] });
        let mut proxy = CachingProxy::with(&uncached);
        let mut client = proxy.send("GET /", "");
        let mut stream = proxy.target.next();
        stream.begin_chunks("");
        client.head();
        if is_replaced {
            proxy.inner.put("one", Target::start().rule(&uncached));
        }
        drop(stream);
        client.rest();
        assert_eq!(proxy.rollout_stats(), Requests { answered: 1, failed });
    }
}
