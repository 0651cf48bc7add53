//! Limits of a rule, and the deadline for a whole response.

use std::io::Write;
use std::net::TcpStream;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use h2::client::Builder;

use crate::exchange::bounds::Bounds;
use crate::tests::downstream::http2::{ask, connect, get};
use crate::tests::test_proxy::{
    Origin, TestProxy, eventually, field, forward, ok, read_all, read_until, silent, status, vast,
    with_runtime,
};

const SHORT: Duration = Duration::from_millis(400);

fn whole(head: &str, stream: &mut TcpStream) -> bool {
    if field(head, "transfer-encoding").is_some() {
        let _ = read_until(stream, "0\r\n\r\n");
    }
    ok(head, stream)
}

#[test]
fn request_over_concurrency_limit_gets_503() {
    let origin = Origin::start(silent);
    let mut rule = forward(&[origin.address]);
    rule.limits.max_in_flight = Some(2);
    let proxy = TestProxy::start(rule);
    let mut held = [proxy.client(), proxy.client()];
    for client in &mut held {
        client.write_all(b"GET / HTTP/1.1\r\nhost: a\r\n\r\n").unwrap();
        origin.next();
    }
    let answer = proxy.get();
    assert_eq!(status(&answer), 503, "{answer}");
    assert!(answer.contains("error=http_request_denied"), "{answer}");
    assert!(origin.is_left_alone());
    drop(held);
    eventually("aborted ones make room", || proxy.metrics.in_flight.get() == 0);
    let mut client = proxy.client();
    client.write_all(b"GET / HTTP/1.1\r\nhost: a\r\n\r\n").unwrap();
    origin.next();
}

#[test]
fn refused_upload_does_not_hold_concurrency_slot() {
    let origin = Origin::start(silent);
    let mut rule = forward(&[origin.address]);
    rule.limits.max_in_flight = Some(1);
    let proxy = TestProxy::start(rule);

    let mut held = proxy.client();
    held.write_all(b"GET / HTTP/1.1\r\nhost: a\r\n\r\n").unwrap();
    origin.next();
    let routes = proxy.state.published().load_full();
    let stats = routes.routes().next().unwrap().payload.stats.clone();

    let mut refused = proxy.client();
    refused.write_all(b"POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 9\r\n\r\n").unwrap();
    let answer = std::thread::spawn(move || read_until(&mut refused, "\r\n\r\n").unwrap());
    let mut taken = 0;
    while !answer.is_finished() {
        taken += u32::from(stats.in_flight.load(Relaxed) > 1);
        std::thread::sleep(Duration::from_millis(1));
    }

    assert_eq!(status(&answer.join().unwrap()), 503);
    // The refused request is counted briefly while the limit is checked.
    assert!(taken <= 1, "seen {taken} times");
}

#[test]
fn node_body_limit_overrides_higher_rule_limit() {
    let origin = Origin::start(whole);
    let mut rule = forward(&[origin.address]);
    rule.limits.max_request_body = Some(99);
    let proxy = TestProxy::within(rule, Bounds { body: 8, ..Bounds::default() });
    let head = "POST / HTTP/1.1\r\nhost: a\r\nconnection: close\r\ncontent-length: ";
    assert_eq!(status(&proxy.raw(&format!("{head}9\r\n\r\n123456789"))), 413);
    assert!(origin.is_left_alone());
}

#[test]
fn concurrency_limit_survives_rule_update() {
    let (slow, other) = (Origin::start(silent), Origin::start(ok));
    let mut rule = forward(&[slow.address]);
    rule.hosts = vec![tradewind_model::rule::HostPattern::Exact("a".to_string())];
    rule.limits.max_in_flight = Some(1);
    let mut proxy = TestProxy::start(rule.clone());
    proxy.put("two", forward(&[other.address]));
    let mut held = proxy.client();
    held.write_all(b"GET / HTTP/1.1\r\nhost: a\r\n\r\n").unwrap();
    slow.next();
    rule.timeouts.idle = Duration::from_secs(99);
    proxy.put("one", rule);
    assert_eq!(status(&proxy.get()), 503, "the next version counts on");
    let elsewhere = "GET / HTTP/1.1\r\nhost: b\r\nconnection: close\r\n\r\n";
    assert_eq!(status(&proxy.raw(elsewhere)), 200);
}

