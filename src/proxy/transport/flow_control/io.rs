//! The byte stream below h2. It reports all frames to `FlowControl`, and sends the window
//! increments that `FlowControl` grants.
//!
//! Written bytes are copied once and sent when h2 flushes, which it does in every turn of its task.
//! Large payloads of DATA frames are written immediately instead, without a copy. While the
//! connection is corked, frames are buffered for as long as they fit into one write.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::output::Output;
use super::streams::{FlowControl, FlowHistory};
use crate::transport::http2_frames::{DATA, END_STREAM, FrameScanner, PREFACE_BYTES};
use crate::transport::stalls;

/// An undefined frame type, which h2 ignores (RFC 9113, section 5.5).
pub(super) const IGNORED_KIND: u8 = 0xff;
/// The offset of the type field, counted back from the end of a frame head.
const KIND_BEFORE_END: usize = 6;
/// The number of buffered bytes at which a write waits for the buffer to drain.
const MAX_BUFFERED: usize = 16 << 10;
/// The limit of buffered bytes while flushes are deferred (corked). This much data and one more
/// frame fit into the 64 KiB that rustls buffers.
pub(crate) const MAX_CORKED: usize = 47 << 10;
/// The smallest payload that is written without a copy.
const MIN_UNCOPIED: usize = 4 << 10;
/// How many bytes a connection to a server reads before it yields to the tasks that read its
/// streams.
///
/// Until those tasks run, no response can forward its data or be recognised as stalled. Without the
/// limit, the data of many streams would pile up.
const READ_PER_TURN: usize = 128 << 10;
/// The size from which a read from a client triggers a memory check. Such a read belongs to an
/// upload, which may have stalled.
const LARGE_READ: usize = 4 << 10;

/// A connection whose stream windows are managed by a `FlowControl`. h2 must be configured with
/// `H2_STREAM_WINDOW` and `connection_window`, and every body must have a `StreamWindow`.
pub(crate) struct FlowControlled<T> {
    inner: T,
    flow_control: Rc<FlowControl>,
    received: FrameScanner,
    /// The bytes read since the task last waited. `None` for a client, whose reads are not limited.
    read_in_turn: Option<usize>,
    output: Output,
    is_corked: bool,
}

/// The state of a `FlowControlled` without open streams, with which another thread can continue.
pub(crate) struct SavedFlow {
    history: FlowHistory,
    received: FrameScanner,
    output: Output,
}

impl<T> FlowControlled<T> {
    /// Wraps a new connection to a server.
    pub(crate) fn to_server(inner: T, flow_control: Rc<FlowControl>) -> FlowControlled<T> {
        let output = Output::new(PREFACE_BYTES as usize);
        let received = FrameScanner::of_server();
        FlowControlled {
            inner,
            flow_control,
            received,
            read_in_turn: Some(0),
            output,
            is_corked: false,
        }
    }

    /// Wraps a new connection from a client.
    pub(crate) fn from_client(inner: T, flow_control: Rc<FlowControl>) -> FlowControlled<T> {
        let output = Output::new(0);
        let received = FrameScanner::of_client();
        FlowControlled {
            inner,
            flow_control,
            received,
            read_in_turn: None,
            output,
            is_corked: false,
        }
    }

    pub(crate) fn into_inner(self) -> T {
        self.inner
    }

    pub(crate) fn into_saved(self) -> (T, SavedFlow) {
        let FlowControlled { inner, flow_control, received, output, .. } = self;
        (inner, SavedFlow { history: flow_control.save(), received, output })
    }

    /// Makes a new wrapper continue a saved connection.
    pub(crate) fn restore(&mut self, saved: SavedFlow) {
        self.flow_control.restore(&saved.history);
        self.received = saved.received;
        self.output = saved.output;
    }

    /// Defers all flushes until `poll_uncork`.
    pub(crate) fn cork(&mut self) {
        self.is_corked = true;
    }

    fn is_full(&self) -> bool {
        self.output.writable().len() >= if self.is_corked { MAX_CORKED } else { MAX_BUFFERED }
    }

    /// Whether the next `length` bytes from h2 are a payload that should be written directly,
    /// without a copy.
    fn skips_copy(&self, length: usize) -> bool {
        let is_worth_a_write = if self.is_corked {
            self.output.writable().len() + length > MAX_CORKED
        } else {
            length >= MIN_UNCOPIED
        };
        is_worth_a_write && (1..=self.output.unexamined()).contains(&length)
    }
}

