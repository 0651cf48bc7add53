//! Simultaneous misses: who shares a fetch, and who must not.

use std::io::{Read, Write};
use std::time::Duration;

use serde_json::json;
use tradewind_model::protocol::purge::{Purge, PurgeScope};

use super::scripted::{Asked, CachingProxy, Client, FRESH, Reply, STALE};
use crate::tests::test_proxy::{PATIENCE, Setup};

/// Begins a fetch, and then lets requests with these headers wait for it.
fn wait_for_fetch(
    proxy: &CachingProxy,
    first: &str,
    others: &[&str],
) -> (Client, Asked, Vec<Client>) {
    let client = proxy.send("GET /", first);
    let asked = proxy.target.next();
    let waiters = others.iter().map(|headers| proxy.send("GET /", headers)).collect();
    proxy.await_in_flight(others.len() + 2);
    (client, asked, waiters)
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
fn misses_on_all_threads_are_one_request_which_outlives_its_client() {
    let proxy = CachingProxy::set_up(&json!({}), Setup { threads: 4, ..Setup::default() });
    let (first, mut asked, mut waiters) = wait_for_fetch(&proxy, "", &[""; 40]);
    drop(first);
    proxy.await_in_flight(41);
    asked.begin_chunks(FRESH);
    asked.chunk(b"early,");
    waiters.push(proxy.send("GET /", ""));
    for waiter in &mut waiters {
        let received = waiter.until("early,");
        assert!(received.contains("fwd=uri-miss; collapsed"), "{received}");
    }
    asked.chunk(b"late");
    asked.chunk(b"");
    for waiter in waiters {
        assert_eq!(waiter.rest(), b"late");
    }
    assert_eq!(proxy.hit("GET /", "").text(), "early,late");
    assert!(proxy.target.is_left_alone());
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn a_fetch_is_cancelled_when_its_last_client_leaves() {
    let proxy = CachingProxy::with(&json!({ "limits": { "maxInFlight": 1 } }));
    for others in [&[][..], &["", ""][..]] {
        let (first, mut asked, waiters) = wait_for_fetch(&proxy, "", others);
        drop((first, waiters));
        proxy.await_in_flight(0);
        asked.stream.set_read_timeout(Some(PATIENCE)).unwrap();
        assert_eq!(asked.stream.read(&mut [0]).unwrap(), 0, "the target sees the end");
    }
    assert_eq!(proxy.miss("GET /", "", FRESH, "page").text(), "page");
}

#[test]
fn a_revalidation_is_stored_although_nobody_waits_for_it_any_more() {
    let proxy = CachingProxy::start();
    proxy.miss("GET /", "", STALE, "old");
    proxy.await_in_flight(0);
    let (first, asked, _) = wait_for_fetch(&proxy, "", &[]);
    drop(first);
    proxy.await_in_flight(1);
    asked.respond(200, FRESH, "page");
    proxy.await_in_flight(0);
    assert_eq!(proxy.hit("GET /", "").text(), "page");
}

#[test]
fn a_user_waits_only_briefly_for_the_fetch_of_another_unless_the_response_is_known_as_shared() {
    let [anna, bob] = ["cookie: session=anna\r\n", "cookie: session=bob\r\n"];
    let proxy = CachingProxy::with(&json!({ "timeouts": { "request": "4s" } }));
    proxy.miss("GET /", "", &format!("{STALE}cache-control: public\r\n"), "shared");
    proxy.await_in_flight(0);
    let (_first, _revalidation, mut waiters) = wait_for_fetch(&proxy, anna, &[bob]);

    let polling = proxy.send("GET /poll", anna);
    let poll = proxy.target.next();
    let other = proxy.send("GET /poll", bob);
    let asked = proxy.target.next();
    assert!(asked.head.starts_with("GET /poll "), "{}", asked.head);
    asked.respond(200, "", "bob");
    assert_eq!(other.reply().text(), "bob");
    poll.respond(200, "", "anna");
    assert_eq!(polling.reply().text(), "anna");

    assert_eq!(waiters.remove(0).reply().text(), "shared");
}

#[test]
fn only_a_request_that_has_waited_for_most_of_a_fetch_shares_its_timeout() {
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
        requests.iter().for_each(|mut asked| drop(asked.stream.write_all(page.as_bytes())))
    });
    assert_eq!(late.reply().text(), "page");
}