#[test]
fn oversized_body_gets_413_without_penalising_target() {
    let origin = Origin::start(whole);
    let mut rule = forward(&[origin.address]);
    rule.limits.max_request_body = Some(8);
    let proxy = TestProxy::start(rule);
    let head = "POST / HTTP/1.1\r\nhost: a\r\nconnection: close\r\n";

    let fits = proxy.raw(&format!("{head}content-length: 8\r\n\r\n12345678"));
    assert_eq!(status(&fits), 200, "{fits}");
    origin.next();

    let said = proxy.raw(&format!("{head}content-length: 9\r\n\r\n123456789"));
    assert_eq!(status(&said), 413, "{said}");
    assert!(origin.is_left_alone(), "refused by its length alone");

    let found =
        proxy.raw(&format!("{head}transfer-encoding: chunked\r\n\r\n9\r\n123456789\r\n0\r\n\r\n"));
    assert_eq!(status(&found), 413, "{found}");
    let fits =
        proxy.raw(&format!("{head}transfer-encoding: chunked\r\n\r\n8\r\n12345678\r\n0\r\n\r\n"));
    assert_eq!(status(&fits), 200, "{fits}");

    let rows = proxy.state.latency_rows(proxy.clock.now());
    assert!(rows.iter().all(|row| row.err == 0.0));
    assert!(!proxy.shown().contains("outcome=\"failure\""), "{}", proxy.shown());
}

#[test]
fn total_timeout_aborts_active_response_stream() {
    fn endless(_: &str, stream: &mut TcpStream) -> bool {
        let head = b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n";
        let mut open = stream.write_all(head).is_ok();
        while open {
            open = stream.write_all(b"1\r\n.\r\n").is_ok();
            std::thread::sleep(Duration::from_millis(5));
        }
        false
    }
    let origin = Origin::start(endless);
    let mut rule = forward(&[origin.address]);
    rule.timeouts.total = Some(SHORT);
    let proxy = TestProxy::start(rule);
    let answer = proxy.get();
    assert_eq!(status(&answer), 200, "{answer}");
    assert!(!answer.contains("\r\n0\r\n"), "cut off, and seen to be: {answer}");
    eventually("nothing is left of it", || proxy.metrics.in_flight.get() == 0);
}

#[test]
fn total_timeout_aborts_response_to_slow_reader() {
    let origin = Origin::start(vast);
    let mut rule = forward(&[origin.address]);
    rule.timeouts.total = Some(SHORT);
    let proxy = TestProxy::start(rule);
    let mut client = proxy.client();
    client.write_all(b"GET / HTTP/1.1\r\nhost: a\r\n\r\n").unwrap();
    let over = || proxy.metrics.in_flight.get() == 0;
    assert!(read_until(&mut client, "\r\n\r\n").is_some() && !over());
    eventually("it is over in HTTP/1.1", over);
    with_runtime(async {
        let sender = connect(&proxy, &Builder::new()).await;
        let mut body = ask(&sender, get("http://a/")).await.unwrap().into_body();
        while let Some(Ok(_)) = body.data().await {
            // Never a window that is worth a frame.
            let _ = body.flow_control().release_capacity(1);
        }
        eventually("it is over in HTTP/2", over);
    });
}

#[test]
fn total_timeout_returns_504_or_408_by_cause() {
    let origin = Origin::start(silent);
    let mut rule = forward(&[origin.address]);
    rule.timeouts.total = Some(SHORT);
    let proxy = TestProxy::start(rule);
    assert_eq!(status(&proxy.get()), 504);
    assert!(proxy.shown().contains("outcome=\"timeout\"} 1"), "{}", proxy.shown());
    let mut client = proxy.client();
    client.write_all(b"POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 99999\r\n\r\n").unwrap();
    assert_eq!(status(&read_all(&mut client)), 408);
    assert!(proxy.shown().contains("outcome=\"aborted\"} 1"), "{}", proxy.shown());
}

#[test]
fn total_timeout_closes_websocket_tunnel() {
    fn agrees(_: &str, stream: &mut TcpStream) -> bool {
        let agreed = b"HTTP/1.1 101 Switching Protocols\r\nconnection: Upgrade\r\n\
                       upgrade: websocket\r\n\r\n";
        let mut open = stream.write_all(agreed).is_ok();
        while open {
            open = stream.write_all(b".").is_ok();
            std::thread::sleep(Duration::from_millis(5));
        }
        false
    }
    let origin = Origin::start(agrees);
    let mut rule = forward(&[origin.address]);
    rule.timeouts.total = Some(SHORT);
    let proxy = TestProxy::start(rule);
    let ask = "GET / HTTP/1.1\r\nhost: a\r\nconnection: upgrade\r\nupgrade: websocket\r\n\
               sec-websocket-key: k\r\nsec-websocket-version: 13\r\n\r\n";
    let answer = proxy.raw(ask);
    assert_eq!(status(&answer), 101, "{answer}");
    eventually("the tunnel is gone", || proxy.metrics.in_flight.get() == 0);
}
