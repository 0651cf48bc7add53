//! Fetches that make no progress, and targets that have just failed.

use std::time::Duration;

use serde_json::json;

use super::scripted::{CachingProxy, FRESH, STALE};
use crate::exchange::bounds::Bounds;
use crate::tests::test_proxy::{Setup, eventually};

#[test]
fn stale_entry_is_served_while_fetch_hangs() {
    let proxy = CachingProxy::start();
    proxy.miss("GET /", "", STALE, "old");
    let clients = [proxy.send("GET /", ""), proxy.send("GET /", "")];
    let hanging = proxy.target.next();
    for client in clients {
        assert_eq!(client.reply().text(), "old");
    }
    assert_eq!(proxy.hit("GET /", "").text(), "old");
    assert!(proxy.target.is_left_alone());
    hanging.respond(200, FRESH, "new");
    proxy.await_in_flight(0);
    assert_eq!(proxy.hit("GET /", "").text(), "new");
}

#[test]
fn stalled_cache_fetch_is_hedged_once() {
    for first_to_answer in [0, 1] {
        let proxy = CachingProxy::start();
        let _owner = proxy.send("GET /", "");
        let mut pending = vec![proxy.target.next()];
        let waiters: Vec<_> = (0..5).map(|_| proxy.send("GET /", "")).collect();
        pending.push(proxy.target.next());
        pending.remove(first_to_answer).respond(200, FRESH, "page");
        assert!(
            waiters.into_iter().all(|it| it.reply().text() == "page")
                && proxy.target.is_left_alone()
        );
    }
}

#[test]
fn purged_public_page_keeps_collapsing_after_failed_refetch() {
    let (proxy, public) = (CachingProxy::start(), "cache-control: public, max-age=60\r\n");
    proxy.miss("GET /", "", public, "old");
    proxy.store.empty();
    let _owner = proxy.send("GET /", "cookie: a=0\r\n");
    let slow = proxy.target.next();
    let waiters = [1, 2, 3].map(|user| proxy.send("GET /", &format!("cookie: a={user}\r\n")));
    proxy.target.next().respond(500, "", "busy");
    proxy.await_in_flight(5);
    slow.respond(200, public, "new");
    assert!(waiters.into_iter().all(|it| it.reply().text() == "new"));
}

#[test]
fn new_request_does_not_join_stalled_fetch() {
    let proxy = CachingProxy::with(&json!({ "timeouts": { "request": "4s" } }));
    let mut first = proxy.send("GET /", "");
    let mut stalled = proxy.target.next();
    stalled.begin_chunks(FRESH);
    first.head();
    let begun = std::time::Instant::now();
    eventually("a quarter of the timeout has passed", || begun.elapsed() > Duration::from_secs(1));
    assert_eq!(proxy.miss("GET /", "", FRESH, "whole").text(), "whole");
}

#[test]
fn recent_failure_serves_stale_entry_without_fetching() {
    let bounds = Bounds { stale_after_failure: Duration::from_mins(1), ..Bounds::default() };
    let proxy = CachingProxy::set_up(&json!({}), Setup { bounds, ..Setup::default() });
    proxy.miss("GET /", "", STALE, "old");
    let client = proxy.send("GET /", "");
    proxy.target.next().respond(500, "", "error");
    for reply in [client.reply(), proxy.send("GET /", "").reply()] {
        assert!(reply.cache_status().ends_with("detail=stale_if_error"), "{}", reply.head);
    }
    assert!(proxy.target.is_left_alone());
}

#[test]
fn target_can_override_configured_stale_while_revalidate() {
    let proxy =
        CachingProxy::with(&json!({ "filters": [{ "cache": { "staleWhileRevalidate": "5m" } }] }));
    for (directive, expected) in [
        ("must-revalidate", "new"),
        ("stale-while-revalidate=0", "new"),
        ("stale-if-error=0", "old"),
        ("public", "old"),
    ] {
        let line = format!("GET /{directive}");
        proxy.miss(&line, "", &format!("{STALE}cache-control: {directive}\r\n"), "old");
        assert_eq!(proxy.miss(&line, "", FRESH, "new").text(), expected, "{directive}");
    }
}

#[test]
fn stale_entry_replaces_stalled_or_truncated_body() {
    for stalls in [false, true] {
        let proxy = CachingProxy::start();
        proxy.miss("GET /", "", STALE, "old");
        let client = proxy.send("GET /", "");
        let mut pending = proxy.target.next();
        pending.begin_chunks(FRESH);
        pending.chunk(b"ne");
        let _open = stalls.then_some(pending);
        assert_eq!(client.reply().text(), "old");
    }
}
