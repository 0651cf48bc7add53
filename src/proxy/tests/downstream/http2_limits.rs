//! Limits for clients over HTTP/2 (THREATS T6, T11, T12), and how their connections are closed.

use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use h2::Reason;
use h2::client::{Builder, SendRequest};
use http::{Request, Version};
use tokio::task::JoinHandle;
use tradewind_model::rule::{Alternative, TargetAddress};

use super::http2::{ask, connect, get, whole};
use super::impatient_clients as raw;
use crate::exchange::bounds::Bounds;
use crate::tests::test_proxy::{
    Origin, Setup, TEST_TIMEOUT, TestProxy, eventually, forward, ok, read_until, silent,
    with_runtime as run,
};
use crate::tests::upstream::targets::Http2Origin;
use crate::upstream::dial::Distance;

const SHORT: Duration = Duration::from_millis(200);

/// A connection, and how it ends.
async fn watched(proxy: &TestProxy) -> (SendRequest<Bytes>, JoinHandle<Result<(), h2::Error>>) {
    let stream = tokio::net::TcpStream::connect(proxy.handle.addresses()[0]).await.unwrap();
    let (sender, connection) = h2::client::handshake(stream).await.unwrap();
    (sender, tokio::spawn(connection))
}

#[test]
fn http2_rapid_reset_flood_closes_connection() {
    let origin = Origin::start(silent);
    let proxy = TestProxy::start(forward(&[origin.address]));

    let mut client = raw::connect(&proxy);
    // It ignores the GOAWAY, and writes until the connection is closed.
    let is_closed = (1..2_000_000)
        .step_by(2)
        .any(|stream| client.write_all(&raw::cancelled_request(stream)).is_err());

    assert!(is_closed, "CVE-2023-44487: nobody minds");
    eventually("nothing is left of them", || {
        proxy.metrics.in_flight.get() == 0 && proxy.metrics.connections.get() == 0
    });
}

#[test]
fn cancelling_slow_http2_streams_keeps_connection_open() {
    let origin = Origin::start(silent);
    let proxy = TestProxy::start(forward(&[origin.address]));
    run(async {
        let sender = connect(&proxy, &Builder::new()).await;
        let in_flight = || proxy.metrics.in_flight.get();
        for _ in 0..2 {
            let mut streams = Vec::new();
            for _ in 0..110 {
                let mut ready = sender.clone().ready().await.unwrap();
                streams.push(ready.send_request(get("http://a/"), true).unwrap());
            }
            eventually("all are under way", || in_flight() == 110);
            // The delay is under test: the client waits for a second before it cancels.
            tokio::time::sleep(Duration::from_millis(1_050)).await;
            drop(streams);
            eventually("all are given up", || in_flight() == 0);
        }
        assert_eq!(proxy.metrics.connections.get(), 1, "others may be under way there");
    });
}

#[test]
fn stalled_http2_stream_is_reset_without_closing_connection() {
    fn large(head: &str, stream: &mut TcpStream) -> bool {
        if head.starts_with("GET /small") {
            return ok(head, stream);
        }
        let answer = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n", 4 << 20);
        stream.write_all(answer.as_bytes()).is_ok() && stream.write_all(&[b'x'; 4 << 20]).is_ok()
    }

    let origin = Origin::start(large);
    let bounds = Bounds { stalled: SHORT, ..Bounds::default() };
    let proxy = TestProxy::impatient(forward(&[origin.address]), bounds);

    run(async {
        let sender = connect(&proxy, Builder::new().initial_window_size(1_000)).await;
        let answer = ask(&sender, get("http://a/large")).await.unwrap();
        let mut body = answer.into_body();
        let mut taken = 0;
        let cut = loop {
            match tokio::time::timeout(TEST_TIMEOUT, body.data()).await.expect("an end in time") {
                Some(Ok(data)) => taken += data.len(),
                Some(Err(error)) => break error,
                None => panic!("a whole body of {taken} bytes"),
            }
        };
        assert!(cut.is_reset() && taken <= 1_000, "T11: {cut}, {taken} bytes");

        let answer = ask(&sender, get("http://a/small")).await.unwrap();
        assert_eq!(whole(answer.into_body()).await.unwrap().0, "ok");
    });

    eventually("nothing is left of it", || proxy.metrics.in_flight.get() == 0);
}

