//! Gets the bytes of a large response for one client. A missing slice is served like a request of its
//! own, so misses share their fetches and use the parent.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::RANGE;
use http_body::Body;
use tradewind_routing::cache::conditions;
use tradewind_routing::cache::unstored::Unstored;

use super::request::{self, CacheRequest};
use super::served::Served;
use super::slice::{SLICE_BYTES, Slice};
use super::state::Cache;
use super::store::{Entry, Lookup};
use super::{bodies, range, serve};
use crate::exchange::Exchange;
use crate::exchange::body::response::CacheSource;

/// The slices that are fetched ahead of the client, to hide the round trip.
const AHEAD: usize = 4;
/// The pauses before the requests for the whole rest, in milliseconds.
const PAUSES: [u64; 5] = [0, 200, 500, 1_000, 2_000];
/// Further requests without a pause, if other servers behind the same address have other versions. With
/// three servers, one download in 3,000 then misses its own.
const TRIES_FOR_VERSION: usize = 15;

pub(super) struct SliceSource {
    cache: Arc<Cache>,
    /// The client's request without its conditions.
    exchange: Exchange,
    request: CacheRequest,
    head: Arc<Entry>,
    /// The unsent slices that were stored at the beginning, by their offsets. No purge takes them away.
    held: RefCell<BTreeMap<usize, Bytes>>,
    /// Whether the rest comes in one request, because slices fail or cannot be stored.
    pub(super) passes_through: Cell<bool>,
}

/// Why a response does not have the bytes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Missed {
    Failed,
    /// The file has changed, or its servers differ or cannot send ranges.
    Different,
}

impl SliceSource {
    /// For the entry `head` of this target. Another one may have the same file with another validator.
    pub(super) fn new(
        cache: &Arc<Cache>,
        client: &Exchange,
        request: &CacheRequest,
        head: Arc<Entry>,
        target: Option<usize>,
    ) -> Rc<SliceSource> {
        let (mut exchange, (held, passes_through)) = (inner(client), Default::default());
        conditions::remove(&mut exchange.parts.headers);
        exchange.preferred_target = target;
        Rc::new(SliceSource {
            cache: cache.clone(),
            exchange,
            request: request.clone(),
            head,
            held,
            passes_through,
        })
    }

    /// Holds the stored slices of these bytes, and asks for the first missing one. Until then, the client
    /// can still get another response.
    pub(super) async fn prepare(&self, wanted: &Range<usize>) -> Result<(), Missed> {
        let Some(missing) = self.hold(wanted) else { return Ok(()) };
        match self.slice(missing..wanted.end).await {
            // A player may never get that far.
            Err(Missed::Failed) if missing > wanted.start => Ok(()),
            result => result.map(drop),
        }
    }

    /// Returns the offset of the first slice that is missing.
    fn hold(&self, wanted: &Range<usize>) -> Option<usize> {
        let (route, now) = (self.exchange.route.as_deref()?, self.exchange.worker.clock.now());
        let fields = request::compared_fields(&self.exchange);
        for offset in (wanted.start - wanted.start % SLICE_BYTES..wanted.end).step_by(SLICE_BYTES) {
            let key = Slice::at(offset, self.request.key, &self.head)?.key();
            let found = self.cache.store.lookup(&key, &self.request.terms(&fields), now, |it| {
                self.request.uses(route, it, now)
            });
            let Lookup::Found(found) = found else { return Some(offset) };
            self.held.borrow_mut().insert(offset, found.entry.body().clone());
        }
        None
    }

