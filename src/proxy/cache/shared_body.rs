//! The body of a fetch while it arrives: one task writes it, and clients on any thread read it.
//!
//! Readers get copies of the bytes, so they cannot keep the buffer alive after its memory has been
//! returned to the cache's budget. Once the body is stored, they read from the entry. The module
//! `receiver` decides which bytes stay in the buffer.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use http::HeaderMap;
use http_body::{Body, Frame, SizeHint};
use tokio::time::Instant;
use tradewind_model::lock::Locked;

use super::store::{CacheEntry, MemoryCharge};
use crate::transport::exchange_error::ExchangeError;

/// The most bytes that are written or read while the lock is held.
pub(super) const PART_BYTES: usize = 64 << 10;

/// A response body that several clients read while it arrives.
pub(super) struct SharedBody {
    /// The length that the response has announced.
    length: Option<u64>,
    buffer: Mutex<Buffer>,
}

/// The bytes that some reader may still need.
#[derive(Default)]
pub(super) struct Buffer {
    pub(super) bytes: VecDeque<u8>,
    /// The cache memory that is reserved for the capacity of `bytes`. `None` while the buffer is
    /// small and the body is not being stored.
    pub(super) charge: Option<MemoryCharge>,
    /// The offset of `bytes[0]` in the body.
    start: u64,
    end: Option<SharedBodyEnd>,
    /// The position of each reader, indexed by `SharedBodyReader::number`. `None` for a reader that
    /// has left.
    readers: Vec<Option<ReaderPosition>>,
    /// The writer, while it waits for readers.
    writer: Option<Waker>,
    /// When the head or the last bytes arrived.
    written: Option<Instant>,
}

/// How a body has ended.
pub(super) enum SharedBodyEnd {
    Stored(Arc<CacheEntry>),
    /// The store has refused this complete body.
    Refused(Bytes),
    /// The body is complete, but storing it was given up earlier. Holds the trailers, if any.
    Unstored(Option<HeaderMap>),
    Broken,
}

struct ReaderPosition {
    offset: u64,
    waker: Option<Waker>,
}

/// Reads a `SharedBody` for one client.
pub(super) struct SharedBodyReader {
    body: Arc<SharedBody>,
    number: usize,
    offset: u64,
    has_ended: bool,
}

impl SharedBody {
    pub(super) fn new(length: Option<u64>) -> Arc<SharedBody> {
        let buffer = Buffer { written: Some(Instant::now()), ..Buffer::default() };
        Arc::new(SharedBody { length, buffer: Mutex::new(buffer) })
    }

    pub(super) fn of_entry(entry: Arc<CacheEntry>) -> Arc<SharedBody> {
        let body = SharedBody::new(Some(entry.body().len() as u64));
        body.lock().finish(SharedBodyEnd::Stored(entry));
        body
    }

    /// Creates a reader at the first byte. Returns `None` if that byte has been dropped, or if the
    /// body has broken off.
    pub(super) fn reader(self: &Arc<Self>) -> Option<SharedBodyReader> {
        let mut buffer = self.lock();
        if buffer.start > 0 || matches!(buffer.end, Some(SharedBodyEnd::Broken)) {
            return None;
        }

        let number = buffer.readers.iter().position(Option::is_none).unwrap_or_else(|| {
            buffer.readers.push(None);
            buffer.readers.len() - 1
        });
        buffer.readers[number] = Some(ReaderPosition { offset: 0, waker: None });

        Some(SharedBodyReader { body: self.clone(), number, offset: 0, has_ended: false })
    }

    /// Whether the body is unfinished, and no bytes have arrived for `time`.
    pub(super) fn is_stalled(&self, time: Duration) -> bool {
        let buffer = self.lock();
        buffer.end.is_none() && buffer.written.is_some_and(|at| at.elapsed() >= time)
    }

    /// Waits for the end of the body, and returns whether the body is complete.
    pub(super) async fn completion(self: &Arc<Self>) -> bool {
        let Some(mut reader) = self.reader() else { return false };
        while let Some(frame) = poll_fn(|cx| Pin::new(&mut reader).poll_frame(cx)).await {
            if frame.is_err() {
                return false;
            }
        }
        true
    }

    /// The entry, once the body is stored.
    pub(super) fn entry(&self) -> Option<Arc<CacheEntry>> {
        match &self.lock().end {
            Some(SharedBodyEnd::Stored(entry)) => Some(entry.clone()),
            _ => None,
        }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Buffer> {
        self.buffer.locked()
    }
}

impl Buffer {
    /// Appends bytes, for which the writer has made room.
    pub(super) fn write(&mut self, part: &[u8]) {
        self.bytes.extend(part);
        self.written = Some(Instant::now());
        self.wake_readers();
    }

    /// Ends the body, unless it has ended already.
    pub(super) fn finish(&mut self, end: SharedBodyEnd) {
        if self.end.is_some() {
            return;
        }
        self.end = Some(end);
        self.wake_readers();
    }