#[test]
fn http2_stream_waiting_for_target_is_not_reset() {
    fn dripping(_: &str, stream: &mut TcpStream) -> bool {
        let _ = stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\nab");
        // The delay is under test: it exceeds the timeout for stalled clients.
        std::thread::sleep(SHORT * 3);
        stream.write_all(b"cd").is_ok()
    }

    let origin = Origin::start(dripping);
    let bounds = Bounds { stalled: SHORT, head: SHORT, ..Bounds::default() };
    let proxy = TestProxy::within(forward(&[origin.address]), bounds);

    run(async {
        let sender = connect(&proxy, &Builder::new()).await;
        let answer = ask(&sender, get("http://a/")).await.unwrap();
        assert_eq!(whole(answer.into_body()).await.unwrap().0, "abcd");
    });
}

#[test]
fn idle_http2_connection_is_closed_with_goaway() {
    let origin = Origin::start(ok);
    let bounds = Bounds { head: SHORT, ..Bounds::default() };
    let proxy = TestProxy::within(forward(&[origin.address]), bounds);

    run(async {
        let (sender, connection) = watched(&proxy).await;
        assert_eq!(ask(&sender, get("http://a/")).await.unwrap().status(), 200);
        let ended = tokio::time::timeout(TEST_TIMEOUT, connection).await.expect("an end in time");
        ended.unwrap().unwrap();
    });

    let mut rude: Vec<TcpStream> = (0..8).map(|_| proxy.client()).collect();
    for rude in &mut rude {
        rude.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").unwrap();
        rude.write_all(&[0, 0, 0, 4, 0, 0, 0, 0, 0]).unwrap();
    }
    for rude in &mut rude {
        let mut all = Vec::new();
        rude.read_to_end(&mut all).unwrap();
        assert!(frames(&all).contains(&GOAWAY), "RFC 9113 6.8: {all:?}");
    }
    eventually("who says nothing is let go", || proxy.metrics.connections.get() == 0);
}

/// The types of these frames.
fn frames(mut bytes: &[u8]) -> Vec<u8> {
    let mut types = Vec::new();
    while let [a, b, c, kind, ..] = *bytes {
        types.push(kind);
        let length = usize::from(a) << 16 | usize::from(b) << 8 | usize::from(c);
        bytes = &bytes[9 + length..];
    }
    types
}

const GOAWAY: u8 = 7;

#[test]
fn http2_connection_closes_gracefully_near_connection_limit() {
    let origin = Origin::start(ok);
    let bounds = Bounds { connections: 32, ..Bounds::default() };
    let proxy = TestProxy::within(forward(&[origin.address]), bounds);
    run(async {
        let (sender, connection) = watched(&proxy).await;
        assert_eq!(ask(&sender, get("http://a/")).await.unwrap().status(), 200);
        let crowd: Vec<TcpStream> = (0..30).map(|_| proxy.client()).collect();
        eventually("all are served", || proxy.metrics.connections.get() == 31);
        assert_eq!(ask(&sender, get("http://a/")).await.unwrap().status(), 200, "the last one");
        let ended = tokio::time::timeout(TEST_TIMEOUT, connection).await.expect("it makes room");
        ended.unwrap().unwrap();
        drop(crowd);
    });
}

#[test]
fn upload_after_early_response_keeps_http2_connection_open() {
    fn early(head: &str, stream: &mut TcpStream) -> bool {
        let answered = stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n").is_ok();
        answered && (head.starts_with("GET") || read_until(stream, "\r\n0\r\n\r\n").is_some())
    }

    let origin = Origin::start(early);
    let bounds = Bounds { head: SHORT, ..Bounds::default() };
    let proxy = TestProxy::within(forward(&[origin.address]), bounds);

    run(async {
        let sender = connect(&proxy, &Builder::new()).await;
        let request = Request::post("http://a/").version(Version::HTTP_2).body(()).unwrap();
        let mut ready = sender.clone().ready().await.unwrap();
        let (answer, mut body) = ready.send_request(request, false).unwrap();
        assert_eq!(answer.await.unwrap().status(), 200);

        for _ in 0..12 {
            // The delay is under test: the client uploads slowly.
            tokio::time::sleep(SHORT / 3).await;
            body.send_data(Bytes::from_static(b"slow"), false).unwrap();
        }

        assert_eq!(ask(&sender, get("http://a/")).await.unwrap().status(), 200);
        body.send_data(Bytes::new(), true).unwrap();
        eventually("it is over", || proxy.metrics.in_flight.get() == 0);
    });
}

