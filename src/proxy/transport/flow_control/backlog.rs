//! The received data of one stream that its reader has not taken yet.
//!
//! Small frames that have arrived together are joined, for two reasons. Forwarding a piece costs
//! about the same at any size. Also, h2 needs some 250 bytes per frame, and each frame keeps h2's
//! read buffer alive, so a window full of small messages would take many times its size in memory.
//!
//! Invariant: no piece waits for the next one. A single small frame and all large ones are not copied.

use std::cell::Cell;
use std::collections::VecDeque;
use std::task::{Context, Poll, Waker};

use bytes::{Bytes, BytesMut};
use h2::RecvStream;

/// The size below which a frame's payload is joined with others.
pub(super) const SMALL_FRAME: usize = 4 << 10;
const MAX_JOINED_BYTES: usize = 16 << 10;

/// An h2 stream, and the data that was taken from h2 before the reader asked for it.
pub(super) struct StreamBacklog {
    pub(super) stream: RecvStream,
    pieces: VecDeque<Bytes>,
    /// The small frames that follow `pieces`.
    joined: BytesMut,
    /// Whether h2 has delivered all data of the stream, or an error.
    is_exhausted: bool,
    error: Option<Box<h2::Error>>,
    /// Bytes that were taken from h2, and still count towards the window of the connection.
    unreleased: usize,
    /// The waker of the stream's reader. `compact` polls h2 with it, because h2 wakes only the task
    /// that has polled last.
    reader: Waker,
    /// The result of `has_ended`, remembered because asking h2 takes a lock.
    has_ended: Cell<bool>,
}

impl StreamBacklog {
    pub(super) fn new(stream: RecvStream) -> StreamBacklog {
        StreamBacklog {
            stream,
            pieces: VecDeque::new(),
            joined: BytesMut::new(),
            is_exhausted: false,
            error: None,
            unreleased: 0,
            reader: Waker::noop().clone(),
            has_ended: Cell::new(false),
        }
    }

    pub(super) fn poll_data(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Bytes, h2::Error>>> {
        if let Some(piece) = self.pop().or_else(|| self.join_received(cx)) {
            self.release();
            return Poll::Ready(Some(Ok(piece)));
        }
        if self.is_exhausted {
            return Poll::Ready(self.error.take().map(|error| Err(*error)));
        }

        self.reader.clone_from(cx.waker());
        Poll::Pending
    }

    /// Whether neither data nor trailers are left to be read.
    pub(super) fn has_ended(&self) -> bool {
        let is_drained = self.pieces.is_empty() && self.joined.is_empty() && self.error.is_none();
        self.has_ended.update(|had_ended| had_ended || is_drained && self.stream.is_end_stream());
        self.has_ended.get()
    }

    /// Moves all data that h2 holds for the stream into the backlog, joining small frames.
    pub(super) fn compact(&mut self) {
        let reader = self.reader.clone();
        while let Some(data) = self.next_frame(&mut Context::from_waker(&reader)) {
            self.push(data);
        }
        self.release();
    }

    /// Takes the next frames from h2 and joins them into one piece.
    fn join_received(&mut self, cx: &mut Context<'_>) -> Option<Bytes> {
        let first = self.next_frame(cx)?;
        if first.len() >= SMALL_FRAME {
            return Some(first);
        }

        let second = match self.next_frame(cx) {
            Some(second) if !second.is_empty() => second,
            _ => return Some(first),
        };

        self.push(first);
        self.push(second);
        while self.pieces.is_empty()
            && let Some(data) = self.next_frame(cx)
        {
            self.push(data);
        }
        self.pop()
    }

    /// The payload of the next DATA frame, if one has arrived.
    fn next_frame(&mut self, cx: &mut Context<'_>) -> Option<Bytes> {
        if self.is_exhausted {
            return None;
        }

        match self.stream.poll_data(cx) {
            Poll::Ready(Some(Ok(data))) => {
                self.unreleased += data.len();
                return Some(data);
            }
            Poll::Ready(end) => {
                self.is_exhausted = true;
                self.error = end.and_then(Result::err).map(Box::new);
            }
            Poll::Pending => {}
        }
        None
    }

    fn release(&mut self) {
        if self.unreleased > 0 {
            // This fails only if more is released than was received.
            let _ =
                self.stream.flow_control().release_capacity(std::mem::take(&mut self.unreleased));
        }
    }

    fn push(&mut self, data: Bytes) {
        let is_small = data.len() < SMALL_FRAME;
        if !self.joined.is_empty()
            && (!is_small || self.joined.len() + data.len() > MAX_JOINED_BYTES)
        {
            // The bytes are copied, so that the queued piece holds no spare capacity.
            self.pieces.push_back(Bytes::copy_from_slice(&self.joined));
            self.joined.clear();
        }

        if is_small {
            self.joined.extend_from_slice(&data);
        } else {
            self.pieces.push_back(data);
        }
    }

    fn pop(&mut self) -> Option<Bytes> {
        if self.pieces.is_empty() && !self.joined.is_empty() {
            return Some(std::mem::take(&mut self.joined).freeze());
        }
        self.pieces.pop_front()
    }
}
