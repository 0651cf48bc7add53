//! Tests the limits and behaviour of h2 that the proxy relies on, and that h2 does not promise.
//!
//! Each test talks to h2 alone, frame by frame. If one fails after an update of h2, change the code
//! that its comment names before you change the test.

use std::cell::Cell;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use h2::Reason;
use h2::client::{Builder, ResponseFuture, SendRequest};
use http::Request;
use tokio::io::{AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream};
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::io::IGNORED_KIND;
use super::lifetime_usage::{MAX_EMPTY_FRAMES, MAX_LATE_FRAMES, REMEMBERED_RESETS};
use super::streams::{H2_STREAM_WINDOW, connection_window};
use crate::transport::exchange_error::ExchangeError;
use crate::transport::http2_frames::{
    ACK, CONTINUATION, DATA, END_HEADERS, FrameHead, FrameScanner, GOAWAY, HEADERS, PING, RESET,
    SETTINGS, WINDOW_UPDATE,
};
use crate::transport::http3::huffman;

const PADDED: u8 = 0x8;
/// `:status 200` (RFC 7541, appendix A).
const STATUS_OK: [u8; 1] = [0x88];
/// A pause in virtual time, which ends when h2 has nothing left to do.
const SETTLE: Duration = Duration::from_millis(1);

/// An h2 client, and the server's end of its connection.
struct Peer {
    client: SendRequest<Bytes>,
    connection: JoinHandle<Result<(), h2::Error>>,
    server: DuplexStream,
    scanner: FrameScanner,
    /// The frames that h2 has written, with their payload lengths.
    frames: Vec<(FrameHead, u32)>,
}

impl Peer {
    async fn connect(builder: &mut Builder) -> Peer {
        let (near, server) = tokio::io::duplex(64 << 20);
        let (client, connection) = builder.handshake(near).await.unwrap();
        let connection = tokio::spawn(connection);

        let scanner = FrameScanner::of_client();
        let mut peer = Peer { client, connection, server, scanner, frames: Vec::new() };
        peer.send(&[frame(SETTINGS, 0, 0, &[]), frame(SETTINGS, ACK, 0, &[])].concat()).await;
        peer.received().await;
        peer
    }

    /// Sends a request, and returns its stream id.
    async fn request(&mut self) -> (u32, ResponseFuture) {
        let request = Request::get("http://a/").body(()).unwrap();
        let (response, _) = self.client.clone().send_request(request, true).unwrap();
        sleep(SETTLE).await;
        (response.stream_id().as_u32(), response)
    }

    /// Sends a request, and the head of its response.
    async fn begin_response(&mut self) -> (u32, h2::RecvStream) {
        let (stream, response) = self.request().await;
        self.send(&frame(HEADERS, END_HEADERS, stream, &STATUS_OK)).await;
        (stream, response.await.unwrap().into_body())
    }

    /// Sends frames, and waits until h2 has processed them or has closed the connection.
    async fn send(&mut self, frames: &[u8]) {
        // An error means that h2 has closed the connection, which the caller checks.
        let _ = self.server.write_all(&[frames, &frame(PING, 0, 0, &[0; 8])].concat()).await;

        let mut is_processed = false;
        let mut bytes = Vec::new();
        while !is_processed && self.server.read_buf(&mut bytes).await.unwrap() > 0 {
            let mut at = 0;
            while let Some(head) = self.scanner.next_frame(&bytes, &mut at).unwrap() {
                is_processed |= head.kind == PING;
                self.frames.push((head, self.scanner.payload()));
            }
            bytes.clear();
        }
        sleep(SETTLE).await;
    }

    /// Returns the frames that h2 has written since the last call.
    async fn received(&mut self) -> Vec<(FrameHead, u32)> {
        sleep(SETTLE).await;
        self.send(&[]).await;
        std::mem::take(&mut self.frames)
    }

    /// Returns the error codes of the frames of this kind that h2 has written since the last call.
    async fn reasons(&mut self, kind: u8) -> Vec<Reason> {
        let frames = self.received().await.into_iter().filter(|(head, _)| head.kind == kind);
        frames.map(|(head, _)| head.error.unwrap().into()).collect()
    }

    fn is_open(&self) -> bool {
        !self.connection.is_finished()
    }
}

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// `LifetimeUsage::received_empty_frame` counts both kinds of frames, for the whole connection.
#[tokio::test(start_paused = true)]
async fn h2_closes_connection_after_too_many_empty_frames() {
    for (flags, payload) in [(0, &[][..]), (PADDED, &[1, 0])] {
        let mut peer = Peer::connect(&mut Builder::new()).await;
        for _ in 0..2 {
            let (stream, _body) = peer.begin_response().await;
            peer.send(&frame(DATA, flags, stream, payload).repeat(MAX_EMPTY_FRAMES / 2)).await;
        }
        let (stream, _body) = peer.begin_response().await;
        assert!(peer.is_open());

        // h2 exempts one frame of each stream.
        peer.send(&frame(DATA, flags, stream, payload).repeat(4)).await;

        assert_eq!(peer.reasons(GOAWAY).await, [Reason::ENHANCE_YOUR_CALM]);
    }
}