    /// How many bytes the fastest reader has not read yet; `None` if no reader is left.
    pub(super) fn least_unread(&self) -> Option<usize> {
        let fastest = self.offsets().max()?;
        Some(self.bytes.len() - (fastest - self.start) as usize)
    }

    /// Drops the bytes that all readers have read.
    pub(super) fn drop_read(&mut self) {
        if let Some(slowest) = self.offsets().min() {
            self.drop_oldest((slowest - self.start) as usize);
        }
    }

    /// Drops bytes from the front. A reader that still needs them gets an error.
    pub(super) fn drop_oldest(&mut self, count: usize) {
        let count = count.min(self.bytes.len());
        self.bytes.drain(..count);
        self.start += count as u64;
    }

    /// Wakes this task when a reader moves on or leaves.
    pub(super) fn wake_on_read(&mut self, cx: &Context<'_>) {
        self.writer = Some(cx.waker().clone());
    }

    /// The offsets of the readers whose next byte has not been dropped.
    fn offsets(&self) -> impl Iterator<Item = u64> {
        let all = self.readers.iter().flatten().map(|position| position.offset);
        all.filter(|offset| *offset >= self.start)
    }

    fn wake_readers(&mut self) {
        for position in self.readers.iter_mut().flatten() {
            if let Some(waker) = position.waker.take() {
                waker.wake();
            }
        }
    }

    fn set_position(&mut self, number: usize, position: Option<ReaderPosition>) {
        self.readers[number] = position;
        if let Some(writer) = self.writer.take() {
            writer.wake();
        }
    }

    /// Returns up to `PART_BYTES` from `offset` on. The result is empty if no bytes are available,
    /// and `None` if they have been dropped.
    fn part_at(&self, offset: u64) -> Option<Bytes> {
        let whole = match &self.end {
            Some(SharedBodyEnd::Stored(entry)) => Some(entry.body()),
            Some(SharedBodyEnd::Refused(body)) => Some(body),
            _ => None,
        };
        if let Some(body) = whole {
            let offset = offset as usize;
            return Some(body.slice(offset..body.len().min(offset + PART_BYTES)));
        }

        let skipped = offset.checked_sub(self.start)? as usize;
        let (front, back) = self.bytes.as_slices();
        let rest =
            if skipped < front.len() { &front[skipped..] } else { &back[skipped - front.len()..] };
        Some(Bytes::copy_from_slice(&rest[..rest.len().min(PART_BYTES)]))
    }
}

impl Body for SharedBodyReader {
    type Data = Bytes;
    type Error = ExchangeError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, ExchangeError>>> {
        let reader = self.get_mut();
        if reader.has_ended {
            return Poll::Ready(None);
        }

        // Return the next bytes. Fail if the buffer has already dropped them.
        let mut buffer = reader.body.lock();
        let Some(part) = buffer.part_at(reader.offset) else {
            return Poll::Ready(Some(Err(ExchangeError::Ended)));
        };

        if !part.is_empty() {
            reader.offset += part.len() as u64;
            buffer.set_position(
                reader.number,
                Some(ReaderPosition { offset: reader.offset, waker: None }),
            );
            return Poll::Ready(Some(Ok(Frame::data(part))));
        }

        // The reader has read all bytes so far, so it waits for more or reports the end.
        let trailers = match &buffer.end {
            None => {
                let waker = Some(cx.waker().clone());
                buffer.readers[reader.number] =
                    Some(ReaderPosition { offset: reader.offset, waker });
                return Poll::Pending;
            }
            Some(SharedBodyEnd::Broken) => return Poll::Ready(Some(Err(ExchangeError::Ended))),
            Some(SharedBodyEnd::Stored(_) | SharedBodyEnd::Refused(_)) => None,
            Some(SharedBodyEnd::Unstored(trailers)) => trailers.clone(),
        };

        reader.has_ended = true;
        Poll::Ready(trailers.map(|trailers| Ok(Frame::trailers(trailers))))
    }

    fn is_end_stream(&self) -> bool {
        // Reaching the announced length is not enough, because trailers may follow over HTTP/2.
        let has_no_trailers = || {
            matches!(
                self.body.lock().end,
                Some(
                    SharedBodyEnd::Stored(_)
                        | SharedBodyEnd::Refused(_)
                        | SharedBodyEnd::Unstored(None)
                )
            )
        };
        self.has_ended || self.body.length == Some(self.offset) && has_no_trailers()
    }

    fn size_hint(&self) -> SizeHint {
        let left = self.body.length.map(|length| length.saturating_sub(self.offset));
        left.map_or_else(SizeHint::default, SizeHint::with_exact)
    }
}

impl Drop for SharedBodyReader {
    fn drop(&mut self) {
        self.body.lock().set_position(self.number, None);
    }
}