#[test]
fn oversized_http2_headers_are_rejected() {
    let origin = Origin::start(ok);
    let proxy = TestProxy::start(forward(&[origin.address]));
    run(async {
        let sender = connect(&proxy, &Builder::new()).await;
        let mut request = get("http://a/");
        request.headers_mut().insert("x", "y".repeat(100 << 10).parse().unwrap());
        match ask(&sender, request).await {
            Ok(answer) => assert_eq!(answer.status(), 431),
            // The connection may be gone before the client has written all of the head.
            Err(error) => {
                let refused = error.is_reset() || error.is_go_away() || error.is_io();
                assert!(refused, "{error}");
            }
        }
    });
}

#[test]
fn incomplete_http2_headers_time_out() {
    let origin = Origin::start(ok);
    let bounds = Bounds { head_transfer: SHORT, ..Bounds::default() };
    let proxy = TestProxy::within(forward(&[origin.address]), bounds);

    // Two HEADERS frames without END_HEADERS, and one that is truncated.
    let begun: [&[u8]; 3] = [
        &[0, 0, 1, 1, 0, 0, 0, 0, 1, 0x82],
        &[0, 0, 2, 1, 0, 0, 0, 0, 1, 0x82, 0x86],
        &[0, 0, 9, 1, 5, 0, 0, 0, 1, 0x82],
    ];

    for begun in begun {
        let mut client = proxy.client();
        client.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").unwrap();
        client.write_all(begun).unwrap();
        let mut sending = client.try_clone().unwrap();
        let trickling = std::thread::spawn(move || {
            // The delay is under test: data keeps trickling in.
            while begun[2] != 9 && sending.write_all(&[0, 0, 1, 9, 0, 0, 0, 0, 1, 0x84]).is_ok() {
                std::thread::sleep(SHORT / 2);
            }
        });

        let mut all = Vec::new();
        let ended = client.read_to_end(&mut all);
        assert!(!ended.is_err_and(|error| error.kind() == ErrorKind::WouldBlock), "{begun:?}");
        trickling.join().unwrap();
    }

    eventually("all are gone", || proxy.metrics.connections.get() == 0);
    assert!(origin.is_left_alone());
}

#[test]
fn stalled_http2_uploads_do_not_exhaust_connection_window() {
    let origin = Origin::start(|head, stream| {
        let whole = head.starts_with("GET") || read_until(stream, "\r\n0\r\n\r\n").is_some();
        whole && ok(head, stream)
    });

    let far = "127.0.0.1:1".parse().unwrap();
    let distance: Distance = Arc::new(|to: &TargetAddress| match to.port {
        1 => Duration::from_hours(1),
        _ => Duration::ZERO,
    });
    let setup = Setup { distance: Some(distance), ..Setup::default() };
    let mut proxy = TestProxy::set_up(forward(&[origin.address]), setup);
    let mut slow = forward(&[far]);
    slow.timeouts.connect = TEST_TIMEOUT * 30;
    slow.timeouts.request = TEST_TIMEOUT * 30;
    slow.alternatives = vec![Alternative { methods: vec!["PUT".into()], ..Alternative::default() }];
    assert!(proxy.put("slow", slow).is_empty());

    run(async {
        let sender = connect(&proxy, &Builder::new()).await;
        // After the first response, the client knows the proxy's limits.
        assert_eq!(ask(&sender, get("http://a/")).await.unwrap().status(), 200);
        let begin = async |method: &str| {
            let request = Request::builder().method(method).uri("http://a/");
            let request = request.version(Version::HTTP_2).body(()).unwrap();
            let mut ready = sender.clone().ready().await.unwrap();
            ready.send_request(request, false).unwrap()
        };

        let data = Bytes::from(vec![b'x'; 1 << 20]);
        let mut stalled = Vec::new();
        for _ in 0..127 {
            let (answer, mut body) = begin("PUT").await;
            body.send_data(data.clone(), false).unwrap();
            stalled.push((answer, body));
        }

        let (answer, mut body) = begin("POST").await;
        body.send_data(data.clone(), true).unwrap();
        // The client first sends megabytes of the other uploads.
        let answer =
            tokio::time::timeout(TEST_TIMEOUT * 12, answer).await.expect("it has a window");
        assert_eq!(answer.unwrap().status(), 200);
        assert_eq!(proxy.metrics.in_flight.get(), 127, "the others wait all the time");
        drop(stalled);
    });
}

