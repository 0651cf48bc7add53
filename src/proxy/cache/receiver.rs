//! Receives the body of a response that may be stored, and stores it.
//!
//! While the body fits into an entry, it is received as fast as the target sends it, however slow
//! its readers are. A body that exceeds the size limit or the available memory continues unstored,
//! through a sliding window that advances with the slowest reader. A reader that blocks the window
//! for too long loses its response, because it would otherwise stall the other readers forever.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use http::HeaderMap;
use http_body::Body;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, timeout};
use tradewind_telemetry::clock::Clock;

use super::fetches::{Announcer, SharedHead};
use super::request::{self, KeyedRequest};
use super::shared_body::{Buffer, PART_BYTES, SharedBody, SharedBodyEnd};
use super::store::{CacheEntry, CacheStore, FetchTicket, NewEntry, SourceTarget};
use crate::cache::policy::unstored::Unstored;
use crate::exchange::body::response::ProxyBody;
use crate::routes::active::ActiveRoute;

/// The buffer capacity that an unstored body may use without being charged to the cache's memory.
/// The buffers of connections are not charged either.
const MIN_WINDOW_BYTES: usize = 4 * PART_BYTES;
/// The largest buffer for a body that is not stored, as a multiple of the largest storable body. It
/// limits how far the fastest reader can be ahead of the slowest.
const MAX_WINDOW_FACTOR: usize = 2;
/// How long the slowest reader may keep the buffer full before its unread bytes are dropped.
const MAX_STALL: Duration = Duration::from_secs(5);
/// After this time, a body that no client is reading is abandoned: it may be a stream without an
/// end.
const MAX_TIME_WITHOUT_READERS: Duration = Duration::from_mins(1);

/// Receives the body of a fetch after the head has arrived.
pub(super) struct BodyReceiver {
    pub(super) store: Arc<CacheStore>,
    pub(super) clock: Clock,
    pub(super) route: Option<Arc<ActiveRoute>>,
    pub(super) request: KeyedRequest,
    pub(super) ticket: Arc<FetchTicket>,
    /// Keeps the fetch listed as running, so that other requests can join it. `None` once no
    /// further request may join.
    pub(super) announcer: Option<Announcer>,
    pub(super) head: Arc<SharedHead>,
    pub(super) source: ProxyBody,
    pub(super) body: Arc<SharedBody>,
    /// Why the body is not stored, once that is known.
    pub(super) unstored: Option<Unstored>,
    /// Keeps this thread from exiting while it drains, because clients on other threads may still
    /// read the body.
    pub(super) _permit: Option<OwnedSemaphorePermit>,
}

impl BodyReceiver {
    /// Receives the whole body. Returns `None` if it was stored, and otherwise the reason why not.
    pub(super) async fn run(mut self) -> Option<Unstored> {
        let mut trailers = None;
        let mut last = None;
        let begun = Instant::now();

        while !self.source.is_end_stream() {
            // Read the next data frame. Trailers end the body.
            let frame = match poll_fn(|cx| Pin::new(&mut self.source).poll_frame(cx)).await {
                Some(Ok(frame)) => frame,
                Some(Err(_)) => {
                    self.give_up(Unstored::Incomplete);
                    return self.unstored;
                }
                None => break,
            };

            let data = match frame.into_data() {
                Ok(data) => data,
                Err(frame) => {
                    trailers = frame.into_trailers().ok();
                    break;
                }
            };

            // Hold the last bytes back until the entry is stored, so that the client's next request
            // finds the entry.
            if self.source.is_end_stream() && self.reserve_for_storing(data.len()) {
                last = Some(data);
                break;
            }

            // Abandon a long download that no client is reading.
            if begun.elapsed() > MAX_TIME_WITHOUT_READERS
                && self.body.lock().least_unread().is_none()
            {
                self.give_up(Unstored::Incomplete);
                return self.unstored;
            }

            // Pass the data to the readers. A body that is not stored has to wait for them.
            for part in data.chunks(PART_BYTES) {
                if !self.reserve_for_storing(part.len()) && !self.make_room(part.len()).await {
                    return self.unstored;
                }
                self.body.lock().write(part);
            }
        }

        self.finish(last.as_deref().unwrap_or_default(), trailers);
        self.unstored
    }

    /// Reserves room to store `more` bytes. Returns false if the body will not be stored.
    fn reserve_for_storing(&mut self, more: usize) -> bool {
        if self.unstored.is_some() {
            return false;
        }

        let mut buffer = self.body.lock();
        let needed = buffer.bytes.len() + more;
        let reason = if needed > self.store.max_body() {
            Unstored::TooLarge
        } else if grow(&self.store, &mut buffer, needed, self.store.max_body()) {
            return true;
        } else {
            Unstored::NoMemory
        };

        drop(buffer);
        self.give_up(reason);
        false
    }