impl<T: AsyncWrite + Unpin> FlowControlled<T> {
    /// Sends all buffered frames and frees the buffer.
    pub(crate) fn poll_uncork(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.is_corked = false;
        ready!(self.poll_write_output(cx))?;
        self.output.release();
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_write_output(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.output.writable().is_empty() {
            match ready!(Pin::new(&mut self.inner).poll_write(cx, self.output.writable()))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => self.output.advance(written),
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Writes the buffered output followed by `payload`. Returns how many bytes of `payload` were
    /// written.
    fn poll_write_payload(
        &mut self,
        cx: &mut Context<'_>,
        payload: &[u8],
    ) -> Poll<io::Result<usize>> {
        loop {
            let buffered = self.output.writable().len();
            let slices = [IoSlice::new(self.output.writable()), IoSlice::new(payload)];
            let written = ready!(Pin::new(&mut self.inner).poll_write_vectored(cx, &slices))?;
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }

            self.output.advance(written);
            if written > buffered {
                return Poll::Ready(Ok(written - buffered));
            }
        }
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for FlowControlled<T> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        this.flow_control.compact();

        // Yield if this turn of the task has read enough.
        let before = buffer.filled().len();
        let read_in_turn = this.read_in_turn.as_mut().map(std::mem::take);
        if read_in_turn >= Some(READ_PER_TURN) {
            stalls::check_memory();
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }

        // Read, and check the memory after a large read from a client.
        ready!(Pin::new(&mut this.inner).poll_read(cx, buffer))?;
        this.read_in_turn = read_in_turn.map(|read| read + buffer.filled().len() - before);
        if read_in_turn.is_none() && buffer.filled().len() - before >= LARGE_READ {
            stalls::check_memory();
        }

        // Report each received frame to flow control.
        let mut at = 0;
        while let Some(frame) = this.received.next_frame(&buffer.filled()[before..], &mut at)? {
            let payload = this.received.payload();
            let padding = this.received.padding();
            this.flow_control.received(frame, payload, padding)?;

            if frame.kind == DATA && payload == padding && frame.flags & END_STREAM == 0 {
                // Empty frames are hidden from h2 by changing their type. A single long stream
                // could otherwise reach h2's limit of empty frames.
                if payload == 0
                    && frame.flags == 0
                    && this.flow_control.is_receiving(frame.stream)
                    && let Some(kind_at) = at.checked_sub(KIND_BEFORE_END)
                {
                    buffer.filled_mut()[before + kind_at] = IGNORED_KIND;
                } else {
                    this.flow_control.usage.received_empty_frame();
                }
            }
        }

        Poll::Ready(Ok(()))
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for FlowControlled<T> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        if this.is_full() {
            ready!(this.poll_write_output(cx))?;
        }
        if this.is_corked {
            this.output.allocate(MAX_CORKED);
        }

        let mut copied = 0;
        for slice in slices {
            if this.skips_copy(slice.len()) && this.inner.is_write_vectored() {
                return match this.poll_write_payload(cx, slice)? {
                    Poll::Ready(written) => Poll::Ready(Ok(copied + written)),
                    Poll::Pending if copied > 0 => Poll::Ready(Ok(copied)),
                    Poll::Pending => Poll::Pending,
                };
            }

            this.output.push(slice, &this.flow_control);
            copied += slice.len();
        }

        Poll::Ready(Ok(copied))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        this.flow_control.set_writer(cx.waker());

        // Drain a full buffer before adding window updates. While the peer reads nothing, their
        // increments are then summed up instead of piling up as frames.
        if this.is_full() {
            ready!(this.poll_write_output(cx))?;
        }
        this.output.push_updates(&this.flow_control);

        if this.is_corked {
            return Poll::Ready(Ok(()));
        }
        ready!(this.poll_write_output(cx))?;
        Pin::new(&mut this.inner).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        ready!(this.poll_write_output(cx))?;
        Pin::new(&mut this.inner).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncWriteExt, sink};

    use super::*;
    use crate::transport::flow_control::lifetime_usage::{MAX_EMPTY_FRAMES, MAX_LATE_FRAMES};

    #[test]
    fn upstream_connection_yields_after_read_budget() {
        let zeros = vec![0; 3 * READ_PER_TURN];
        let mut stream = FlowControlled::to_server(&zeros[..], FlowControl::new());
        let cx = &mut Context::from_waker(std::task::Waker::noop());
        let mut space = vec![0; READ_PER_TURN / 2];
        let mut read =
            || Pin::new(&mut stream).poll_read(cx, &mut ReadBuf::new(&mut space)).is_ready();

        for turn in 0..2 {
            assert!(read(), "first half of turn {turn}");
            assert!(read(), "second half of turn {turn}");
            assert!(!read(), "yields after turn {turn}");
        }
    }

    #[tokio::test]
    async fn frames_on_cancelled_streams_retire_connection() {
        let empty = [0, 0, 0, DATA, 0, 0, 0, 0, 1].repeat(MAX_EMPTY_FRAMES / 2 + 1);
        let small = [0, 0, 1, DATA, 0, 0, 0, 0, 1, b'x'].repeat(MAX_LATE_FRAMES / 2 + 1);

        for frames in [empty, small] {
            let flow_control = FlowControl::new();
            let mut stream = FlowControlled::to_server(&frames[..], flow_control.clone());
            tokio::io::copy(&mut stream, &mut sink()).await.unwrap();

            assert!(flow_control.usage.is_worn());
        }
    }

    #[tokio::test]
    async fn uncorking_releases_write_buffer() {
        let mut stream = FlowControlled::from_client(sink(), FlowControl::of_client());
        stream.cork();
        let empty_data_frame = [0, 0, 0, 0, 0, 0, 0, 0, 1];
        stream.write_all(&empty_data_frame).await.unwrap();
        assert!(stream.output.capacity() >= MAX_CORKED);
        std::future::poll_fn(|cx| stream.poll_uncork(cx)).await.unwrap();
        assert_eq!(stream.output.capacity(), 0);
    }
}
