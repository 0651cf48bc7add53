//! The sending side of a stream: writes what the client lets in, and resets the stream where a response
//! does not come to its end.

use std::cell::Cell;
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::rc::Rc;
use std::task::{Context, Poll};

use bytes::Bytes;
use quinn::{Connection, SendStream, VarInt};

use crate::transport::body::BodyTimeouts;
use crate::transport::http3::codes;
use crate::transport::stall;

/// The sending side of one stream. Dropped before `finish`, it resets the stream: a response without a
/// length would else look complete.
pub(crate) struct ResponseStream {
    stream: SendStream,
    window: Rc<SendWindow>,
    ended: bool,
    /// What such a reset says.
    pub(crate) failure: VarInt,
}

/// How many bytes of all responses of a connection may wait for their acknowledgement. They are in memory
/// until then, so there are about as many as the network takes: twice the congestion window.
pub(crate) struct SendWindow {
    connection: Connection,
    bytes: Cell<u64>,
}

impl ResponseStream {
    pub(crate) fn new(stream: SendStream, window: Rc<SendWindow>) -> ResponseStream {
        ResponseStream { stream, window, ended: false, failure: codes::INTERNAL_ERROR }
    }

    /// Ready once the client does not want the response any more, or has all of it.
    pub(crate) fn stopped(&self) -> impl Future<Output = ()> + use<> {
        let stopped = self.stream.stopped();
        async move { drop(stopped.await) }
    }

    /// Writes all of this; false once the client has read nothing for too long, the response is late, or
    /// the stream has ended.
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

    /// Writes some of this, and removes it there; returns how many chunks are written as a whole, or none
    /// where the stream has ended.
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

    /// The response is complete.
    pub(crate) fn finish(&mut self) {
        self.ended = true;
        // Fails where the client has stopped it.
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
        SendWindow { connection, bytes: Cell::new(WINDOW) }
    }

    /// Whether more may be written than before.
    fn grow(&self) -> bool {
        // Data behind a lost packet stays buffered for a second round trip, in which slow start doubles.
        let wanted = (self.connection.stats().path.cwnd * 3).min(WINDOW_MAX);
        let grows = wanted > self.bytes.get();
        if grows {
            self.bytes.set(wanted);
            self.connection.set_send_window(wanted);
        }
        grows
    }
}

/// At first: what is enough for most responses, and for 10 Mbit/s at 100 ms.
pub(crate) const WINDOW: u64 = 128 << 10;
/// 640 Mbit/s at 100 ms.
const WINDOW_MAX: u64 = 8 << 20;
