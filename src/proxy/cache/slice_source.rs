//! Loads the slices of a large response for one client. A missing slice is served like a separate
//! request, so simultaneous misses share a fetch and use the parent.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::RANGE;
use http_body::Body;

use super::request::{self, KeyedRequest};
use super::served::CacheResponse;
use super::slice::{SLICE_BYTES, Slice};
use super::state::Cache;
use super::store::{CacheEntry, CacheLookup};
use super::{bodies, range, serve};
use crate::cache::policy::conditions;
use crate::cache::policy::unstored::Unstored;
use crate::exchange::Exchange;
use crate::exchange::body::response::CacheSource;

/// How many slices are fetched ahead of the client, to hide the round trip.
const PREFETCH_SLICES: usize = 4;
/// The pause before each attempt to fetch the rest of the body in one request, in milliseconds.
const RETRY_PAUSES_MS: [u64; 5] = [0, 200, 500, 1_000, 2_000];
/// How many extra attempts, without pauses, a download makes to find the version of the file that
/// it began with. Servers behind one address may have different versions. With three such servers,
/// one download in 3,000 still fails.
const TRIES_FOR_VERSION: usize = 15;

pub(super) struct SliceSource {
    cache: Arc<Cache>,
    /// The client's request without its conditional headers.
    exchange: Exchange,
    request: KeyedRequest,
    head: Arc<CacheEntry>,
    /// The unsent slices that were in the store when the response began, by offset. Holding them
    /// protects the download from purges.
    held: RefCell<BTreeMap<usize, Bytes>>,
    /// Whether the rest of the body is fetched in one request, because slices fail or cannot be
    /// stored.
    pub(super) passes_through: Cell<bool>,
}

/// Why the requested bytes could not be fetched.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Missed {
    Failed,
    /// The response is not the expected part of this version of the file. The file has changed, its
    /// servers have different versions, or they cannot send ranges.
    Different,
}

impl SliceSource {
    /// Creates a source for the slices of the entry `head`. Fetches prefer `target`, which sent the
    /// head, because another target may have a different validator for the same file.
    pub(super) fn new(
        cache: &Arc<Cache>,
        client: &Exchange,
        request: &KeyedRequest,
        head: Arc<CacheEntry>,
        target: Option<usize>,
    ) -> Rc<SliceSource> {
        let mut exchange = unrecorded_copy(client);
        conditions::remove(&mut exchange.parts.headers);
        exchange.preferred_target.set(target);

        Rc::new(SliceSource {
            cache: cache.clone(),
            exchange,
            request: request.clone(),
            head,
            held: RefCell::default(),
            passes_through: Cell::new(false),
        })
    }

    /// Holds the stored slices of `wanted`, and fetches the first missing slice. This runs before
    /// the response head is sent, so the client can still receive another response if it fails.
    pub(super) async fn prepare(&self, wanted: &Range<usize>) -> Result<(), Missed> {
        let Some(missing) = self.hold(wanted) else { return Ok(()) };
        match self.slice(missing..wanted.end).await {
            // Ignore the failure of a later slice, because a media player may never read that far.
            Err(Missed::Failed) if missing > wanted.start => Ok(()),
            result => result.map(drop),
        }
    }

    /// Adds the stored slices of `wanted` to `held`, up to the first missing slice. Returns the
    /// offset of that slice.
    fn hold(&self, wanted: &Range<usize>) -> Option<usize> {
        let route = self.exchange.route.as_deref()?;
        let now = self.exchange.worker.clock.now();
        let fields = request::compared_fields(&self.exchange);

        for offset in (wanted.start - wanted.start % SLICE_BYTES..wanted.end).step_by(SLICE_BYTES) {
            let key = Slice::at(offset, self.request.key, &self.head)?.key();
            let found = self.cache.store.lookup(&key, &self.request.terms(&fields), now, |it| {
                self.request.uses(route, it, now)
            });
            let CacheLookup::Found(found) = found else { return Some(offset) };
            self.held.borrow_mut().insert(offset, found.entry.body().clone());
        }

        None
    }

