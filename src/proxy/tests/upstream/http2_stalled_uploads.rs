//! HTTP/2 targets that stop reading a request body: which side aborts the request, and when.

use std::io::Write;
use std::net::{Shutdown, TcpStream};
use std::sync::mpsc::{Receiver, channel};
use std::thread::JoinHandle;
use std::time::Duration;

use bytes::Bytes;
use h2::server::SendResponse;
use h2::{Reason, RecvStream};
use http::{Request, Response};
use tradewind_model::rule::{Rule, Scheme};

use super::targets::Http2Origin;
use crate::exchange::bounds::Bounds;
use crate::tests::downstream::http2::connect;
use crate::tests::test_proxy::{
    TEST_TIMEOUT, TestProxy, eventually, forward_by, read_until, status, with_runtime,
};

const SHORT: Duration = Duration::from_millis(150);

/// An origin that answers at once, wholly or in part, and lets in no more of a request than the
/// window it began with; and what became of the requests.
fn stalling_origin(whole: bool) -> (Http2Origin, Receiver<Option<Reason>>) {
    let (told, ends) = channel();
    let origin = Http2Origin::start(move |_, request, respond| {
        let told = told.clone();
        async move {
            let _ = told.send(hold(request, respond, whole).await);
        }
    });
    (origin, ends)
}

async fn hold(
    request: Request<RecvStream>,
    mut respond: SendResponse<Bytes>,
    whole: bool,
) -> Option<Reason> {
    let mut sending = respond.send_response(Response::new(()), false).unwrap();
    sending.send_data(Bytes::from_static(b"early"), whole).unwrap();
    let mut body = request.into_body();
    loop {
        match body.data().await {
            // Taken, and no room made for more.
            Some(Ok(_)) => {}
            Some(Err(error)) => return error.reason(),
            None => return None,
        }
    }
}

fn rule(origin: &Http2Origin, idle: Duration) -> Rule {
    let mut rule = forward_by(Scheme::H2c, &[origin.address]);
    rule.timeouts.idle = idle;
    rule
}

/// A client that sends more than all buffers on the way can hold, and has received the response.
fn begin(proxy: &TestProxy) -> (TcpStream, JoinHandle<()>) {
    let mut client = proxy.client();
    let head = format!("POST / HTTP/1.1\r\nhost: a\r\ncontent-length: {}\r\n\r\n", 64 << 20);
    client.write_all(head.as_bytes()).unwrap();
    let mut sending = client.try_clone().unwrap();
    let writer = std::thread::spawn(move || while sending.write_all(&[b'x'; 1 << 16]).is_ok() {});
    let answer = read_until(&mut client, "early").unwrap();
    assert_eq!(status(&answer), 200, "{answer}");
    (client, writer)
}

fn in_flight(proxy: &TestProxy) -> i64 {
    proxy.metrics.in_flight.get()
}

#[test]
fn stalled_http2_upload_times_out_after_complete_response() {
    let (origin, ends) = stalling_origin(true);
    let bounds = Bounds { lingering: SHORT, ..Bounds::default() };
    let mut proxy = TestProxy::within(rule(&origin, TEST_TIMEOUT * 2), bounds);

    let (patient, waiting) = begin(&proxy);
    assert_eq!(in_flight(&proxy), 1, "the request is not gone yet");

    proxy.put("one", rule(&origin, SHORT));
    let (_client, writer) = begin(&proxy);
    let end = ends.recv_timeout(TEST_TIMEOUT).expect("the target hears of it");
    assert_eq!(end, Some(Reason::CANCEL));
    eventually("and the client is let go", || proxy.metrics.connections.get() == 1);
    writer.join().unwrap();

    assert_eq!(in_flight(&proxy), 1, "it is over; the other rule had more patience");
    assert!(ends.try_recv().is_err(), "and its stream goes on");
    patient.shutdown(Shutdown::Both).unwrap();
    waiting.join().unwrap();
}

#[test]
fn stalled_http2_upload_is_cancelled_when_response_times_out() {
    let (origin, ends) = stalling_origin(false);
    let proxy = TestProxy::start(rule(&origin, SHORT));
    let (_client, writer) = begin(&proxy);
    let end = ends.recv_timeout(TEST_TIMEOUT).expect("the target hears of it");
    assert_eq!(end, Some(Reason::CANCEL));
    writer.join().unwrap();
    eventually("nothing is left", || in_flight(&proxy) == 0);
}

#[test]
#[ignore = "slow"]
fn stream_without_pauses_reaches_target_before_buffer_is_full() {
    let origin = Http2Origin::start(|_, _, mut respond| async move {
        respond.send_response(Response::new(()), true).unwrap();
    });
    let proxy = TestProxy::start(rule(&origin, Duration::from_mins(1)));

    with_runtime(async {
        let mut sender = connect(&proxy, &h2::client::Builder::new()).await.ready().await.unwrap();
        let call = Request::post("http://a/").body(()).unwrap();
        let (mut answer, mut saying) = sender.send_request(call, false).unwrap();

        // The pace is under test: 2,000 messages take at least 20 s, and do not fill the buffer.
        for _ in 0..2_000 {
            let _ = saying.send_data(Bytes::from_static(b"."), false);
            if let Ok(answer) = tokio::time::timeout(Duration::from_millis(10), &mut answer).await {
                return assert_eq!(answer.unwrap().status(), 200);
            }
        }
        panic!("the request is still being buffered");
    });
}

#[test]
fn one_way_streaming_call_does_not_hit_idle_timeout() {
    const MESSAGES: usize = 8;
    // This includes the 50 ms for which the node buffers the first message, and the connection.
    const IDLE: Duration = Duration::from_millis(600);
    let origin = Http2Origin::start(|_, request, mut respond| async move {
        let mut sending = respond.send_response(Response::new(()), false).unwrap();
        let mut body = request.into_body();
        if body.data().await.unwrap().unwrap() == "listen" {
            for _ in 0..MESSAGES {
                // The delay is under test: the client is silent for two idle timeouts.
                tokio::time::sleep(IDLE / 4).await;
                sending.send_data(Bytes::from_static(b"."), false).unwrap();
            }
        } else {
            while let Some(said) = body.data().await {
                said.expect("nobody ends the call");
            }
        }
        sending.send_data(Bytes::from_static(b"end"), true).unwrap();
    });

    let proxy = TestProxy::start(rule(&origin, IDLE));
    with_runtime(async {
        for first in ["listen", "speak"] {
            let mut sender =
                connect(&proxy, &h2::client::Builder::new()).await.ready().await.unwrap();
            let call = Request::post("http://a/").body(()).unwrap();
            let (answer, mut saying) = sender.send_request(call, false).unwrap();
            saying.send_data(Bytes::from_static(first.as_bytes()), false).unwrap();
            let mut heard = answer.await.unwrap().into_body();

            if first == "speak" {
                for _ in 0..MESSAGES {
                    tokio::time::sleep(IDLE / 4).await;
                    saying.send_data(Bytes::from_static(b"."), false).unwrap();
                }
                saying.send_data(Bytes::new(), true).unwrap();
            }

            let mut all = Vec::new();
            while let Some(said) = heard.data().await {
                all.extend_from_slice(&said.expect(first));
            }
            assert!(all.ends_with(b"end"), "{first}: {all:?}");
        }
    });
}