    /// Waits until the fastest reader of an unstored body needs data, and until `more` bytes fit
    /// into the window. Returns false if no reader is left.
    async fn make_room(&self, more: usize) -> bool {
        let store = &*self.store;
        let body = &*self.body;

        // Wait until the fastest reader has nearly caught up.
        let demand = poll_fn(|cx| {
            let mut buffer = body.lock();
            match buffer.least_unread() {
                Some(unread) if unread >= PART_BYTES => {
                    buffer.wake_on_read(cx);
                    Poll::Pending
                }
                unread => Poll::Ready(unread.is_some()),
            }
        });
        if !demand.await {
            return false;
        }

        // Wait for the slowest reader to free space. If it takes too long, drop its unread bytes.
        let room = poll_fn(|cx| {
            let mut buffer = body.lock();
            if fit_window(store, &mut buffer, more) {
                return Poll::Ready(());
            }
            buffer.wake_on_read(cx);
            Poll::Pending
        });
        if timeout(MAX_STALL, room).await.is_err() {
            body.lock().drop_oldest(more);
        }

        true
    }

    /// Ends a complete body, and stores it if possible. Readers receive the `last` bytes only now,
    /// so a client that has the whole response finds the entry with its next request.
    fn finish(&mut self, last: &[u8], trailers: Option<HeaderMap>) {
        if trailers.is_some() {
            self.give_up(Unstored::Trailers);
        }

        let body = self.body.clone();
        let mut buffer = body.lock();
        buffer.write(last);
        if self.unstored.is_some() {
            return buffer.finish(SharedBodyEnd::Unstored(trailers));
        }

        let bytes = Vec::from(std::mem::take(&mut buffer.bytes));
        // Move the memory charge to the finished body. If there is no charge, the body is empty.
        let whole = buffer.charge.take().map_or_else(Bytes::new, |charge| charge.into_body(bytes));

        match insert(
            &self.store,
            &self.ticket,
            (&self.request, self.route.as_deref()),
            &self.head,
            whole.clone(),
        ) {
            Ok(entry) => buffer.finish(SharedBodyEnd::Stored(entry)),
            Err(reason) => {
                buffer.finish(SharedBodyEnd::Refused(whole));
                drop(buffer);
                self.give_up(reason);
            }
        }
    }

    /// Records the first reason not to store the body, and lets no further request join.
    fn give_up(&mut self, reason: Unstored) {
        if self.unstored.is_none() {
            let KeyedRequest { key, credentials, .. } = self.request;
            self.store.mark_unstorable(key, credentials, reason, self.clock.now());
            self.unstored = Some(reason);
            self.announcer = None;
        }
    }
}

impl Drop for BodyReceiver {
    fn drop(&mut self) {
        self.body.lock().finish(SharedBodyEnd::Broken);
    }
}

pub(super) fn insert(
    store: &CacheStore,
    ticket: &FetchTicket,
    (request, route): (&KeyedRequest, Option<&ActiveRoute>),
    head: &SharedHead,
    body: Bytes,
) -> Result<Arc<CacheEntry>, Unstored> {
    let entry = NewEntry {
        status: head.status,
        headers: head.headers.clone(),
        terms: head.terms.clone(),
        target: head.target.clone(),
        parent: head.parent.clone(),
        body,
    };

    let is_member = |target: &SourceTarget| {
        route.and_then(|route| request::member(route, request.set, target)).is_some()
    };
    store.insert(ticket, request.key, entry, is_member)
}

/// Grows the buffer's capacity to between `needed` and `limit` bytes, and charges it to the store.
/// Returns false if that is not possible.
pub(super) fn grow(store: &CacheStore, buffer: &mut Buffer, needed: usize, limit: usize) -> bool {
    if needed <= buffer.bytes.capacity() {
        return true;
    }

    let capacity = needed.max(2 * buffer.bytes.capacity()).min(limit);
    if capacity < needed {
        return false;
    }

    let more = capacity - buffer.bytes.capacity();
    let is_charged = match &mut buffer.charge {
        Some(charge) => charge.grow(more),
        None => {
            buffer.charge = store.charge(capacity);
            buffer.charge.is_some()
        }
    };

    if is_charged {
        buffer.bytes.reserve_exact(capacity - buffer.bytes.len());
    }
    is_charged
}

/// Resizes the buffer of a body that is not stored, and returns whether `more` bytes fit. The
/// buffer shrinks when the readers are close together, and grows when they drift apart.
fn fit_window(store: &CacheStore, buffer: &mut Buffer, more: usize) -> bool {
    buffer.drop_read();
    let needed = buffer.bytes.len() + more;

    if needed <= MIN_WINDOW_BYTES / 2 {
        buffer.bytes.shrink_to(MIN_WINDOW_BYTES);
        buffer.charge = None;
    }
    if needed <= MIN_WINDOW_BYTES {
        buffer.bytes.reserve_exact(MIN_WINDOW_BYTES - buffer.bytes.len());
        return true;
    }

    grow(store, buffer, needed, MAX_WINDOW_FACTOR * store.max_body())
}
