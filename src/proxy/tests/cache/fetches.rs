//! Concurrent misses: which requests share a fetch, and which must not.

use std::io::{Read, Write};
use std::time::Duration;

use serde_json::json;
use tradewind_model::protocol::purge::{Purge, PurgeScope};

use super::scripted::{CachingProxy, Client, FRESH, PendingRequest, Reply, STALE};
use crate::tests::test_proxy::{Setup, TEST_TIMEOUT};

/// Begins a fetch, and then lets requests with these headers wait for it.
fn wait_for_fetch(
    proxy: &CachingProxy,
    first: &str,
    others: &[&str],
) -> (Client, PendingRequest, Vec<Client>) {
    let client = proxy.send("GET /", first);
    let pending = proxy.target.next();
    let waiters = others.iter().map(|headers| proxy.send("GET /", headers)).collect();
    proxy.await_in_flight(others.len() + 2);
    (client, pending, waiters)
}

pub(super) fn purge(scope: PurgeScope) -> Purge {
    Purge {
        hosts: Vec::new(),
        scope,
        soft: false,
        author: String::new(),
        rule_prefixes: Vec::new(),
    }
}

#[test]
fn concurrent_misses_collapse_into_one_fetch() {
    let proxy = CachingProxy::set_up(&json!({}), Setup { threads: 4, ..Setup::default() });
    let (first, mut pending, mut waiters) = wait_for_fetch(&proxy, "", &[""; 40]);
    drop(first);
    proxy.await_in_flight(41);
    pending.begin_chunks(FRESH);
    pending.chunk(b"early,");
    waiters.push(proxy.send("GET /", ""));
    for waiter in &mut waiters {
        let received = waiter.until("early,");
        assert!(received.contains("fwd=uri-miss; collapsed"), "{received}");
    }
    pending.chunk(b"late");
    pending.chunk(b"");
    for waiter in waiters {
        assert_eq!(waiter.rest(), b"late");
    }
    assert_eq!(proxy.hit("GET /", "").text(), "early,late");
    assert!(proxy.target.is_left_alone());
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn cache_fetch_is_cancelled_when_last_client_leaves() {
    let proxy = CachingProxy::with(&json!({ "limits": { "maxInFlight": 1 } }));
    for others in [&[][..], &["", ""][..]] {
        let (first, mut pending, waiters) = wait_for_fetch(&proxy, "", others);
        drop((first, waiters));
        proxy.await_in_flight(0);
        pending.stream.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
        assert_eq!(pending.stream.read(&mut [0]).unwrap(), 0, "the target sees the end");
    }
    assert_eq!(proxy.miss("GET /", "", FRESH, "page").text(), "page");
}

#[test]
fn revalidation_completes_after_client_disconnects() {
    let proxy = CachingProxy::start();
    proxy.miss("GET /", "", STALE, "old");
    proxy.await_in_flight(0);
    let (first, pending, _) = wait_for_fetch(&proxy, "", &[]);
    drop(first);
    proxy.await_in_flight(1);
    pending.respond(200, FRESH, "page");
    proxy.await_in_flight(0);
    assert_eq!(proxy.hit("GET /", "").text(), "page");
}

#[test]
fn users_wait_only_briefly_unless_response_is_known_public() {
    let [anna, bob] = ["cookie: session=anna\r\n", "cookie: session=bob\r\n"];
    let proxy = CachingProxy::with(&json!({ "timeouts": { "request": "4s" } }));
    proxy.miss("GET /", "", &format!("{STALE}cache-control: public\r\n"), "shared");
    proxy.await_in_flight(0);
    let (_first, _revalidation, mut waiters) = wait_for_fetch(&proxy, anna, &[bob]);

    let polling = proxy.send("GET /poll", anna);
    let poll = proxy.target.next();
    let other = proxy.send("GET /poll", bob);
    let pending = proxy.target.next();
    assert!(pending.head.starts_with("GET /poll "), "{}", pending.head);
    pending.respond(200, "", "bob");
    assert_eq!(other.reply().text(), "bob");
    poll.respond(200, "", "anna");
    assert_eq!(polling.reply().text(), "anna");

    assert_eq!(waiters.remove(0).reply().text(), "shared");
}

#[test]
fn late_waiter_refetches_after_collapsed_fetch_times_out() {
    let proxy = CachingProxy::with(&json!({ "timeouts": { "request": "2s" } }));
    let (first, _unanswered, mut early) = wait_for_fetch(&proxy, "", &[""]);
    // A longer pause gives the same result: the request then begins a fetch without waiting.
    std::thread::sleep(Duration::from_millis(1_400));
    let late = proxy.send("GET /", "");
    assert_eq!((first.reply().status(), early.remove(0).reply().status()), (504, 504));
    // The first of these repeat the fetch that has timed out, and may be closed.
    let page =
        format!("HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 4\r\n{FRESH}\r\npage");
    let requests = proxy.target.requests;
    std::thread::spawn(move || {
        requests.iter().for_each(|mut pending| drop(pending.stream.write_all(page.as_bytes())))
    });
    assert_eq!(late.reply().text(), "page");
}

#[test]
fn private_response_disables_request_collapsing() {
    const PRIVATE: &str = "cache-control: private\r\n";
    let proxy = CachingProxy::start();
    let answer_all_together = |clients: Vec<Client>| {
        // None is answered before all have arrived.
        let all: Vec<PendingRequest> = clients.iter().map(|_| proxy.target.next()).collect();
        for pending in all {
            let who = pending.field("x-who").unwrap().to_owned();
            pending.respond(200, PRIVATE, &who);
        }
        let replies: Vec<Reply> = clients.into_iter().map(Client::reply).collect();
        assert_eq!(replies.iter().map(Reply::text).collect::<Vec<_>>(), ["b", "c", "d"]);
    };
    let others = ["x-who: b\r\n", "x-who: c\r\n", "x-who: d\r\n"];
    let (first, pending, waiters) = wait_for_fetch(&proxy, "", &others);
    pending.respond(200, PRIVATE, "a");
    assert_eq!(first.reply().text(), "a");
    answer_all_together(waiters);
    answer_all_together(others.iter().map(|who| proxy.send("GET /", who)).collect());
}

#[test]
fn overload_response_does_not_disable_request_collapsing() {
    for status in [503, 429] {
        let proxy = CachingProxy::start();
        let client = proxy.send("GET /", "");
        proxy.target.next().respond(status, "", "busy");
        assert_eq!(client.reply().status(), status);
        proxy.await_in_flight(0);
        let (_first, pending, waiters) = wait_for_fetch(&proxy, "", &["", ""]);
        pending.respond(200, FRESH, "page");
        for waiter in waiters {
            assert_eq!(waiter.reply().cache_status(), "fwd=uri-miss; collapsed");
        }
    }
}

#[test]
fn anonymous_misses_still_collapse_after_private_response() {
    let proxy = CachingProxy::start();
    proxy.miss("GET /", "cookie: session=1\r\n", FRESH, "for one user");
    proxy.await_in_flight(0);
    let (first, pending, waiters) = wait_for_fetch(&proxy, "", &["", ""]);
    pending.respond(200, FRESH, "for all");
    for client in waiters.into_iter().chain([first]) {
        assert_eq!(client.reply().text(), "for all");
    }
}

#[test]
fn collapsed_requests_fetch_each_variant_once() {
    let proxy = CachingProxy::start();
    let [en, de, fr] =
        ["accept-language: en\r\n", "accept-language: de\r\n", "accept-language: fr\r\n"];
    let (first, pending, waiters) = wait_for_fetch(&proxy, en, &[de, fr, en, de, fr]);
    let respond = |pending: PendingRequest| {
        let language = pending.field("accept-language").unwrap().to_owned();
        pending.respond(200, &format!("{FRESH}vary: accept-language\r\n"), &language);
    };
    respond(pending);
    [proxy.target.next(), proxy.target.next()].into_iter().for_each(respond);
    let replies: Vec<Reply> = waiters.into_iter().chain([first]).map(Client::reply).collect();
    let texts: Vec<&str> = replies.iter().map(Reply::text).collect();
    assert_eq!(texts, ["de", "fr", "en", "de", "fr", "en"]);
    assert!(proxy.target.is_left_alone());
}

#[test]
fn authenticated_requests_collapse_only_on_public_response() {
    let [anna, bob] = ["authorization: Bearer anna\r\n", "authorization: Bearer bob\r\n"];
    let proxy = CachingProxy::start();
    let (first, pending, mut waiters) = wait_for_fetch(&proxy, anna, &[bob]);
    pending.respond(200, FRESH, "anna");
    proxy.target.next().respond(200, FRESH, "bob");
    assert_eq!((first.reply().text(), waiters.remove(0).reply().text()), ("anna", "bob"));

    let proxy = CachingProxy::start();
    let (_first, pending, mut waiters) = wait_for_fetch(&proxy, anna, &[bob]);
    pending.respond(200, "cache-control: public, max-age=60\r\n", "shared");
    assert_eq!(waiters.remove(0).reply().text(), "shared");
}

#[test]
fn request_after_purge_does_not_join_earlier_fetch() {
    let proxy = CachingProxy::start();
    let (first, old, _) = wait_for_fetch(&proxy, "", &[]);
    proxy.store.apply(&[purge(PurgeScope::All)], proxy.inner.clock.now());
    assert_eq!(proxy.miss("GET /", "", FRESH, "new").text(), "new");
    old.respond(200, FRESH, "old");
    assert_eq!(first.reply().text(), "old");
    assert_eq!(proxy.hit("GET /", "").text(), "new");
}

#[test]
fn tag_purge_applies_to_fetch_in_progress() {
    for (tag, expected) in [("purged", "new"), ("other", "old")] {
        let proxy = CachingProxy::start();
        let (_first, old, _) = wait_for_fetch(&proxy, "", &[]);
        proxy.store.apply(&[purge(PurgeScope::Tag("purged".into()))], proxy.inner.clock.now());
        let waiter = proxy.send("GET /", "");
        proxy.await_in_flight(3);
        old.respond(200, &format!("{FRESH}cache-tag: {tag}\r\n"), "old");
        if expected == "new" {
            proxy.target.next().respond(200, FRESH, "new");
        }
        assert_eq!(waiter.reply().text(), expected);
    }
}

#[test]
fn waiters_refetch_when_collapsed_fetch_fails() {
    let proxy = CachingProxy::start();
    let (first, pending, mut waiters) = wait_for_fetch(&proxy, "", &[""]);
    drop(pending);
    assert_eq!(first.reply().status(), 502);
    proxy.target.next().respond(200, FRESH, "page");
    assert_eq!(waiters.remove(0).reply().text(), "page");
}
