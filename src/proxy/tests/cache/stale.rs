//! Stale entries: revalidation, and their use while it runs or when targets fail.

use serde_json::json;
use tradewind_model::reports::traffic::Requests;

use super::scripted::{CachingProxy, FRESH, STALE};

#[test]
fn concurrent_requests_share_one_revalidation() {
    let proxy = CachingProxy::start();
    proxy.miss("GET /", "", &format!("{STALE}x-version: 1\r\n"), "page");
    proxy.await_in_flight(0);
    let first = proxy.send("GET /", "if-none-match: \"0\"\r\n");
    let pending = proxy.target.next();
    assert_eq!(pending.field("if-none-match"), Some("\"1\""));
    let waiter = proxy.send("GET /", "");
    proxy.await_in_flight(3);
    pending.respond(304, &format!("{FRESH}x-version: 2\r\n"), "");

    let (first, waiter) = (first.reply(), waiter.reply());
    assert_eq!(first.cache_status(), "fwd=stale; fwd-status=304; stored");
    assert_eq!(waiter.cache_status(), "fwd=stale; collapsed");
    for reply in [first, waiter, proxy.hit("GET /", "")] {
        assert_eq!(
            (reply.status(), reply.text(), reply.field("x-version")),
            (200, "page", Some("2"))
        );
    }
}

#[test]
fn mismatched_304_triggers_unconditional_refetch() {
    let proxy = CachingProxy::with(&json!({ "limits": { "maxInFlight": 1 } }));
    proxy.miss("GET /", "", STALE, "old");
    proxy.await_in_flight(0);
    let client = proxy.send("GET /", "");
    proxy.target.next().respond(304, "etag: \"2\"\r\n", "");
    let pending = proxy.target.next();
    assert_eq!(pending.field("if-none-match"), None);
    pending.respond(200, FRESH, "new");
    assert_eq!(client.reply().text(), "new");
}

#[test]
fn cookie_set_by_304_is_not_cached() {
    let proxy = CachingProxy::start();
    proxy.miss("GET /", "", STALE, "page");
    let client = proxy.send("GET /", "");
    proxy.target.next().respond(304, &format!("{FRESH}set-cookie: session=1\r\n"), "");
    let reply = client.reply();
    assert_eq!((reply.text(), reply.field("set-cookie")), ("page", Some("session=1")));
    assert_eq!(proxy.miss("GET /", "", FRESH, "new").field("set-cookie"), None);
}

#[test]
fn no_cache_revalidations_are_not_collapsed() {
    let proxy = CachingProxy::start();
    proxy.miss("GET /", "", "cache-control: no-cache\r\netag: \"1\"\r\n", "page");
    let clients = [proxy.send("GET /", ""), proxy.send("GET /", "")];
    for pending in [proxy.target.next(), proxy.target.next()] {
        assert_eq!(pending.field("if-none-match"), Some("\"1\""));
        pending.respond(304, "", "");
    }
    for client in clients {
        assert_eq!(client.reply().text(), "page");
    }
}

#[test]
fn stale_entry_is_served_while_revalidating() {
    let proxy = CachingProxy::start();
    let fields = |window: u32| format!("{STALE}cache-control: stale-while-revalidate={window}\r\n");
    proxy.miss("GET /", "", &fields(600), "old");
    proxy.await_in_flight(0);
    for request in ["HEAD /", "GET /", "GET /"] {
        assert!(proxy.hit(request, "").cache_status().starts_with("hit; ttl=-"));
    }
    let pending = proxy.target.next();
    assert!(pending.head.starts_with("GET / "));
    pending.respond(200, FRESH, "new");
    proxy.await_in_flight(0);
    assert_eq!(proxy.hit("GET /", "").text(), "new");
    assert!(proxy.target.is_left_alone());
    assert_eq!(proxy.rollout_stats(), Requests { answered: 2, failed: 0 });

    proxy.miss("GET /late", "", &fields(30), "old");
    assert_eq!(proxy.miss("GET /late", "", FRESH, "new").text(), "new");
}

#[test]
fn cookie_requests_skip_stale_entry_they_cannot_refresh() {
    const COOKIE: &str = "cookie: seen=1\r\n";
    let proxy = CachingProxy::start();
    proxy.miss(
        "GET /",
        "",
        &format!("{STALE}cache-control: stale-while-revalidate=600\r\n"),
        "old",
    );
    proxy.await_in_flight(0);
    assert_eq!(proxy.hit("GET /", COOKIE).text(), "old");
    proxy.target.next().respond(200, FRESH, "for one client");
    proxy.await_in_flight(0);
    assert_eq!(proxy.miss("GET /", COOKIE, FRESH, "new").text(), "new");
    assert_eq!(proxy.hit("GET /", "").text(), "old");
}

#[test]
fn background_revalidation_drops_entry_on_4xx_but_not_5xx() {
    let lenient = format!("{STALE}cache-control: public, stale-while-revalidate=600\r\n");
    for (headers, status) in [("", 403), ("cookie: seen=1\r\n", 404), ("", 503)] {
        let proxy = CachingProxy::start();
        proxy.miss("GET /", "", &lenient, "old");
        proxy.await_in_flight(0);
        proxy.hit("GET /", headers);
        proxy.target.next().respond(status, "cache-control: no-store\r\n", "");
        proxy.await_in_flight(0);
        if status == 503 {
            assert_eq!(proxy.hit("GET /", headers).text(), "old");
        } else {
            assert_eq!(proxy.miss("GET /", headers, "", "new").text(), "new");
        }
    }
}

#[test]
fn stale_if_error_hides_failure_but_records_it() {
    let proxy = CachingProxy::start();
    proxy.miss("GET /", "", STALE, "page");
    let client = proxy.send("GET /", "");
    proxy.target.next().respond(503, FRESH, "down");
    let reply = client.reply();
    assert_eq!((reply.status(), reply.text()), (200, "page"));
    assert!(reply.cache_status().starts_with("fwd=stale; fwd-status=503; ttl=-"), "{}", reply.head);
    assert!(reply.cache_status().ends_with("; detail=stale_if_error"));
    proxy.await_in_flight(0);

    let first = proxy.send("GET /", "");
    let pending = proxy.target.next();
    let waiter = proxy.send("GET /", "");
    proxy.await_in_flight(3);
    drop(pending);
    assert_eq!((first.reply().text(), waiter.reply().text()), ("page", "page"));
    assert!(proxy.target.is_left_alone());
    assert_eq!(proxy.rollout_stats(), Requests { answered: 4, failed: 3 });
}

#[test]
fn stale_if_error_respects_status_and_cache_directives() {
    let proxy = CachingProxy::start();
    for (path, directive, status) in
        [("/a", "", 404), ("/b", "must-revalidate", 503), ("/c", "stale-if-error=30", 503)]
    {
        let request = format!("GET {path}");
        proxy.miss(&request, "", &format!("{STALE}cache-control: {directive}\r\n"), "page");
        let client = proxy.send(&request, "");
        proxy.target.next().respond(status, "", "error");
        assert_eq!(client.reply().status(), status, "{directive}");
    }
}

#[test]
fn page_that_became_private_is_not_served_stale() {
    let proxy = CachingProxy::start();
    proxy.miss("GET /", "", STALE, "page");
    proxy.miss("GET /", "", "cache-control: private\r\n", "private");
    let client = proxy.send("GET /", "");
    proxy.target.next().respond(503, "", "down");
    assert_eq!(client.reply().status(), 503);
}