/// `FlowControlled` hides empty frames by giving them this type.
#[tokio::test(start_paused = true)]
async fn h2_ignores_any_number_of_unknown_frames() {
    let mut peer = Peer::connect(&mut Builder::new()).await;
    let (stream, mut body) = peer.begin_response().await;

    peer.send(&frame(IGNORED_KIND, 0, stream, &[]).repeat(200_000)).await;
    peer.send(&frame(DATA, 0, stream, b"data")).await;

    assert_eq!(body.data().await.unwrap().unwrap(), "data");
}

/// `LifetimeUsage::sent_reset` counts one error for each reset with an error code.
#[tokio::test(start_paused = true)]
async fn h2_closes_connection_after_too_many_stream_errors() {
    const MAX_ERRORS: usize = 8;
    let mut peer =
        Peer::connect(Builder::new().max_local_error_reset_streams(Some(MAX_ERRORS))).await;
    let cause_error = async |peer: &mut Peer| {
        let (stream, _response) = peer.request().await;
        let head_without_status = frame(HEADERS, END_HEADERS, stream, &[]);
        peer.send(&head_without_status).await;
    };

    for _ in 0..MAX_ERRORS {
        cause_error(&mut peer).await;
    }
    assert_eq!(peer.reasons(RESET).await, [Reason::PROTOCOL_ERROR; MAX_ERRORS]);
    cause_error(&mut peer).await;

    assert_eq!(peer.reasons(GOAWAY).await, [Reason::ENHANCE_YOUR_CALM]);
}

/// `LifetimeUsage::sent_reset` does not count cancellations.
#[tokio::test(start_paused = true)]
async fn cancellations_are_not_stream_errors() {
    let mut peer = Peer::connect(Builder::new().max_local_error_reset_streams(Some(1))).await;

    for _ in 0..20 {
        drop(peer.request().await);
    }

    assert_eq!(peer.reasons(RESET).await, [Reason::CANCEL; 20]);
    assert!(peer.is_open());
}

/// `REMEMBERED_RESETS` keeps the late frames of cancelled streams from wearing a connection.
#[tokio::test(start_paused = true)]
async fn h2_rejects_late_frame_only_after_forgetting_stream() {
    let (count, duration) = REMEMBERED_RESETS;
    let mut builder = Builder::new();
    // h2 reads the real clock, so the test forgets a stream by count and not by time.
    builder.max_concurrent_reset_streams(count).reset_stream_duration(duration * 1_000);
    builder.data_frame_budget(1 << 20);
    let mut peer = Peer::connect(&mut builder).await;
    let mut cancelled = Vec::new();
    for _ in 0..=count {
        cancelled.push(peer.request().await.0);
    }
    peer.received().await;

    for stream in &cancelled[1..] {
        peer.send(&frame(DATA, 0, *stream, b"late")).await;
    }
    assert_eq!(peer.reasons(RESET).await, []);
    peer.send(&frame(DATA, 0, cancelled[0], b"late")).await;

    assert_eq!(peer.reasons(RESET).await, [Reason::STREAM_CLOSED]);
}

/// `LifetimeUsage` counts the frames of cancelled streams, because h2 never forgives them.
#[tokio::test(start_paused = true)]
async fn h2_closes_connection_after_too_many_late_frames() {
    const SMALL_FRAMES: usize = 1_000;
    for (payload, limit) in [(&b""[..], MAX_EMPTY_FRAMES), (b"x", SMALL_FRAMES)] {
        let mut peer = Peer::connect(Builder::new().data_frame_budget(255 * SMALL_FRAMES)).await;
        let (stream, _) = peer.request().await;
        peer.received().await;

        peer.send(&frame(DATA, 0, stream, payload).repeat(limit)).await;
        assert!(peer.is_open());
        peer.send(&frame(DATA, 0, stream, payload)).await;

        assert_eq!(peer.reasons(GOAWAY).await, [Reason::ENHANCE_YOUR_CALM]);
    }
}

/// `connection_window` is twice what the streams need.
#[tokio::test(start_paused = true)]
async fn connection_window_is_replenished_before_half_is_used() {
    const WINDOW: usize = 1 << 20;
    let mut builder = Builder::new();
    builder.initial_window_size(H2_STREAM_WINDOW).initial_connection_window_size(WINDOW as u32);
    let mut peer = Peer::connect(&mut builder).await;
    let (stream, mut body) = peer.begin_response().await;
    peer.send(&frame(DATA, 0, stream, &[0; 16 << 10]).repeat(WINDOW / 2 / (16 << 10))).await;
    peer.received().await;

    body.flow_control().release_capacity(WINDOW / 2).unwrap();

    let frames = peer.received().await;
    assert!(frames.iter().any(|(head, _)| head.kind == WINDOW_UPDATE && head.stream == 0));
}

