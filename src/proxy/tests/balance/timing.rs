//! Timeouts, and which of them count against a target.

use std::io::Write;
use std::net::TcpStream;
use std::time::Duration;

use tradewind_model::ids::RuleId;
use tradewind_model::rule::Scheme;

use crate::exchange::bounds::Bounds;
use crate::tests::test_proxy::{
    Origin, TestProxy, eventually, forward, forward_by, ok, read_all, read_until, silent, status,
};
use crate::tests::upstream::targets::Http2Origin;

const SHORT: Duration = Duration::from_millis(150);

#[test]
fn unresponsive_target_times_out_with_504() {
    let origin = Origin::start(silent);
    let mut rule = forward(&[origin.address]);
    rule.timeouts.per_try = SHORT;
    let proxy = TestProxy::start(rule);
    let answer = proxy.get();
    assert_eq!(status(&answer), 504, "{answer}");
    assert!(answer.contains("error=http_response_timeout"));
    assert!(proxy.shown().contains("outcome=\"timeout\"} 1"));
}

#[test]
fn stalled_upload_gets_408_without_penalising_target() {
    let origin = Origin::start(|_, _| true);
    let mut rule = forward(&[origin.address]);
    rule.timeouts.idle = SHORT;
    let proxy = TestProxy::start(rule);
    let mut client = proxy.client();
    client.write_all(b"POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 99999\r\n\r\nhalf").unwrap();
    let answer = read_all(&mut client);
    assert_eq!(status(&answer), 408, "{answer}");
    assert!(proxy.shown().contains("outcome=\"aborted\"} 1"), "{}", proxy.shown());
    assert!(!proxy.shown().contains("outcome=\"timeout\""));
    let rows = proxy.state.latency_rows(proxy.clock.now());
    assert!(rows.iter().all(|row| row.samples == 0 && row.err == 0.0));
}

#[test]
fn slow_upload_does_not_time_out_while_progressing() {
    fn whole(_: &str, stream: &mut TcpStream) -> bool {
        let _ = read_until(stream, "0\r\n\r\n");
        ok("", stream)
    }

    let origin = Origin::start(whole);
    let mut rule = forward(&[origin.address]);
    rule.timeouts.per_try = SHORT;
    rule.timeouts.request = SHORT;
    let proxy = TestProxy::start(rule);

    let mut client = proxy.client();
    let head = "POST / HTTP/1.1\r\nhost: a\r\nconnection: close\r\ntransfer-encoding: chunked\r\n";
    client.write_all(format!("{head}\r\n").as_bytes()).unwrap();
    for _ in 0..12 {
        // The delay is under test: the upload takes four times as long as the response timeout.
        std::thread::sleep(SHORT / 3);
        client.write_all(b"1\r\nx\r\n").unwrap();
    }
    client.write_all(b"0\r\n\r\n").unwrap();

    let answer = read_all(&mut client);
    assert_eq!(status(&answer), 200, "{answer}");
}

#[test]
fn target_that_stops_reading_upload_causes_504() {
    let origin = Origin::start(|_, _| {
        std::thread::park_timeout(crate::tests::test_proxy::TEST_TIMEOUT);
        false
    });
    let mut rule = forward(&[origin.address]);
    rule.timeouts.per_try = SHORT;
    let proxy = TestProxy::start(rule);

    let mut client = proxy.client();
    // The body is larger than all buffers between the client and the target.
    let head = format!("POST / HTTP/1.1\r\nhost: a\r\ncontent-length: {}\r\n\r\n", 64 << 20);
    client.write_all(head.as_bytes()).unwrap();
    let writer = {
        let mut client = client.try_clone().unwrap();
        std::thread::spawn(move || while client.write_all(&[b'x'; 1 << 16]).is_ok() {})
    };

    let answer = read_until(&mut client, "\r\n\r\n").unwrap();
    assert_eq!(status(&answer), 504, "{answer}");
    assert!(proxy.shown().contains("outcome=\"timeout\"} 1"), "{}", proxy.shown());

    let _ = client.shutdown(std::net::Shutdown::Both);
    writer.join().unwrap();
}

/// Answers before the body has come, wholly.
const EARLY: &[u8] = b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n";

