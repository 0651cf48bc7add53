//! Bodies that are too large, that break off, or that some client does not read.

use std::io::{Read, Write};
use std::sync::Arc;
use std::time::Duration;

use serde_json::json;

use super::scripted::{CachingProxy, Client, FRESH, PendingRequest};
use crate::cache::store::CacheStore;
use crate::tests::test_proxy::{Setup, eventually};

const LIMIT: u64 = 1 << 20;

fn small_cache() -> CachingProxy {
    let cache_store = Arc::new(CacheStore::new(LIMIT));
    CachingProxy::set_up(&json!({}), Setup { cache_store, ..Setup::default() })
}

/// A body in which a part that is lost or repeated shows.
fn numbered(length: usize) -> Vec<u8> {
    let period: Vec<u8> = (0..251).collect();
    let mut body = period.repeat(length / period.len() + 1);
    body.truncate(length);
    body
}

/// Two clients that have received the head of one fetch, whose body follows in chunks.
fn two_readers(proxy: &CachingProxy) -> (PendingRequest, [Client; 2]) {
    let first = proxy.send("GET /", "");
    let mut pending = proxy.target.next();
    pending.begin_chunks(FRESH);
    let mut clients = [first, proxy.send("GET /", "")];
    for client in &mut clients {
        client.head();
    }
    (pending, clients)
}

fn send_all(pending: &mut PendingRequest, body: &[u8]) {
    body.chunks(50_000).for_each(|chunk| pending.chunk(chunk));
    pending.chunk(b"");
}

#[test]
fn body_is_cached_only_up_to_size_limit() {
    let proxy = small_cache();
    let largest = "x".repeat(proxy.store.max_body());
    proxy.miss("GET /largest", "", FRESH, &largest);
    assert!(proxy.hit("GET /largest", "").text() == largest);

    let longer = largest + "x";
    for _ in 0..2 {
        let reply = proxy.miss("GET /longer", "", FRESH, &longer);
        assert_eq!(reply.cache_status(), "fwd=uri-miss; detail=too_large");
        assert!(reply.text() == longer);
    }
}

#[test]
fn oversized_stream_reaches_all_clients_uncached() {
    let proxy = small_cache();
    let body = numbered(3 * proxy.store.max_body());
    let (mut pending, clients) = two_readers(&proxy);
    std::thread::scope(|scope| {
        for client in clients {
            scope.spawn(|| assert!(client.rest() == body));
        }
        send_all(&mut pending, &body);
    });
    assert_eq!(proxy.miss("GET /", "", "", "again").text(), "again");
    proxy.await_in_flight(0);
    assert_eq!(proxy.store.statistics().entries, 0);
}

#[test]
fn paused_client_does_not_delay_cache_fill() {
    let proxy = CachingProxy::start();
    let body = numbered(proxy.store.max_body());
    let (mut pending, [paused, other]) = two_readers(&proxy);
    send_all(&mut pending, &body);
    assert!(other.rest() == body);
    assert!(proxy.hit("GET /", "").body == body);
    assert!(paused.rest() == body);
}

#[test]
#[ignore = "nightly: needs an optimised build"]
fn nightly_slow_client_receives_whole_uncacheable_body() {
    let proxy = small_cache();
    let body = numbered(32 << 20);
    let (mut pending, [mut slow, fast]) = two_readers(&proxy);
    std::thread::scope(|scope| {
        scope.spawn(|| assert!(fast.rest() == body));
        scope.spawn(|| send_all(&mut pending, &body));
        // The pauses add up to more than one of them may last.
        let mut part = vec![0; 8 << 20];
        for expected in body.chunks(part.len()) {
            std::thread::sleep(Duration::from_millis(1_700));
            slow.0.read_exact(&mut part).unwrap();
            assert!(part == expected);
        }
    });
}

#[test]
fn stalled_reader_of_uncacheable_body_is_disconnected() {
    let proxy = small_cache();
    // More than the sockets of the paused client can hold.
    let body = numbered(32 << 20);
    let (mut pending, [paused, other]) = two_readers(&proxy);
    std::thread::scope(|scope| {
        scope.spawn(|| assert!(other.rest() == body));
        for chunk in body.chunks(50_000) {
            pending.chunk(chunk);
            assert!(proxy.store.statistics().bytes <= LIMIT);
        }
        pending.chunk(b"");
    });
    let received = paused.rest();
    assert!(received.len() < body.len() && body.starts_with(&received));
}

#[test]
fn uncacheable_fetch_stops_when_last_client_leaves() {
    let proxy = small_cache();
    let (mut pending, clients) = two_readers(&proxy);
    drop(clients);
    let chunk = [b"10000\r\n".as_slice(), &numbered(0x10000), b"\r\n"].concat();
    while pending.stream.write_all(&chunk).is_ok() {}
    proxy.await_in_flight(0);
    eventually("the memory is free again", || proxy.store.statistics().bytes == 0);
}

#[test]
fn truncated_body_is_not_cached() {
    let proxy = CachingProxy::start();
    let request = || {
        let mut stream = proxy.inner.client();
        stream.write_all(b"GET / HTTP/1.1\r\nhost: shop\r\nconnection: close\r\n\r\n").unwrap();
        Client(stream)
    };
    let first = request();
    let mut pending = proxy.target.next();
    pending.begin_chunks(FRESH);
    pending.chunk(b"half");
    let mut clients = [first, request()];
    for client in &mut clients {
        client.until("half\r\n");
    }
    drop(pending);
    for client in clients {
        assert_eq!(client.rest(), b"", "no last chunk");
    }
    assert_eq!(proxy.miss("GET /", "", FRESH, "whole").text(), "whole");
}

#[test]
fn body_with_unannounced_trailers_is_not_cached() {
    let proxy = CachingProxy::start();
    let (mut pending, clients) = two_readers(&proxy);
    pending.chunk(b"page");
    pending.write("0\r\nx-checksum: 1\r\n\r\n");
    for client in clients {
        assert_eq!(client.rest(), b"page");
    }
    assert_eq!(proxy.miss("GET /", "", FRESH, "again").text(), "again");
}