/// `backlog` and `SMALL_FRAMES_BUDGET` assume this cost for each unread frame.
#[tokio::test(start_paused = true)]
async fn unread_small_frame_costs_about_250_bytes_of_budget() {
    let mut peer = Peer::connect(Builder::new().data_frame_budget(256 * 100)).await;
    let (stream, _body) = peer.begin_response().await;

    peer.send(&frame(DATA, 0, stream, b"x").repeat(100)).await;
    assert!(peer.is_open());
    peer.send(&frame(DATA, 0, stream, b"x").repeat(5)).await;

    assert_eq!(peer.reasons(GOAWAY).await, [Reason::ENHANCE_YOUR_CALM]);
}

/// Connections to targets and nodes set no budget, but `LifetimeUsage` assumes one of `MAX_LATE_FRAMES`.
#[tokio::test(start_paused = true)]
async fn small_frame_budget_grows_with_connection_window() {
    let mut builder = Builder::new();
    builder
        .initial_window_size(H2_STREAM_WINDOW)
        .initial_connection_window_size(connection_window(100));
    let mut peer = Peer::connect(&mut builder).await;
    let (stream, _body) = peer.begin_response().await;

    peer.send(&frame(DATA, 0, stream, b"x").repeat(MAX_LATE_FRAMES)).await;

    assert!(peer.is_open());
}

/// `FlowControlled` sends its window updates when h2 flushes, after it has woken h2's task.
#[tokio::test]
async fn h2_flushes_on_every_poll() {
    struct FlushCounter(Rc<Cell<usize>>);
    impl AsyncWrite for FlushCounter {
        fn poll_write(self: Pin<&mut Self>, _: &mut Context, it: &[u8]) -> Poll<io::Result<usize>> {
            Poll::Ready(Ok(it.len()))
        }
        fn poll_flush(self: Pin<&mut Self>, _: &mut Context) -> Poll<io::Result<()>> {
            self.0.update(|count| count + 1);
            Poll::Ready(Ok(()))
        }
        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    let flushes = Rc::new(Cell::new(0));
    let (silent, _server) = tokio::io::duplex(1);
    let stream = tokio::io::join(silent, FlushCounter(flushes.clone()));
    let (_client, mut connection) = h2::client::handshake(stream).await.unwrap();

    for _ in 0..3 {
        flushes.set(0);
        let polled = Pin::new(&mut connection).poll(&mut Context::from_waker(Waker::noop()));

        assert!(polled.is_pending());
        assert!(flushes.get() > 0);
    }
}

/// A request for which `ExchangeError::is_refusal` holds is sent again, whatever its method.
#[tokio::test(start_paused = true)]
async fn goaway_refuses_only_streams_above_last_id() {
    for reason in [Reason::NO_ERROR, Reason::ENHANCE_YOUR_CALM] {
        let mut peer = Peer::connect(&mut Builder::new()).await;
        let (last_id, processed) = peer.request().await;
        let (_, unprocessed) = peer.request().await;

        let payload = [last_id.to_be_bytes(), u32::from(reason).to_be_bytes()].concat();
        peer.send(&frame(GOAWAY, 0, 0, &payload)).await;
        peer.server.shutdown().await.unwrap();

        assert!(ExchangeError::from(unprocessed.await.unwrap_err()).is_above_goaway());
        let error = ExchangeError::from(processed.await.unwrap_err());
        assert!(!error.is_refusal(), "{reason:?}: {error:?}");
    }
}

/// `HeadSize` computes the length of a field on the wire.
#[tokio::test(start_paused = true)]
async fn h2_uses_huffman_coding_even_when_longer() {
    let mut peer = Peer::connect(&mut Builder::new()).await;
    let value = "ä".repeat(5_000);
    let request = Request::get("http://a/").header("x", value.as_bytes()).body(()).unwrap();

    poll_fn(|cx| peer.client.poll_ready(cx)).await.unwrap();
    let _response = peer.client.send_request(request, true).unwrap();

    let frames = peer.received().await;
    let block = frames.iter().filter(|(head, _)| matches!(head.kind, HEADERS | CONTINUATION));
    let length = block.map(|(_, length)| *length as usize).sum::<usize>();
    let expected = huffman::coded_length(value.as_bytes());
    assert!(expected > 2 * value.len());
    assert!((expected..expected + 20).contains(&length), "{length}");
}