#[test]
fn stalled_upload_after_early_response_hits_idle_timeout() {
    let origin = Origin::start(|_, stream| {
        let _ = stream.write_all(EARLY);
        std::thread::park_timeout(crate::tests::test_proxy::TEST_TIMEOUT);
        false
    });
    let bounds = Bounds { lingering: SHORT, ..Bounds::default() };
    let mut proxy = TestProxy::within(forward(&[origin.address]), bounds);

    // The body is larger than all buffers between the client and the target.
    let head = format!("POST / HTTP/1.1\r\nhost: a\r\ncontent-length: {}\r\n\r\n", 64 << 20);
    let begin = |proxy: &TestProxy| {
        let mut client = proxy.client();
        client.write_all(head.as_bytes()).unwrap();
        let mut sending = client.try_clone().unwrap();
        let writer =
            std::thread::spawn(move || while sending.write_all(&[b'x'; 1 << 16]).is_ok() {});
        let answer = read_until(&mut client, "\r\n\r\n").unwrap();
        assert_eq!(status(&answer), 200, "{answer}");
        (client, writer)
    };
    let under_way = |proxy: &TestProxy| proxy.metrics.in_flight.get();

    let (patient, waiting) = begin(&proxy);
    assert_eq!(under_way(&proxy), 1, "the request is not gone yet");

    let mut rule = forward(&[origin.address]);
    rule.timeouts.idle = SHORT;
    proxy.put("one", rule);
    let (_client, writer) = begin(&proxy);
    eventually("the second client is disconnected", || proxy.metrics.connections.get() == 1);
    assert_eq!(under_way(&proxy), 1, "only the upload with the longer timeout remains");

    writer.join().unwrap();
    patient.shutdown(std::net::Shutdown::Both).unwrap();
    waiting.join().unwrap();
}

#[test]
fn slow_upload_continues_after_early_response() {
    fn early(head: &str, stream: &mut TcpStream) -> bool {
        let answered = stream.write_all(EARLY).is_ok();
        answered && (head.starts_with("GET") || read_until(stream, "\r\n0\r\n\r\n").is_some())
    }

    let origin = Origin::start(early);
    let bounds = Bounds { head: SHORT, ..Bounds::default() };
    let proxy = TestProxy::within(forward(&[origin.address]), bounds);

    let mut client = proxy.client();
    let head = "POST / HTTP/1.1\r\nhost: a\r\ntransfer-encoding: chunked\r\n\r\n";
    client.write_all(head.as_bytes()).unwrap();
    let answer = read_until(&mut client, "\r\n\r\n").unwrap();
    assert_eq!(status(&answer), 200, "{answer}");

    for _ in 0..12 {
        // The delay is under test: it simulates a slow client.
        std::thread::sleep(SHORT / 3);
        client.write_all(b"4\r\nslow\r\n").unwrap();
    }
    client.write_all(b"0\r\n\r\nGET / HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n").unwrap();

    assert_eq!(status(&read_all(&mut client)), 200, "its connection serves on");
    eventually("nothing is left of it", || proxy.metrics.in_flight.get() == 0);
}

#[test]
fn upload_time_is_excluded_from_target_latency() {
    fn whole(_: &str, stream: &mut TcpStream) -> bool {
        let _ = read_until(stream, "0\r\n\r\n");
        ok("", stream)
    }

    let origin = Origin::start(whole);
    let proxy = TestProxy::start(forward(&[origin.address]));

    let begun = std::time::Instant::now();
    let mut client = proxy.client();
    let head = "POST / HTTP/1.1\r\nhost: a\r\nconnection: close\r\ntransfer-encoding: chunked\r\n";
    client.write_all(format!("{head}\r\n4\r\nslow\r\n").as_bytes()).unwrap();
    origin.next();
    // The delay is under test: it simulates a slow client.
    std::thread::sleep(Duration::from_millis(600));
    client.write_all(b"0\r\n\r\n").unwrap();
    assert_eq!(status(&read_all(&mut client)), 200);

    let rows = proxy.state.latency_rows(proxy.clock.now());
    assert_eq!(rows.len(), 1);
    // However slow the machine is, at least half of the pause is missing from the latency.
    let whole_ms = begun.elapsed().as_secs_f64() * 1e3;
    assert!(rows[0].latency_ms < whole_ms - 300.0, "from the last byte: {} ms", rows[0].latency_ms);
}