#[test]
fn after_a_private_response_all_go_to_the_target_at_once_and_nobody_waits_again() {
    const PRIVATE: &str = "cache-control: private\r\n";
    let proxy = CachingProxy::start();
    let answer_all_together = |clients: Vec<Client>| {
        // None is answered before all have arrived.
        let all: Vec<Asked> = clients.iter().map(|_| proxy.target.next()).collect();
        for asked in all {
            let who = asked.field("x-who").unwrap().to_owned();
            asked.respond(200, PRIVATE, &who);
        }
        let replies: Vec<Reply> = clients.into_iter().map(Client::reply).collect();
        assert_eq!(replies.iter().map(Reply::text).collect::<Vec<_>>(), ["b", "c", "d"]);
    };
    let others = ["x-who: b\r\n", "x-who: c\r\n", "x-who: d\r\n"];
    let (first, asked, waiters) = wait_for_fetch(&proxy, "", &others);
    asked.respond(200, PRIVATE, "a");
    assert_eq!(first.reply().text(), "a");
    answer_all_together(waiters);
    answer_all_together(others.iter().map(|who| proxy.send("GET /", who)).collect());
}

#[test]
fn an_overloaded_target_still_gets_one_fetch_for_simultaneous_misses() {
    for status in [503, 429] {
        let proxy = CachingProxy::start();
        let client = proxy.send("GET /", "");
        proxy.target.next().respond(status, "", "busy");
        assert_eq!(client.reply().status(), status);
        proxy.await_in_flight(0);
        let (_first, asked, waiters) = wait_for_fetch(&proxy, "", &["", ""]);
        asked.respond(200, FRESH, "page");
        for waiter in waiters {
            assert_eq!(waiter.reply().cache_status(), "fwd=uri-miss; collapsed");
        }
    }
}

#[test]
fn private_pages_of_users_do_not_stop_anonymous_misses_from_sharing() {
    let proxy = CachingProxy::start();
    proxy.miss("GET /", "cookie: session=1\r\n", FRESH, "for one user");
    proxy.await_in_flight(0);
    let (first, asked, waiters) = wait_for_fetch(&proxy, "", &["", ""]);
    asked.respond(200, FRESH, "for all");
    for client in waiters.into_iter().chain([first]) {
        assert_eq!(client.reply().text(), "for all");
    }
}

#[test]
fn waiters_of_other_variants_share_one_further_fetch_each() {
    let proxy = CachingProxy::start();
    let [en, de, fr] =
        ["accept-language: en\r\n", "accept-language: de\r\n", "accept-language: fr\r\n"];
    let (first, asked, waiters) = wait_for_fetch(&proxy, en, &[de, fr, en, de, fr]);
    let respond = |asked: Asked| {
        let language = asked.field("accept-language").unwrap().to_owned();
        asked.respond(200, &format!("{FRESH}vary: accept-language\r\n"), &language);
    };
    respond(asked);
    [proxy.target.next(), proxy.target.next()].into_iter().for_each(respond);
    let replies: Vec<Reply> = waiters.into_iter().chain([first]).map(Client::reply).collect();
    let texts: Vec<&str> = replies.iter().map(Reply::text).collect();
    assert_eq!(texts, ["de", "fr", "en", "de", "fr", "en"]);
    assert!(proxy.target.is_left_alone());
}

#[test]
fn a_waiter_with_credentials_gets_only_a_shared_response() {
    let [anna, bob] = ["authorization: Bearer anna\r\n", "authorization: Bearer bob\r\n"];
    let proxy = CachingProxy::start();
    let (first, asked, mut waiters) = wait_for_fetch(&proxy, anna, &[bob]);
    asked.respond(200, FRESH, "anna");
    proxy.target.next().respond(200, FRESH, "bob");
    assert_eq!((first.reply().text(), waiters.remove(0).reply().text()), ("anna", "bob"));

    let proxy = CachingProxy::start();
    let (_first, asked, mut waiters) = wait_for_fetch(&proxy, anna, &[bob]);
    asked.respond(200, "cache-control: public, max-age=60\r\n", "shared");
    assert_eq!(waiters.remove(0).reply().text(), "shared");
}

#[test]
fn no_request_joins_a_fetch_that_was_purged_before_it_came() {
    let proxy = CachingProxy::start();
    let (first, old, _) = wait_for_fetch(&proxy, "", &[]);
    proxy.store.apply(&[purge(PurgeScope::All)], proxy.inner.clock.now());
    assert_eq!(proxy.miss("GET /", "", FRESH, "new").text(), "new");
    old.respond(200, FRESH, "old");
    assert_eq!(first.reply().text(), "old");
    assert_eq!(proxy.hit("GET /", "").text(), "new");
}

#[test]
fn a_waiter_compares_the_tags_of_the_response_with_the_purges_before_it() {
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
fn waiters_ask_themselves_if_the_fetch_of_another_request_fails() {
    let proxy = CachingProxy::start();
    let (first, asked, mut waiters) = wait_for_fetch(&proxy, "", &[""]);
    drop(asked);
    assert_eq!(first.reply().status(), 502);
    proxy.target.next().respond(200, FRESH, "page");
    assert_eq!(waiters.remove(0).reply().text(), "page");
}
