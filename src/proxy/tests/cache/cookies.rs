//! `sessionCookies`: which requests use the cache, and what becomes of their cookies.

use serde_json::{Value, json};
use tradewind_model::ids::RuleId;

use super::scripted::{CachingProxy, FRESH};

fn with_names(names: &Value) -> CachingProxy {
    CachingProxy::with(&json!({ "filters": [{ "cache": { "sessionCookies": names } }] }))
}

fn reported(proxy: &CachingProxy) -> (u64, Option<String>) {
    let routes = proxy.inner.state.published().load_full();
    let route = routes.route(&RuleId::parse("one").unwrap()).unwrap();
    route.payload.stats.counters.cache().take_cookies()
}

#[test]
fn cookies_are_forwarded_only_when_cache_is_bypassed() {
    let proxy = with_names(&json!(["*_session"]));
    for (request, cookies, is_kept, status) in [
        ("GET /", "_ga=1", false, "fwd=uri-miss; stored"),
        ("GET /", "_ga=1; my_session=2", true, "fwd=bypass; detail=session_cookie"),
        ("POST /form", "_ga=1", true, "fwd=method"),
    ] {
        let client = proxy.send(request, &format!("cookie: {cookies}\r\n"));
        let pending = proxy.target.next();
        assert_eq!(pending.field("cookie"), is_kept.then_some(cookies));
        pending.respond(200, "cache-control: public, max-age=60\r\nvary: cookie\r\n", cookies);
        assert_eq!(client.reply().cache_status(), status);
    }
    assert_eq!(proxy.hit("GET /", "cookie: _ga=my_session\r\n").text(), "_ga=1");
}

#[test]
fn target_cannot_overwrite_stripped_cookie() {
    let proxy = with_names(&json!(["none"]));
    let fields = format!("{FRESH}set-cookie: cart =empty; Path=/\r\nset-cookie: new=1\r\n");
    let reply =
        proxy.miss("GET /", "cookie: none=1\r\ncookie: a=1; cart=full\r\n", &fields, "page");
    assert!(!reply.head.contains("cart"), "{}", reply.head);
    assert_eq!(reply.field("set-cookie"), Some("new=1"));
    assert_eq!(reply.cache_status(), "fwd=uri-miss; detail=set_cookie");
    assert_eq!(reported(&proxy), (0, Some("cart".to_owned())));
}

#[test]
fn cookie_miss_counter_ignores_other_causes() {
    let proxy = CachingProxy::start();
    proxy.miss("GET /a", "cookie: _ga=1\r\n", FRESH, "page");
    proxy.miss("GET /b", "cookie: _ga=1\r\n", "cache-control: private\r\n", "page");
    proxy.miss("GET /c", "cookie: _ga=1\r\nauthorization: Bearer a\r\n", FRESH, "page");
    assert_eq!(reported(&proxy), (1, None));
}
