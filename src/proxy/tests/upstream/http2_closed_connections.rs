//! HTTP/2 connections to targets that close or are dead: which failures count against the target,
//! and how requests continue.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::mpsc::channel;
use std::time::Duration;

use bytes::Bytes;
use h2::RecvStream;
use h2::server::SendResponse;
use http::{Method, Request};
use tradewind_model::rule::Scheme;

use super::targets::{Http2Origin, fine};
use crate::tests::downstream::http2::{ask, connect, get, whole};
use crate::tests::test_proxy::{
    TEST_TIMEOUT, TestProxy, eventually, forward_by, status, with_runtime as run,
};

const SHORT: Duration = Duration::from_millis(150);
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// What a connection to a target is like once its preface is read.
fn accepted(listener: &TcpListener) -> TcpStream {
    let (mut stream, _) = listener.accept().unwrap();
    stream.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
    let mut preface = [0; PREFACE.len()];
    stream.read_exact(&mut preface).unwrap();
    assert_eq!(preface, PREFACE);
    stream
}

fn proxy(listener: &TcpListener) -> TestProxy {
    TestProxy::start(forward_by(Scheme::H2c, &[listener.local_addr().unwrap()]))
}

#[test]
fn http2_close_before_settings_fails_all_waiting_requests() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let proxy = proxy(&listener);
    let (leave, told) = channel::<()>();
    let target = std::thread::spawn(move || {
        let stream = accepted(&listener);
        told.recv_timeout(TEST_TIMEOUT).unwrap();
        drop((stream, listener));
    });

    run(async {
        let sender = connect(&proxy, &h2::client::Builder::new()).await;
        let asked = (0..2).map(|_| {
            let mut request = get("http://a/");
            *request.method_mut() = Method::POST;
            let sender = sender.clone();
            tokio::spawn(async move { ask(&sender, request).await.unwrap().status().as_u16() })
        });
        let asked: Vec<_> = asked.collect();
        eventually("both wait", || proxy.metrics.in_flight.get() == 2);
        leave.send(()).unwrap();
        for answer in asked {
            assert_eq!(answer.await.unwrap(), 502);
        }
    });

    target.join().unwrap();
    assert!(!proxy.shown().contains("outcome=\"aborted\""), "{}", proxy.shown());
}

#[test]
fn unresponsive_http2_connection_is_not_reused() {
    async fn deaf(at: usize, request: Request<RecvStream>, respond: SendResponse<Bytes>) {
        if request.uri().path() == "/dead" {
            std::future::pending::<()>().await;
        }
        fine(at, request, respond).await;
    }

    let origin = Http2Origin::start(deaf);
    let mut rule = forward_by(Scheme::H2c, &[origin.address]);
    rule.timeouts.per_try = SHORT;
    let proxy = TestProxy::start(rule);
    let ask = |path: &str| {
        proxy.raw(&format!("GET {path} HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n"))
    };

    for (path, code, at) in [("/", 200, 0), ("/", 200, 0), ("/dead", 504, 0), ("/", 200, 1)] {
        assert_eq!(status(&ask(path)), code, "{path}");
        assert_eq!(origin.next().0, at, "{path}");
    }
}

#[test]
fn early_http2_response_survives_connection_close() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let proxy = proxy(&listener);

    let target = std::thread::spawn(move || {
        let mut stream = accepted(&listener);
        let settings = [0, 0, 0, 4, 0, 0, 0, 0, 0];
        let acknowledged = [0, 0, 0, 4, 1, 0, 0, 0, 0];
        // :status 413, content-length 2 (RFC 7541, appendix A), then the complete body.
        let head = [0, 0, 9, 1, 4, 0, 0, 0, 1, 8, 3, b'4', b'1', b'3', 0x0f, 0x0d, 1, b'2'];
        let content = [0, 0, 2, 0, 1, 0, 0, 0, 1, b'n', b'o'];
        // Wait until the request head has arrived.
        let mut seen = [0; 256];
        let mut read = 0;
        while read < 200 {
            read += stream.read(&mut seen).unwrap();
        }

        let all = [&settings[..], &acknowledged, &head, &content].concat();
        // Send the response in the same packet as the FIN.
        #[cfg(target_os = "linux")]
        socket2::SockRef::from(&stream).set_tcp_cork(true).unwrap();
        stream.write_all(&all).unwrap();
        stream.shutdown(Shutdown::Write).unwrap();
        while stream.read(&mut seen).is_ok_and(|read| read > 0) {}
    });

    run(async {
        let sender = connect(&proxy, &h2::client::Builder::new()).await;
        let mut request = get("http://a/");
        *request.method_mut() = Method::POST;
        let mut sender = sender.ready().await.unwrap();
        let (answer, mut sending) = sender.send_request(request, false).unwrap();
        sending.send_data(Bytes::from_static(&[b'x'; 1 << 10]), false).unwrap();
        let answer = tokio::time::timeout(TEST_TIMEOUT, answer).await.unwrap().unwrap();
        assert_eq!(answer.status(), 413);
        let (said, _) = whole(answer.into_body()).await.expect("no reset");
        assert_eq!(said, "no");
    });

    target.join().unwrap();
}
