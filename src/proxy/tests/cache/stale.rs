//! Stale entries: revalidation, and their use while it runs or when targets fail.

use serde_json::json;
use tradewind_model::reports::traffic::Requests;

use super::scripted::{CachingProxy, FRESH, STALE};

#[test]
fn one_revalidation_renews_an_entry_for_all_who_wait() {
    let proxy = CachingProxy::start();
    proxy.miss("GET /", "", &format!("{STALE}x-version: 1\r\n"), "page");
    proxy.await_in_flight(0);
    let first = proxy.send("GET /", "if-none-match: \"0\"\r\n");
    let asked = proxy.target.next();
    assert_eq!(asked.field("if-none-match"), Some("\"1\""));
    let waiter = proxy.send("GET /", "");
    proxy.await_in_flight(3);
    asked.respond(304, &format!("{FRESH}x-version: 2\r\n"), "");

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
fn a_304_about_another_response_is_followed_by_a_plain_request() {
    let proxy = CachingProxy::with(&json!({ "limits": { "maxInFlight": 1 } }));
    proxy.miss("GET /", "", STALE, "old");
    proxy.await_in_flight(0);
    let client = proxy.send("GET /", "");
    proxy.target.next().respond(304, "etag: \"2\"\r\n", "");
    let asked = proxy.target.next();
    assert_eq!(asked.field("if-none-match"), None);
    asked.respond(200, FRESH, "new");
    assert_eq!(client.reply().text(), "new");
}

#[test]
fn the_cookie_of_a_304_reaches_only_the_client_that_it_is_for() {
    let proxy = CachingProxy::start();
    proxy.miss("GET /", "", STALE, "page");
    let client = proxy.send("GET /", "");
    proxy.target.next().respond(304, &format!("{FRESH}set-cookie: session=1\r\n"), "");
    let reply = client.reply();
    assert_eq!((reply.text(), reply.field("set-cookie")), ("page", Some("session=1")));
    assert_eq!(proxy.miss("GET /", "", FRESH, "new").field("set-cookie"), None);
}

#[test]
fn requests_for_a_response_with_no_cache_do_not_wait_for_each_other() {
    let proxy = CachingProxy::start();
    proxy.miss("GET /", "", "cache-control: no-cache\r\netag: \"1\"\r\n", "page");
    let clients = [proxy.send("GET /", ""), proxy.send("GET /", "")];
    for asked in [proxy.target.next(), proxy.target.next()] {
        assert_eq!(asked.field("if-none-match"), Some("\"1\""));
        asked.respond(304, "", "");
    }
    for client in clients {
        assert_eq!(client.reply().text(), "page");
    }
}

#[test]
fn a_stale_entry_answers_while_one_revalidation_runs() {
    let proxy = CachingProxy::start();
    let fields = |window: u32| format!("{STALE}cache-control: stale-while-revalidate={window}\r\n");
    proxy.miss("GET /", "", &fields(600), "old");
    proxy.await_in_flight(0);
    for request in ["HEAD /", "GET /", "GET /"] {
        assert!(proxy.hit(request, "").cache_status().starts_with("hit; ttl=-"));
    }
    let asked = proxy.target.next();
    assert!(asked.head.starts_with("GET / "));
    asked.respond(200, FRESH, "new");
    proxy.await_in_flight(0);
    assert_eq!(proxy.hit("GET /", "").text(), "new");
    assert!(proxy.target.is_left_alone());
    assert_eq!(proxy.judged(), Requests { answered: 2, failed: 0 });

    proxy.miss("GET /late", "", &fields(30), "old");
    assert_eq!(proxy.miss("GET /late", "", FRESH, "new").text(), "new");
}

#[test]
fn visitors_with_a_cookie_stop_getting_a_stale_entry_that_they_cannot_renew() {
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
    proxy.target.next().respond(200, FRESH, "for one visitor");
    proxy.await_in_flight(0);
    assert_eq!(proxy.miss("GET /", COOKIE, FRESH, "new").text(), "new");
    assert_eq!(proxy.hit("GET /", "").text(), "old");
}

#[test]
fn a_stale_entry_stops_answering_at_once_after_a_refusal_but_not_after_a_failure() {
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
fn a_stale_entry_hides_failures_which_still_count() {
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
    let asked = proxy.target.next();
    let waiter = proxy.send("GET /", "");
    proxy.await_in_flight(3);
    drop(asked);
    assert_eq!((first.reply().text(), waiter.reply().text()), ("page", "page"));
    assert!(proxy.target.is_left_alone());
    assert_eq!(proxy.judged(), Requests { answered: 4, failed: 3 });
}

#[test]
fn a_stale_entry_hides_neither_other_errors_nor_what_its_target_forbids() {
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
fn a_page_that_has_become_private_is_not_served_stale_afterwards() {
    let proxy = CachingProxy::start();
    proxy.miss("GET /", "", STALE, "page");
    proxy.miss("GET /", "", "cache-control: private\r\n", "private");
    let client = proxy.send("GET /", "");
    proxy.target.next().respond(503, "", "down");
    assert_eq!(client.reply().status(), 503);
}
