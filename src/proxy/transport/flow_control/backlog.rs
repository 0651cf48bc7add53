//! The received data of one stream that its reader has not taken yet.
//!
//! h2 needs some 250 bytes for each frame, and each keeps the buffer alive into which it was read. A window
//! full of small messages would take many times its size. So a connection that receives many small
//! frames moves them out of h2, and joins them here. Other streams pass straight through.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::task::{Context, Poll, Waker};

use bytes::{Bytes, BytesMut};

/// A smaller payload is joined with others.
pub(super) const SMALL_FRAME: usize = 4 << 10;
const JOINED_BYTES: usize = 16 << 10;

/// A stream as h2 or hyper delivers it.
pub(crate) trait Source {
    /// What follows the data: trailers, an error, or nothing.
    type End;

    fn poll_piece(&mut self, cx: &mut Context<'_>) -> Poll<Result<Bytes, Self::End>>;

    fn has_ended(&self) -> bool;
}

/// A backlog as its connection sees it.
pub(super) trait Compact {
    /// Takes everything that h2 holds of the stream.
    fn compact(&self);
}

/// A stream, and what was taken from it ahead of its reader.
pub(crate) struct Backlog<S: Source> {
    pub(crate) source: S,
    pieces: VecDeque<Bytes>,
    /// Follows the pieces.
    joined: BytesMut,
    bytes: usize,
    end: Option<Box<S::End>>,
    /// h2 wakes only the task that has polled last.
    reader: Waker,
    /// Remembered, because asking h2 takes a lock.
    has_ended: Cell<bool>,
}

impl<S: Source> Backlog<S> {
    pub(super) fn new(source: S) -> Backlog<S> {
        let (pieces, joined, reader) = (VecDeque::new(), BytesMut::new(), Waker::noop().clone());
        Backlog { source, pieces, joined, bytes: 0, end: None, reader, has_ended: Cell::new(false) }
    }

    /// The bytes that the source no longer has.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    fn push(&mut self, data: Bytes) {
        self.bytes += data.len();
        let is_small = data.len() < SMALL_FRAME;
        if !self.joined.is_empty() && (!is_small || self.joined.len() + data.len() > JOINED_BYTES) {
            // A copy has no spare capacity.
            self.pieces.push_back(Bytes::copy_from_slice(&self.joined));
            self.joined.clear();
        }
        if is_small {
            self.joined.extend_from_slice(&data);
        } else {
            self.pieces.push_back(data);
        }
    }
}

impl<S: Source> Source for Backlog<S> {
    type End = S::End;

    fn poll_piece(&mut self, cx: &mut Context<'_>) -> Poll<Result<Bytes, S::End>> {
        if self.bytes > 0 {
            let piece = self
                .pieces
                .pop_front()
                .unwrap_or_else(|| std::mem::take(&mut self.joined).freeze());
            self.bytes -= piece.len();
            return Poll::Ready(Ok(piece));
        }
        if let Some(end) = self.end.take() {
            return Poll::Ready(Err(*end));
        }
        let polled = self.source.poll_piece(cx);
        if polled.is_pending() {
            self.reader.clone_from(cx.waker());
        }
        polled
    }

    fn has_ended(&self) -> bool {
        let is_drained = self.bytes == 0 && self.end.is_none();
        self.has_ended.update(|had_ended| had_ended || is_drained && self.source.has_ended());
        self.has_ended.get()
    }
}

impl<S: Source> Compact for RefCell<Backlog<S>> {
    fn compact(&self) {
        let backlog = &mut *self.borrow_mut();
        while backlog.end.is_none() && !backlog.source.has_ended() {
            match backlog.source.poll_piece(&mut Context::from_waker(&backlog.reader)) {
                Poll::Ready(Ok(data)) => backlog.push(data),
                Poll::Ready(Err(end)) => backlog.end = Some(Box::new(end)),
                Poll::Pending => return,
            }
        }
    }
}