    /// Opens a source for the start of `wanted`. The source ends with the current slice, or covers
    /// all of `wanted` if slices cannot be used.
    pub(super) async fn open(self: Rc<Self>, wanted: Range<usize>) -> Option<CacheSource> {
        // Use a slice that is already held, or else get it through the cache.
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

        // Slices cannot be used, so the rest of the body is fetched in one request.
        self.passes_through.set(true);
        let mut rest = Slice::at(wanted.start, self.request.key, &self.head)?;
        rest.bytes = wanted;

        // Retry after a failure, or after receiving another version of the file.
        let mut is_different = false;
        for attempt in 0..RETRY_PAUSES_MS.len() + TRIES_FOR_VERSION {
            if !is_different && let Some(pause) = RETRY_PAUSES_MS.get(attempt) {
                tokio::time::sleep(Duration::from_millis(*pause)).await;
            }

            let served =
                serve::unshared(&self.cache, &self.exchange_for(&rest), &self.request).await;
            if is_whole_file(&served, &rest) {
                // The target ignores ranges, so stop slicing and cut the range out of the whole
                // file. Earlier slices may have worked only because a parent cache served them.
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
                Err(Missed::Failed) if attempt + 1 >= RETRY_PAUSES_MS.len() => break,
                Err(Missed::Failed) => {}
            }
        }

        None
    }

    async fn slice(&self, wanted: Range<usize>) -> Result<CacheSource, Missed> {
        let slice = Slice::at(wanted.start, self.request.key, &self.head).ok_or(Missed::Failed)?;
        let served =
            serve::by_key(&self.cache, &self.exchange_for(&slice), &self.request_for(&slice)).await;
        self.passes_through.set(served.status.unstored.is_some());
        let body = body_of(served, &slice)?;

        let Range { start, end } = slice.bytes;
        let prefetch_count = if self.passes_through.get() { 0 } else { PREFETCH_SLICES };
        let ahead = (end..wanted.end).step_by(SLICE_BYTES).take(prefetch_count);
        for slice in ahead.filter_map(|offset| Slice::at(offset, self.request.key, &self.head)) {
            serve::prefetch(&self.cache, &self.exchange_for(&slice), &self.request_for(&slice));
        }

        Ok(bodies::part(body, wanted.start - start..wanted.end.min(end) - start))
    }

    fn exchange_for(&self, slice: &Slice) -> Exchange {
        let mut exchange = unrecorded_copy(&self.exchange);
        exchange.parts.headers.insert(RANGE, range::request_for(&slice.bytes));
        exchange
    }

    fn request_for(&self, slice: &Slice) -> KeyedRequest {
        let key = slice.key();
        let slice = Some(Box::new(slice.clone()));
        KeyedRequest { key, slice, revalidates: false, ..self.request.clone() }
    }

    /// Removes the entry with the response head from the store.
    ///
    /// `was_new` means that slicing has failed even with an up-to-date head. It then cannot work
    /// for this file, so the key is marked as unstorable for a while.
    pub(super) fn give_up(&self, was_new: bool) {
        let store = &self.cache.store;
        let now = self.exchange.worker.clock.now();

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

fn is_whole_file(served: &CacheResponse, slice: &Slice) -> bool {
    let response = served.result.as_ref();
    response.is_ok_and(|it| slice.is_in(it.status(), it.headers(), it.body().size_hint().exact()))
}

fn body_of(served: CacheResponse, slice: &Slice) -> Result<CacheSource, Missed> {
    let (head, body) = served.result.map_err(|_| Missed::Failed)?.into_parts();
    if slice.matches_response(head.status, &head.headers, body.size_hint().exact()) {
        return Ok(bodies::source(body));
    }

    match head.status.as_u16() {
        200..=399 | 404 | 410 | 416 => Err(Missed::Different),
        _ => Err(Missed::Failed),
    }
}

/// Copies a request. The copy appears in no log and no metric.
fn unrecorded_copy(exchange: &Exchange) -> Exchange {
    let inner = exchange.for_fetch();
    inner.recorder.omit();
    inner
}
