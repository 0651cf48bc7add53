//! Clients that cancel and pause, and targets with unusual streams, do not affect other clients'
//! requests.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use h2::client::Builder;
use http::{HeaderMap, Request, Response};
use tradewind_model::rule::Scheme;

use super::http2::{self, ask, get, whole};
use crate::exchange::bounds::Bounds;
use crate::exchange::shedding::Shedding;
use crate::tests::test_proxy::{
    Origin, Setup, TestProxy, eventually, forward, forward_by, ok, status, vast, with_runtime,
};
use crate::tests::upstream::targets::Http2Origin;
use crate::transport::cuts::Cut;
use crate::transport::http2_frames::{END_HEADERS, END_STREAM, GOAWAY, HEADERS, RESET, SETTINGS};
use crate::transport::stalls::Stalls;

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    [&[0, 0, payload.len() as u8, kind, flags][..], &stream.to_be_bytes(), payload].concat()
}

/// A client of HTTP/2 that writes its frames itself.
pub(crate) fn connect(proxy: &TestProxy) -> TcpStream {
    let mut client = proxy.client();
    client.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").unwrap();
    client.write_all(&frame(SETTINGS, 0, 0, &[])).unwrap();
    client
}

/// `GET http://a/`.
fn request(stream: u32) -> Vec<u8> {
    frame(HEADERS, END_HEADERS | END_STREAM, stream, &[0x82, 0x86, 0x84, 1, 1, b'a'])
}

pub(crate) fn cancelled_request(stream: u32) -> Vec<u8> {
    [request(stream), frame(RESET, 0, stream, &u32::from(h2::Reason::CANCEL).to_be_bytes())]
        .concat()
}

/// Reads up to the next frame of this stream, and returns the kinds of all frames.
fn kinds_until(client: &mut TcpStream, stream: u32) -> Vec<u8> {
    let (mut kinds, mut head) = (Vec::new(), [0; 9]);
    while head[5..] != stream.to_be_bytes() {
        client.read_exact(&mut head).expect("the connection stays open");
        client.read_exact(&mut vec![0; u16::from_be_bytes([head[1], head[2]]).into()]).unwrap();
        kinds.push(head[3]);
    }
    kinds
}

#[test]
fn burst_of_cancelled_requests_keeps_http2_connection_open() {
    let origin = Origin::start(ok);
    let proxy = TestProxy::start(forward(&[origin.address]));
    let mut client = connect(&proxy);
    let cancelled: Vec<u8> = (1..500).step_by(2).flat_map(cancelled_request).collect();
    client.write_all(&[cancelled, request(501)].concat()).unwrap();
    let kinds = kinds_until(&mut client, 501);
    assert!(kinds.ends_with(&[HEADERS]) && !kinds.contains(&GOAWAY), "{kinds:?}");
}

#[test]
fn streams_are_refused_after_hot_restart_grace_period() {
    let origin = Origin::start(ok);
    let bounds = Bounds { hot_restart_grace: Duration::ZERO, ..Bounds::default() };
    let proxy = TestProxy::within(forward(&[origin.address]), bounds);
    let (mut client, mut stream) = (connect(&proxy), 1);
    client.write_all(&request(stream)).unwrap();
    assert!(kinds_until(&mut client, stream).ends_with(&[HEADERS]));
    let ended = proxy.hot_restart();
    eventually("a request is refused", || {
        stream += 2;
        client.write_all(&request(stream)).unwrap();
        kinds_until(&mut client, stream).ends_with(&[RESET])
    });
    drop(client);
    ended.join().unwrap();
}

#[test]
fn paused_download_survives_until_its_memory_is_needed() {
    let (origin, short, shedding) =
        (Origin::start(vast), Duration::from_millis(200), Arc::<Shedding>::default());
    let bounds = Bounds { stalled: short, asked: (3 * short, short), ..Bounds::default() };
    let proxy = TestProxy::set_up(
        forward(&[origin.address]),
        Setup { bounds, shedding: shedding.clone(), ..Setup::default() },
    );

    let (mut old, mut new) = (proxy.client(), connect(&proxy));
    old.write_all(b"GET / HTTP/1.1\r\nhost: a\r\n\r\n").unwrap();
    new.write_all(&request(1)).unwrap();

    for left in [1, 0] {
        eventually("one has stalled for long", || shedding.stalls.end_longest(10 * short));
        eventually("it has ended", || proxy.metrics.in_flight.get() == left);
    }

    assert_eq!(proxy.metrics.cuts.count(Cut::Memory), 2);
    assert_eq!(proxy.metrics.cuts.count(Cut::ClientStalled), 0);
    assert_eq!(proxy.metrics.cuts.count(Cut::Unresponsive), 0);
    assert!(proxy.shown().contains("tradewind_terminations_total{reason=\"memory\"} 2"));
}

