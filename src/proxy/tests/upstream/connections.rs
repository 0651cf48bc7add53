//! Connections to targets over a simulated stream, which does what real ones do at a time that the
//! test chooses.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::{assert_matches, io};

use bytes::Bytes;
use http_body::Frame;
use http_body_util::StreamBody;
use http_body_util::combinators::BoxBody;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tradewind_model::lock::Locked;

use crate::tests::test_proxy::eventually;
use crate::transport::exchange_error::ExchangeError;
use crate::transport::outbox::Socket;
use crate::upstream::http1::connection::{Http1Connection, TargetStream};
use crate::upstream::http1::request::BodyFraming;

type Connection = Http1Connection<BoxBody<Bytes, !>>;
type BodySender = mpsc::Sender<Result<Frame<Bytes>, !>>;

/// What a made-up stream does.
#[derive(Default)]
struct MockState {
    /// Taken, and not on its way before it is flushed.
    held: Vec<u8>,
    flushed: Vec<u8>,
    /// Takes nothing any more.
    cut: bool,
    /// What is to be read; the end behind it once `cut`, and if it is not `quiet`.
    incoming: Vec<u8>,
    quiet: bool,
}

#[derive(Clone, Default)]
struct MockStream(Arc<Mutex<MockState>>);

impl TargetStream for MockStream {}

impl AsyncRead for MockStream {
    fn poll_read(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut state = self.0.locked();
        if state.quiet || (state.incoming.is_empty() && !state.cut) {
            return Poll::Pending;
        }
        buffer.put_slice(&std::mem::take(&mut state.incoming));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for MockStream {
    fn poll_write(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let mut state = self.0.locked();
        if state.cut {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        state.held.extend_from_slice(bytes);
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        let state = &mut *self.0.locked();
        state.flushed.append(&mut state.held);
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

/// An upload of unknown length over this stream.
fn upload(stream: &MockStream) -> (Connection, BodySender) {
    let mut connection: Connection = Http1Connection::new(Box::new(stream.clone()));
    let (sender, source) = mpsc::channel(4);
    let body = BoxBody::new(StreamBody::new(ReceiverStream::new(source)));
    let head = |out: &mut Vec<u8>| out.extend_from_slice(b"POST / HTTP/1.1\r\n");
    connection.begin(head, false, BodyFraming::Chunks(Vec::new()), body);
    (connection, sender)
}

/// The same with its head sent.
async fn uploading() -> (Connection, MockStream, BodySender) {
    let stream = MockStream::default();
    let (mut connection, sender) = upload(&stream);
    assert!(poll_status(&mut connection).await.is_none());
    (connection, stream, sender)
}

/// The status of the response, if there is one or none can come.
async fn poll_status(connection: &mut Connection) -> Option<Result<u16, ExchangeError>> {
    match poll_fn(|cx| Poll::Ready(connection.poll_head(cx, &drop))).await {
        Poll::Ready(answer) => Some(answer.map(|answer| answer.status().as_u16())),
        Poll::Pending => None,
    }
}

async fn send(sender: &BodySender, text: &'static str) {
    sender.send(Ok(Frame::data(Bytes::from_static(text.as_bytes())))).await.unwrap();
}

#[tokio::test]
async fn upload_is_flushed_before_waiting_for_more_data() {
    let (mut connection, stream, sender) = uploading().await;
    for text in ["hello", "there"] {
        send(&sender, text).await;
        assert!(poll_status(&mut connection).await.is_none());
        let state = stream.0.locked();
        let flushed = String::from_utf8_lossy(&state.flushed);
        assert!(flushed.ends_with(&format!("\r\n5\r\n{text}\r\n")), "as TLS holds it: {flushed:?}");
        assert_eq!(state.held, b"");
    }
}

#[tokio::test]
async fn early_response_is_read_after_write_error() {
    let (mut connection, stream, sender) = uploading().await;
    // The target has responded and closed the connection, but the write error is seen first.
    stream.0.locked().cut = true;
    stream.0.locked().quiet = true;
    send(&sender, "hello").await;
    assert!(poll_status(&mut connection).await.is_none(), "it may have said why");
    stream.0.locked().quiet = false;
    stream.0.locked().incoming = b"HTTP/1.1 413 Too Much\r\ncontent-length: 0\r\n\r\n".into();
    assert_matches!(poll_status(&mut connection).await, Some(Ok(413)));
}

#[tokio::test]
async fn write_error_without_response_fails_request() {
    let (mut connection, stream, sender) = uploading().await;
    stream.0.locked().cut = true;
    send(&sender, "hello").await;
    assert_matches!(poll_status(&mut connection).await, Some(Err(ExchangeError::Ended)));
    assert!(connection.take_unsent().is_none(), "something was sent");
}

#[tokio::test]
async fn stale_connection_fails_immediately_with_body_unsent() {
    // Nothing was sent, so there is no response to wait for.
    let stream = MockStream::default();
    stream.0.locked().cut = true;
    stream.0.locked().quiet = true;
    let (mut connection, _sender) = upload(&stream);
    assert_matches!(poll_status(&mut connection).await, Some(Err(ExchangeError::Ended)));
    assert!(connection.take_unsent().is_some(), "the body is as it was");
}

#[tokio::test]
async fn close_is_noticed_before_the_runtime_has_polled_the_socket() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let stream = tokio::net::TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let mut connection: Connection = Http1Connection::new(Box::new(Socket::new(stream)));
    assert!(connection.is_ready() && !connection.has_just_closed());

    drop(listener.accept().unwrap());

    // This blocks the runtime, as the other tasks of a busy thread do.
    eventually("the close arrives", || connection.has_just_closed());
    assert!(connection.is_ready(), "the runtime does not know yet");
}