#[test]
fn target_request_is_pending_only_after_upload_completes() {
    let over_http2 = Http2Origin::start(|_, request, respond| async move {
        std::future::pending::<()>().await;
        drop((request, respond));
    });
    let origin = Origin::start(silent);

    for rule in [forward(&[origin.address]), forward_by(Scheme::H2c, &[over_http2.address])] {
        let proxy = TestProxy::start(rule);
        let routes = proxy.state.published().load_full();
        let route = routes.route(&RuleId::parse("one").unwrap()).unwrap();
        let cell = &route.payload.upstreams[0].known.cell;
        let counted = || (cell.in_flight(), cell.open());

        let mut client = proxy.client();
        let half = [b'x'; 50_000];
        client.write_all(b"POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 100000\r\n\r\n").unwrap();
        client.write_all(&half).unwrap();
        eventually("the client is waited for", || counted() == (0, 1));

        client.write_all(&half).unwrap();
        eventually("the target is waited for", || counted() == (1, 1));

        drop(client);
        eventually("nobody is waited for", || counted() == (0, 0));
    }
}

#[test]
fn stalled_response_body_hits_idle_timeout() {
    fn stuck(_: &str, stream: &mut TcpStream) -> bool {
        let _ =
            stream.write_all(b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n2\r\nhi\r\n");
        true
    }
    let origin = Origin::start(stuck);
    let mut rule = forward(&[origin.address]);
    rule.timeouts.idle = SHORT;
    let proxy = TestProxy::start(rule);
    let answer = proxy.raw("GET / HTTP/1.1\r\nhost: a\r\n\r\n");
    assert!(answer.contains("hi") && !answer.contains("\r\n0\r\n"), "{answer}");
}

#[test]
fn streaming_response_outlives_request_timeout() {
    fn dripping(_: &str, stream: &mut TcpStream) -> bool {
        let _ = stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 8\r\n\r\n");
        (0..8).all(|_| {
            std::thread::sleep(SHORT / 3);
            stream.write_all(b".").is_ok()
        })
    }
    let origin = Origin::start(dripping);
    let mut rule = forward(&[origin.address]);
    rule.timeouts.per_try = SHORT;
    rule.timeouts.request = SHORT;
    let proxy = TestProxy::start(rule);
    assert!(proxy.get().ends_with("........"), "only idle time counts after the head");
}

#[test]
fn stalled_upload_does_not_block_other_requests() {
    let origin = Origin::start(silent);
    let mut rule = forward(&[origin.address]);
    rule.timeouts.idle = SHORT;
    let mut proxy = TestProxy::start(rule);
    let mut stalled = proxy.client();
    stalled.write_all(b"POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 99999\r\n\r\n").unwrap();
    origin.next();
    let other = Origin::start(ok);
    proxy.put("one", forward(&[other.address]));
    eventually("the new rule serves", || status(&proxy.get()) == 200);
    assert_eq!(status(&read_all(&mut stalled)), 408);
}

#[test]
fn simulated_delay_is_measured_as_network_latency() {
    let origin = Origin::start(ok);
    let far = Duration::from_millis(40);
    let proxy = TestProxy::far(forward(&[origin.address]), far);
    let begun = std::time::Instant::now();
    assert_eq!(status(&proxy.get()), 200);
    assert!(begun.elapsed() >= far * 4, "a connection and an exchange: {:?}", begun.elapsed());
    let first = begun;
    let begun = std::time::Instant::now();
    assert_eq!(status(&proxy.get()), 200);
    assert!(begun.elapsed() >= far * 2, "an exchange: {:?}", begun.elapsed());
    let rows = proxy.state.latency_rows(proxy.clock.now());
    let without_exchanges_ms = (first.elapsed() - far * 4).as_secs_f64() * 1e3;
    assert!((80.0..without_exchanges_ms).contains(&rows[0].net_ms), "{} ms", rows[0].net_ms);
}