#[test]
fn memory_pressure_ends_paused_downloads_but_spares_quiet_streams() {
    let origin = Http2Origin::start(async |_, request: Request<_>, mut respond| {
        let mut body = respond.send_response(Response::new(()), false).unwrap();
        if request.uri().path() != "/events" {
            body.send_data(vec![0; 1 << 20].into(), false).unwrap();
        }
        std::future::pending().await
    });

    // A node of this size always has room for three stalls.
    let mut shedding = Shedding::default();
    static USED: AtomicU64 = AtomicU64::new(22 << 20);
    shedding.stalls = Arc::new(Stalls::within(24 << 20, || Some(USED.fetch_add(1, Relaxed))));
    let shedding = Arc::new(shedding);
    let setup = Setup { shedding: shedding.clone(), ..Setup::default() };
    let proxy = TestProxy::set_up(forward_by(Scheme::H2c, &[origin.address]), setup);
    let ended = || proxy.metrics.cuts.count(Cut::Memory);

    with_runtime(async {
        let (sender, mut streams) = (http2::connect(&proxy, &Builder::new()).await, Vec::new());
        for path in ["events"; 20].into_iter().chain(["video"]) {
            streams.push(ask(&sender, get(&format!("http://a/{path}"))).await.unwrap());
        }

        // The client reads one window of data and never sends a window update.
        let (video, mut received) = (streams.last_mut().unwrap().body_mut(), 0);
        while received < 65_535 {
            received += video.data().await.unwrap().unwrap().len();
        }
        eventually("the first download has stalled", || shedding.stalls.count() > 0);

        let mut clients: Vec<TcpStream> = (0..8).map(|_| connect(&proxy)).collect();
        clients.iter_mut().for_each(|client| client.write_all(&request(1)).unwrap());
        eventually("six downloads have ended", || {
            ended() == 6 && proxy.metrics.in_flight.get() == 20 + 3
        });
        eventually("five had a connection to themselves", || proxy.metrics.connections.get() == 4);
    });
}

#[test]
fn small_frames_for_paused_client_are_coalesced_in_order() {
    let messages = || {
        (0..20_000).map(|number| format!("{number:>0$}", if number == 9_000 { 5_000 } else { 1 }))
    };

    let origin =
        Http2Origin::start(move |connection, request: Request<_>, mut respond| async move {
            assert_eq!(connection, 0, "the connection is never replaced");
            let mut body = respond.send_response(Response::new(()), false).unwrap();
            for (number, message) in messages().enumerate() {
                body.send_data(message.into(), false).unwrap();
                if number % 50 == 0 {
                    body.send_data(Bytes::new(), false).unwrap();
                }
            }
            let path = request.uri().path().parse().unwrap();
            body.send_trailers(HeaderMap::from_iter([("x-path".parse().unwrap(), path)])).unwrap();
        });
    let proxy = origin.proxy();

    with_runtime(async {
        let mut builder = Builder::new();
        builder.initial_window_size(1_000).data_frame_budget(usize::MAX);
        let sender = http2::connect(&proxy, &builder).await;

        let mut paused = ask(&sender, get("http://a/paused")).await.unwrap().into_body();
        let other = ask(&sender, get("http://a/other")).await.unwrap().into_body();
        let expected: String = messages().collect();
        assert!(whole(other).await.unwrap().0 == expected);

        let mut pieces = Vec::new();
        while let Some(piece) = paused.data().await {
            let piece = piece.unwrap();
            paused.flow_control().release_capacity(piece.len()).unwrap();
            pieces.push(piece);
        }
        assert!(pieces.concat() == expected.as_bytes());
        assert!(pieces.len() < 5_000, "{} pieces", pieces.len());
        assert_eq!(paused.trailers().await.unwrap().unwrap()["x-path"], "/paused");
    });
}

#[test]
fn trailing_whitespace_in_response_header_is_trimmed() {
    let origin = Http2Origin::start(async |_, _, mut respond| {
        let response = Response::builder().header("grpc-message", "no such user: ").body(());
        respond.send_response(response.unwrap(), true).unwrap();
    });
    let answer = origin.proxy().get();
    assert!(status(&answer) == 200 && answer.contains("no such user:\r\n"), "{answer}");
}

#[test]
fn truncated_grpc_response_ends_with_unavailable_status() {
    let origin = Http2Origin::start(async |_, request: Request<h2::RecvStream>, mut respond| {
        let mut body = respond.send_response(Response::new(()), false).unwrap();
        let mut upload = request.into_body();
        upload.data().await;
        body.send_reset(h2::Reason::INTERNAL_ERROR);
    });
    let proxy = origin.proxy();
    with_runtime(async {
        for (kind, expected) in [("application/grpc", Some("14")), ("text/plain", None)] {
            let mut sender = http2::connect(&proxy, &Builder::new()).await.ready().await.unwrap();
            let request = Request::post("http://a/").header("content-type", kind).body(()).unwrap();
            let (response, mut upload) = sender.send_request(request, false).unwrap();
            let body = response.await.unwrap().into_body();
            upload.send_data("now".into(), true).unwrap();
            let trailers = whole(body).await.ok().map(|(_, trailers)| trailers.unwrap());
            assert_eq!(trailers.as_ref().map(|it| it["grpc-status"].to_str().unwrap()), expected);
        }
    });
}
