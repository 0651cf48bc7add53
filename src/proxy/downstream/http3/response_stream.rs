//! The sending side of an HTTP/3 stream. Writes as much as flow control allows, and resets the
//! stream if the response stays incomplete.

use std::cell::Cell;
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::rc::Rc;
use std::task::{Context, Poll};

use bytes::Bytes;
use quinn::{Connection, SendStream, VarInt};

use crate::transport::bodies::body::BodyTimeouts;
use crate::transport::http3::codes;
use crate::transport::stall;

/// The sending side of one stream. Dropping it before `finish` resets the stream, because a
/// response without a length would otherwise look complete.
pub(crate) struct ResponseStream {
    stream: SendStream,
    window: Rc<SendWindow>,
    ended: bool,
    /// The error code of the reset that is sent if the stream is dropped unfinished.
    pub(crate) failure: VarInt,
}

/// Limits the unacknowledged response bytes of a connection. These bytes stay in memory, so the
/// limit follows the network's capacity: it grows to three times the congestion window.
pub(crate) struct SendWindow {
    connection: Connection,
    bytes: Cell<u64>,
}

impl ResponseStream {
    pub(crate) fn new(stream: SendStream, window: Rc<SendWindow>) -> ResponseStream {
        ResponseStream { stream, window, ended: false, failure: codes::INTERNAL_ERROR }
    }

    /// Resolves once the client has stopped the stream or received the whole response.
    pub(crate) fn stopped(&self) -> impl Future<Output = ()> + use<> {
        let stopped = self.stream.stopped();
        async move { drop(stopped.await) }
    }

    /// Writes all of `chunks`. Returns false if the client has read nothing for too long, the
    /// response has passed its deadline, or the stream has ended.
    pub(crate) async fn write(&mut self, mut chunks: &mut [Bytes], timeouts: BodyTimeouts) -> bool {
        while !chunks.is_empty() {
            let mut stalled = None;
            let written = poll_fn(|cx| {
                if let Poll::Ready(written) = self.poll_write(cx, chunks) {
                    return Poll::Ready(written);
                }
                stall::poll_stream(&mut stalled, timeouts, cx).map(|_| None)
            });

            let Some(written) = written.await else { return false };
            chunks = &mut chunks[written..];
        }
        true
    }

    /// Writes a part of `chunks` and removes the written bytes from them. Returns the number of
    /// fully written chunks, or `None` if the stream has ended.
    pub(crate) fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        chunks: &mut [Bytes],
    ) -> Poll<Option<usize>> {
        loop {
            if let Poll::Ready(written) = pin!(self.stream.write_chunks(chunks)).poll(cx) {
                return Poll::Ready(written.ok().map(|written| written.chunks));
            }
            if !self.window.grow() {
                return Poll::Pending;
            }
        }
    }

    /// Ends the stream after a complete response.
    pub(crate) fn finish(&mut self) {
        self.ended = true;
        // Ignore the error, which means that the client has stopped the stream.
        let _ = self.stream.finish();
    }

    pub(crate) fn reset(&mut self, code: VarInt) {
        self.ended = true;
        let _ = self.stream.reset(code);
    }
}

impl Drop for ResponseStream {
    fn drop(&mut self) {
        if !self.ended {
            self.reset(self.failure);
        }
    }
}

impl SendWindow {
    pub(crate) fn new(connection: Connection) -> SendWindow {
        SendWindow { connection, bytes: Cell::new(INITIAL_SEND_WINDOW) }
    }

    /// Raises the send window to follow the congestion window. Returns whether it has grown.
    fn grow(&self) -> bool {
        // Allow three congestion windows. After a lost packet, one window stays buffered for a
        // second round trip, in which slow start sends two more.
        let wanted = (self.connection.stats().path.cwnd * 3).min(WINDOW_MAX);
        let grows = wanted > self.bytes.get();
        if grows {
            self.bytes.set(wanted);
            self.connection.set_send_window(wanted);
        }
        grows
    }
}

/// The initial send window, which suffices for most responses and for 10 Mbit/s at a round trip of
/// 100 ms.
pub(crate) const INITIAL_SEND_WINDOW: u64 = 128 << 10;
/// The largest send window, which allows 640 Mbit/s at a round trip of 100 ms.
const WINDOW_MAX: u64 = 8 << 20;
