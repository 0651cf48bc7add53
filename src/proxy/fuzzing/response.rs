//! The fuzz target `response`: what a target sends over HTTP/1.1, read by the proxy's own client.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use http::{HeaderMap, StatusCode};
use http_body_util::Empty;
use tokio::io::{AsyncRead, ReadBuf};

use crate::upstream::http1::connection::Http1Connection;
use crate::upstream::http1::request::BodyFraming;
use crate::upstream::stream::TargetStream;

/// Reads bytes as the response to a GET and to a HEAD. Returns whether the response to the GET is
/// complete.
///
/// # Panics
/// If the result depends on how the bytes are split into reads, if a body differs from its
/// announced length, or if a connection is reused although the end of the response is uncertain.
pub fn check(bytes: &[u8]) -> bool {
    let bytes = Bytes::copy_from_slice(bytes);
    let [to_get, to_head] = [false, true].map(|is_head| {
        let whole = read(&bytes, usize::MAX, is_head);
        for read_size in [1, 3, 100] {
            assert_eq!(read(&bytes, read_size, is_head), whole, "in reads of {read_size} bytes");
        }
        whole
    });
    assert!(to_head.is_none_or(|response| response.body.is_empty()));

    let Some(response) = to_get else { return false };
    if response.is_reusable {
        assert!(response.is_complete);
        let has = |name| response.headers.contains_key(name);
        assert!(!(has("transfer-encoding") && has("content-length")));
        assert_ne!(response.status, StatusCode::SWITCHING_PROTOCOLS);
    }

    response.is_complete
}

#[derive(Debug, Default, PartialEq)]
struct Response {
    status: StatusCode,
    headers: HeaderMap,
    body: Vec<u8>,
    trailers: Option<HeaderMap>,
    is_complete: bool,
    /// Whether the response ended with the last byte, and allows another request.
    is_reusable: bool,
}

/// Parses a response in reads of `read_size` bytes. Returns `None` if the head is malformed or
/// incomplete.
fn read(bytes: &Bytes, read_size: usize, is_head: bool) -> Option<Response> {
    // Send a request on a connection that answers with `bytes`.
    let position = Arc::new(AtomicUsize::new(0));
    let reader = SplitReader { bytes: bytes.clone(), read_size, position: position.clone() };
    let mut connection = Http1Connection::new(Box::new(tokio::io::join(reader, tokio::io::sink())));
    let request = |out: &mut Vec<u8>| out.extend_from_slice(b"GET / HTTP/1.1\r\n");
    connection.begin(request, is_head, BodyFraming::Nothing, Empty::<Bytes>::new());

    // Read the head, and then the body and the trailers.
    let mut context = Context::from_waker(Waker::noop());
    let (head, _) = expect_ready(connection.poll_head(&mut context, &drop)).ok()?.into_parts();
    let mut response =
        Response { status: head.status, headers: head.headers, ..Response::default() };

    let announced_length = connection.left();
    response.is_complete = loop {
        let frame = match expect_ready(connection.poll_frame(&mut context)) {
            Some(Ok(frame)) => frame,
            Some(Err(_)) => break false,
            None => break true,
        };

        assert!(response.trailers.is_none(), "trailers are the last frame");
        match frame.into_data() {
            Ok(data) => response.body.extend_from_slice(&data),
            Err(frame) => response.trailers = frame.into_trailers().ok(),
        }
    };

    // Check the body against its announced length.
    if let Some(length) = announced_length {
        assert!(response.body.len() as u64 <= length);
        assert_eq!(response.body.len() as u64 == length, response.is_complete);
    }

    response.is_reusable = connection.is_clean() && position.load(Relaxed) == bytes.len();
    Some(response)
}

fn expect_ready<T>(poll: Poll<T>) -> T {
    let Poll::Ready(value) = poll else { panic!("the client waits although the stream is ready") };
    value
}

/// Returns at most `read_size` bytes for each read, and then the end of the stream.
struct SplitReader {
    bytes: Bytes,
    read_size: usize,
    position: Arc<AtomicUsize>,
}

impl AsyncRead for SplitReader {
    fn poll_read(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let rest = &self.bytes[self.position.load(Relaxed)..];
        let length = rest.len().min(self.read_size).min(buffer.remaining());
        buffer.put_slice(&rest[..length]);
        self.position.fetch_add(length, Relaxed);
        Poll::Ready(Ok(()))
    }
}

impl TargetStream for tokio::io::Join<SplitReader, tokio::io::Sink> {}

#[cfg(test)]
mod tests {
    #[test]
    fn response_fuzz_seeds_parse_across_split_reads() {
        crate::fuzzing::seeds::run("response", super::check);
    }
}