    /// The next of these bytes: up to the end of a slice, or all.
    pub(super) async fn open(self: Rc<Self>, wanted: Range<usize>) -> Option<CacheSource> {
        let start = wanted.start - wanted.start % SLICE_BYTES;
        if let Some(held) = self.held.borrow_mut().remove(&start) {
            return Some(bodies::pieces(
                held.slice(wanted.start - start..held.len().min(wanted.end - start)),
            ));
        }
        if !self.passes_through.get()
            && let Ok(slice) = self.slice(wanted.clone()).await
        {
            return Some(slice);
        }
        self.passes_through.set(true);
        let mut rest = Slice::at(wanted.start, self.request.key, &self.head)?;
        rest.bytes = wanted;
        let mut is_different = false;
        for attempt in 0..PAUSES.len() + TRIES_FOR_VERSION {
            if let Some(pause) = PAUSES.get(attempt).filter(|_| !is_different) {
                tokio::time::sleep(Duration::from_millis(*pause)).await;
            }
            let served = serve::unshared(&self.cache, &self.asking_for(&rest), &self.request).await;
            if is_whole_file(&served, &rest) {
                // The server ignores ranges, which the slices of a parent may have hidden so far.
                self.give_up(true);
                return Some(bodies::part(
                    bodies::source(served.result.ok()?.into_body()),
                    rest.bytes,
                ));
            }
            match body_of(served, &rest) {
                Ok(body) => return Some(body),
                Err(Missed::Different) => {
                    self.give_up(false);
                    is_different = true;
                }
                Err(Missed::Failed) if attempt + 1 >= PAUSES.len() => break,
                Err(Missed::Failed) => {}
            }
        }
        None
    }

    async fn slice(&self, wanted: Range<usize>) -> Result<CacheSource, Missed> {
        let slice = Slice::at(wanted.start, self.request.key, &self.head).ok_or(Missed::Failed)?;
        let served =
            serve::by_key(&self.cache, &self.asking_for(&slice), &self.request_for(&slice)).await;
        self.passes_through.set(served.status.unstored.is_some());
        let (body, Range { start, end }) = (body_of(served, &slice)?, slice.bytes);
        let ahead = (end..wanted.end).step_by(SLICE_BYTES).take(if self.passes_through.get() {
            0
        } else {
            AHEAD
        });
        for slice in ahead.filter_map(|offset| Slice::at(offset, self.request.key, &self.head)) {
            serve::prefetch(&self.cache, &self.asking_for(&slice), &self.request_for(&slice));
        }
        Ok(bodies::part(body, wanted.start - start..wanted.end.min(end) - start))
    }

    fn asking_for(&self, slice: &Slice) -> Exchange {
        let mut exchange = inner(&self.exchange);
        exchange.parts.headers.insert(RANGE, range::request_for(&slice.bytes));
        exchange
    }

    fn request_for(&self, slice: &Slice) -> CacheRequest {
        let (key, slice) = (slice.key(), Some(Box::new(slice.clone())));
        CacheRequest { key, slice, revalidates: false, ..self.request.clone() }
    }

    /// Removes the head. If it was new, slices do not work, and the file passes through for a while.
    pub(super) fn give_up(&self, was_new: bool) {
        let (store, now) = (&self.cache.store, self.exchange.worker.clock.now());
        store.remove(&self.head);
        if was_new {
            store.mark_unstorable(
                self.request.key,
                self.request.credentials,
                Unstored::TooLarge,
                now,
            );
        }
    }
}

fn is_whole_file(served: &Served, slice: &Slice) -> bool {
    let response = served.result.as_ref();
    response.is_ok_and(|it| slice.is_in(it.status(), it.headers(), it.body().size_hint().exact()))
}

fn body_of(served: Served, slice: &Slice) -> Result<CacheSource, Missed> {
    let (head, body) = served.result.map_err(|_| Missed::Failed)?.into_parts();
    match head.status.as_u16() {
        _ if slice.is(head.status, &head.headers, body.size_hint().exact()) => {
            Ok(bodies::source(body))
        }
        200..=399 | 404 | 410 | 416 => Err(Missed::Different),
        _ => Err(Missed::Failed),
    }
}

/// A copy of a request that appears in no log and no metric.
fn inner(exchange: &Exchange) -> Exchange {
    let inner = exchange.for_fetch();
    inner.recorder.omit();
    inner
}
