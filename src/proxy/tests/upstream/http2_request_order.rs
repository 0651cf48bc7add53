//! In which order requests leave for a target that speaks HTTP/2.
//!
//! A target may leave with the last request that was whole and never answer those below it. They
//! cannot be retried, because they may have been processed (RFC 9113, section 6.8).

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc::{Receiver, Sender, channel};

use bytes::Bytes;
use http::Request;
use tradewind_model::rule::Scheme;

use super::refused_streams::{DATA, RequestFrame, SETTINGS, answer, frame, next_request_frame};
use crate::tests::downstream::http2::{ask, connect, get};
use crate::tests::test_proxy::{TEST_TIMEOUT, TestProxy, block_on, forward_by, status};

/// A frame of a request, by the numbers of its connection and its stream.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Seen {
    connection: usize,
    stream: u32,
    kind: u8,
    /// Whether it is the last of its request.
    ends: bool,
}

/// A target that answers whole requests, many at a time, and tells what came in which order.
fn start() -> (SocketAddr, Receiver<Seen>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let (told, seen) = channel();
    std::thread::spawn(move || {
        for (connection, stream) in listener.incoming().flatten().enumerate() {
            let told = told.clone();
            std::thread::spawn(move || serve(stream, connection, &told));
        }
    });
    (address, seen)
}

/// Returns none at the end of the connection.
fn serve(mut stream: TcpStream, connection: usize, told: &Sender<Seen>) -> Option<()> {
    stream.read_exact(&mut [0; 24]).ok()?;
    stream.write_all(&frame(SETTINGS, 0, 0, &[])).ok()?;
    loop {
        let RequestFrame { kind, ends, stream: id, .. } = next_request_frame(&mut stream)?;
        told.send(Seen { connection, stream: id, kind, ends }).ok()?;
        if ends {
            answer(&mut stream, id)?;
        }
    }
}

#[test]
fn bodiless_http2_request_does_not_overtake_earlier_body() {
    let (address, seen) = start();
    let proxy = TestProxy::start(forward_by(Scheme::H2c, &[address]));

    // Use one thread, so that requests that are sent together arrive together.
    block_on(async {
        let sender = connect(&proxy, &h2::client::Builder::new()).await;
        // After the first response, the proxy knows the target's stream limit.
        assert!(ask(&sender, get("http://a/")).await.is_ok());

        let mut sender = sender.ready().await.unwrap();
        let mut answers = Vec::new();
        for number in 0..40 {
            let post = number % 4 < 2;
            let request = if post { Request::post("http://a/") } else { Request::get("http://a/") };
            let (answer, mut body) = sender.send_request(request.body(()).unwrap(), !post).unwrap();
            if post {
                body.send_data(Bytes::from_static(b"order"), true).unwrap();
            }
            answers.push(answer);
        }

        for answer in answers {
            let answer = tokio::time::timeout(TEST_TIMEOUT, answer).await.unwrap();
            assert_eq!(answer.unwrap().status(), 200);
        }
    });

    let seen: Vec<Seen> = seen.try_iter().collect();
    assert_eq!(seen.iter().filter(|seen| seen.kind == DATA).count(), 20);
    assert_in_order(&seen);
}

#[test]
fn concurrent_http2_requests_end_in_stream_order() {
    let (address, seen) = start();
    let proxy = TestProxy::start(forward_by(Scheme::H2c, &[address]));
    let head = |method: &str| format!("{method} / HTTP/1.1\r\nhost: a\r\nconnection: close\r\n");
    let requests = [
        format!("{}\r\n", head("GET")),
        format!("{}content-length: 5\r\n\r\norder", head("POST")),
        format!(
            "{}transfer-encoding: chunked\r\n\r\n2\r\nor\r\n3\r\nder\r\n0\r\n\r\n",
            head("POST")
        ),
    ];
    std::thread::scope(|scope| {
        for client in 0..12 {
            let (proxy, request) = (&proxy, &requests[client % 3]);
            scope.spawn(move || {
                for _ in 0..20 {
                    let answer = proxy.raw(request);
                    assert_eq!(status(&answer), 200, "{answer}");
                }
            });
        }
    });
    assert_in_order(&seen.try_iter().collect::<Vec<_>>());
}

#[test]
fn malformed_short_body_is_rejected_before_reaching_target() {
    let (address, seen) = start();
    let proxy = TestProxy::start(forward_by(Scheme::H2c, &[address]));
    let head = "POST / HTTP/1.1\r\nhost: a\r\ntransfer-encoding: chunked\r\n\r\n";
    let answer = proxy.raw(&format!("{head}5\r\norder\r\nno size\r\n"));
    assert_eq!(status(&answer), 400, "{answer}");
    assert!(seen.try_recv().is_err(), "the request was not sent");
    assert!(!proxy.shown().contains("outcome=\"failure\""), "{}", proxy.shown());
}

fn assert_in_order(seen: &[Seen]) {
    let mut ends: Vec<_> = seen.iter().filter(|seen| seen.ends).collect();
    let came = ends.clone();
    ends.sort_by_key(|end| (end.connection, end.stream));
    for connection in 0..=ends.last().map_or(0, |end| end.connection) {
        let of = |all: &[&Seen]| -> Vec<u32> {
            let of = all.iter().filter(|end| end.connection == connection);
            of.map(|end| end.stream).collect()
        };
        assert_eq!(of(&came), of(&ends), "{seen:?}");
    }
}