#[test]
fn requests_over_http2_stream_limit_are_all_served() {
    let origin = Origin::start(ok);
    let proxy = TestProxy::start(forward(&[origin.address]));
    run(async {
        let many = connect(&proxy, &Builder::new()).await;
        // One answer first: from here on the client knows the proxy's limit on streams, and one
        // that is over it waits instead of being refused (RFC 9113 5.1.2).
        assert_eq!(ask(&many, get("http://a/")).await.unwrap().status(), 200);
        let mut asked = Vec::new();
        for _ in 0..200 {
            let mut ready = many.clone().ready().await.unwrap();
            asked.push(ready.send_request(get("http://a/"), true).unwrap().0);
        }
        for answer in asked {
            assert_eq!(answer.await.unwrap().status(), 200, "more than at once, but all");
        }
    });
}

#[test]
fn drain_lets_http2_streams_finish_after_goaway() {
    fn slow(_: &str, stream: &mut TcpStream) -> bool {
        // The delay is under test: the drain starts before the response.
        std::thread::sleep(SHORT * 2);
        ok("", stream)
    }

    let origin = Origin::start(slow);
    let proxy = TestProxy::start(forward(&[origin.address]));

    run(async {
        let (sender, connection) = watched(&proxy).await;
        let mut ready = sender.clone().ready().await.unwrap();
        let (answer, _) = ready.send_request(get("http://a/"), true).unwrap();
        tokio::task::spawn_blocking(move || origin.next()).await.unwrap();

        let draining = tokio::spawn(proxy.drain(TEST_TIMEOUT));
        let answer = answer.await.unwrap();
        assert!(answer.headers().get("connection").is_none(), "RFC 9113 8.2.2");
        assert_eq!(whole(answer.into_body()).await.unwrap().0, "ok");
        connection.await.unwrap().expect("a GOAWAY without an error");
        draining.await.unwrap();
        assert!(ask(&sender, get("http://a/")).await.is_err());
    });
}

#[test]
fn cancelled_http2_request_is_counted_as_aborted() {
    let origin = Origin::start(silent);
    let proxy = TestProxy::start(forward(&[origin.address]));
    run(async {
        let sender = connect(&proxy, &Builder::new()).await;
        let mut ready = sender.ready().await.unwrap();
        let (answer, mut body) = ready.send_request(get("http://a/"), true).unwrap();
        eventually("it is under way", || proxy.metrics.in_flight.get() == 1);
        body.send_reset(Reason::CANCEL);
        assert!(answer.await.is_err());
    });
    eventually("it is over", || proxy.metrics.in_flight.get() == 0);
    eventually("and counted", || proxy.shown().contains("outcome=\"aborted\"} 1"));
}

#[test]
fn http2_stream_limit_is_configurable() {
    let origin = Origin::start(ok);
    for streams in [1, crate::exchange::bounds::MAX_STREAMS] {
        let proxy =
            TestProxy::within(forward(&[origin.address]), Bounds { streams, ..Bounds::default() });
        run(async {
            let sender = connect(&proxy, &Builder::new()).await;
            assert_eq!(ask(&sender, get("http://a/")).await.unwrap().status(), 200);
            assert_eq!(sender.current_max_send_streams(), streams as usize);
        });
    }
}

#[test]
fn immediately_reset_http2_request_is_not_forwarded() {
    let (arrived, streams) = std::sync::mpsc::channel();
    let origin = Http2Origin::start(move |_, _, mut respond| {
        arrived.send(respond.stream_id().as_u32()).unwrap();
        let _ = respond.send_response(http::Response::new(()), true);
        async {}
    });
    let proxy = origin.proxy();
    proxy.get();

    let mut client = raw::connect(&proxy);
    client.write_all(&raw::cancelled_request(1)).unwrap();
    proxy.get();
    proxy.get();
    assert_eq!(Vec::from_iter(streams.try_iter()), [1, 3, 5]);
}
