//! Sends one request from the cache to a target, for a miss or a revalidation, and handles the
//! response head.
//!
//! A fetch has its own `Exchange`, so it can outlive the client that began it while other requests
//! wait. It announces the response head to these waiters, and hands a storable body to a
//! `BodyReceiver`.

use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;

use bytes::Bytes;
use http::header::{HeaderMap, IF_RANGE, RANGE};
use http::{Method, StatusCode};
use http_body::Body;
use tokio::sync::OwnedSemaphorePermit;
use tradewind_model::moment::Moment;
use tradewind_routing::cache::freshness::Timing;
use tradewind_routing::cache::terms::Terms;
use tradewind_routing::cache::unstored::Unstored;
use tradewind_routing::cache::{conditions, freshness, stored_head, vary};

use super::deliver::ResponseContent;
use super::fetches::{Announcement, Announcer, SharedHead};
use super::receiver::{self, BodyReceiver};
use super::request::{self, KeyedRequest};
use super::shared_body::SharedBody;
use super::slicing::Slicing;
use super::state::Cache;
use super::status::CACHE_STATUS;
use super::store::{CacheEntry, FetchTicket, FoundEntry, SourceTarget};
use super::upstream::{self, FromParent, UpstreamResponse};
use super::{bodies, slice};
use crate::exchange::Exchange;
use crate::exchange::body::response::ProxyBody;
use crate::exchange::recorder::RequestRecorder;
use crate::transport::failure::RequestFailure;

/// A request from the cache to a target.
pub(super) struct Fetch {
    cache: Arc<Cache>,
    exchange: Exchange,
    request: KeyedRequest,
    /// The request headers that the target receives. `Vary` is evaluated against them.
    fields: HeaderMap,
    ticket: Arc<FetchTicket>,
    /// Notifies the requests that wait for this fetch. `None` if no request may join it.
    announcer: Option<Announcer>,
    /// The entry that this fetch revalidates or replaces.
    stale: Option<FoundEntry>,
    /// Whether the request carries the validators of `stale`.
    is_conditional: bool,
    /// Whether the fetch asks for a whole response whose key is not marked as unstorable.
    is_shared: bool,
    permit: Option<OwnedSemaphorePermit>,
}

/// The result of a fetch, for the client that began it.
pub(super) struct FetchResult {
    pub(super) recorder: Rc<RequestRecorder>,
    pub(super) response: Result<FetchResponse, RequestFailure>,
}

/// The response to a fetch. After a 304 it holds the revalidated entry.
pub(super) struct FetchResponse {
    pub(super) status: StatusCode,
    pub(super) headers: HeaderMap,
    pub(super) content: ResponseContent,
    pub(super) origin: ResponseOrigin,
    /// Whether the response is stored, or why not. `None` if storing was not attempted, as for a
    /// response to HEAD or to the client's own conditional or range request.
    pub(super) stored: Option<Result<(), Unstored>>,
    /// The entry that holds the response head, if the body is stored in slices.
    pub(super) head_entry: Option<Arc<CacheEntry>>,
    /// The body of a response that is being stored in one piece.
    pub(super) arriving: Option<Arc<SharedBody>>,
}

/// Where a response came from, and when.
pub(super) struct ResponseOrigin {
    /// The status that was received.
    pub(super) status: StatusCode,
    pub(super) target: usize,
    pub(super) parent: Option<FromParent>,
    source: SourceTarget,
    timing: Timing,
}

impl Fetch {
    /// Creates a fetch that other requests may wait for: a GET without the client's conditional
    /// headers and range.
    pub(super) fn for_all(
        cache: &Arc<Cache>,
        client: &Exchange,
        request: &KeyedRequest,
        fields: &HeaderMap,
        announcer: Announcer,
    ) -> Fetch {
        let mut fetch = Fetch::new(cache, client, request, fields, announcer.ticket.clone());
        fetch.announcer = Some(announcer);
        fetch.is_shared = true;

        let parts = &mut fetch.exchange.parts;
        parts.method = Method::GET;
        if request.slice.is_none() {
            parts.headers.remove(RANGE);
        }
        conditions::remove(&mut parts.headers);

        fetch
    }

    /// Creates a fetch that no other request waits for. A storable response is still stored.
    pub(super) fn for_one(
        cache: &Arc<Cache>,
        client: &Exchange,
        request: &KeyedRequest,
        fields: &HeaderMap,
        is_shared: bool,
    ) -> Fetch {
        let ticket = Arc::new(cache.store.begin_fetch(request.resource.clone()));
        let mut fetch = Fetch::new(cache, client, request, fields, ticket);
        fetch.is_shared = is_shared;
        fetch.exchange.interim.clone_from(&client.interim);
        fetch
    }

    fn new(
        cache: &Arc<Cache>,
        client: &Exchange,
        request: &KeyedRequest,
        fields: &HeaderMap,
        ticket: Arc<FetchTicket>,
    ) -> Fetch {
        let mut exchange = client.for_fetch();
        vary::reduce_accept_encoding(&mut exchange.parts.headers);

        Fetch {
            cache: cache.clone(),
            permit: None,
            exchange,
            request: request.clone(),
            fields: fields.clone(),
            ticket,
            announcer: None,
            stale: None,
            is_conditional: false,
            is_shared: false,
        }
    }

    /// Replaces the client's validators with those of the stale entry, if there is one.
    pub(super) fn revalidating(mut self, stale: Option<FoundEntry>) -> Fetch {
        if let Some(stale) = &stale {
            self.remove_validators();
            let headers = &mut self.exchange.parts.headers;
            self.is_conditional = conditions::add_validators(&stale.entry.headers, headers);
        }
        self.stale = stale;
        self
    }

    /// Spawns the fetch for the client that began it.
    ///
    /// If all waiting clients leave before the response head arrives, the fetch is cancelled,
    /// because it may be a long poll. A revalidation is never cancelled in this way.
    pub(super) fn spawn_for_client(self) -> impl Future<Output = Option<FetchResult>> + use<> {
        let announcer = if self.stale.is_none() { self.announcer.as_ref() } else { None };
        let waiter = announcer.map(Announcer::add_waiter);
        let abandoned = announcer.map(Announcer::abandoned);

        let fetch = self.holding_thread();
        let task = tokio::task::spawn_local(async move {
            let Some(abandoned) = abandoned else { return Some(Box::pin(fetch.run()).await) };
            tokio::select! {
                biased;
                result = Box::pin(fetch.run()) => Some(result),
                () = abandoned => None,
            }
        });

        async move {
            let result = task.await;
            drop(waiter);
            result.ok().flatten()
        }
    }

    /// Keeps a draining thread running until the fetch ends, which may be after its client has left.
    fn holding_thread(mut self) -> Fetch {
        self.permit = self.exchange.worker.connections.clone().try_acquire_owned().ok();
        self
    }

    /// Spawns a fetch that no client waits for. Rollouts count its response status as they count
    /// that of a client's request.
    pub(super) fn spawn_in_background(self) {
        let is_from_child = self.exchange.client.node().is_some();
        let route = if is_from_child { None } else { self.exchange.route.clone() };

        let fetch = tokio::task::spawn_local(self.holding_thread().run());
        tokio::task::spawn_local(async move {
            let Ok(result) = fetch.await else { return };
            let status = match &result.response {
                Ok(response) => match &response.origin.parent {
                    Some(parent) if parent.hides_failure => StatusCode::BAD_GATEWAY,
                    Some(parent) if parent.is_hit => return,
                    _ => response.origin.status,
                },
                Err(failure) => failure.status(),
            };

            if let Some(route) = route {
                route.payload.stats.counters.cache().count_background(status.as_u16());
            }
        });
    }

    /// Sends the request, and returns once the response head has arrived.
    pub(super) async fn run(mut self) -> FetchResult {
        let recorder = self.exchange.recorder.clone();
        let response = match self.send().await {
            Ok((headers, body, origin)) => Ok(self.receive(headers, body, origin).await),
            Err(failure) => {
                self.note_failure();
                self.announce(Announcement::Failed(failure));
                Err(failure)
            }
        };

        FetchResult { recorder, response }
    }

    /// Sends the request. Repeats it without validators if a 304 does not match the stale entry.
    async fn send(&mut self) -> Result<(HeaderMap, ProxyBody, ResponseOrigin), RequestFailure> {
        loop {
            let clock = self.exchange.worker.clock;
            let requested = clock.now();
            let has_stale = self.has_stale_for_stall(requested);
            let Fetch { exchange, request, ticket, is_shared, .. } = self;
            let UpstreamResponse { response, target, parent } =
                upstream::send(exchange, request, ticket, *is_shared, has_stale).await?;
            let (head, body) = response.into_parts();

            if let Some(entry) = self.confirmed_by(head.status)
                && !conditions::confirms(&entry.headers, &head.headers)
            {
                self.remove_validators();
                self.exchange.recorder.leave_limit();
                continue;
            }

            self.exchange.recorder.respond(head.status);
            let route = self.exchange.route.as_ref().ok_or(RequestFailure::Internal)?;
            let source =
                request::source(route, target, &head.headers).ok_or(RequestFailure::Internal)?;
            let timing = Timing { requested, received: clock.now(), wall: clock.wall() };
            let origin = ResponseOrigin { status: head.status, target, parent, source, timing };
            return Ok((head.headers, body, origin));
        }
    }

    async fn receive(
        self,
        headers: HeaderMap,
        body: ProxyBody,
        origin: ResponseOrigin,
    ) -> FetchResponse {
        let status = origin.status;
        if freshness::is_error(status) || origin.parent.as_ref().is_some_and(|it| it.hides_failure)
        {
            self.note_failure();
        }

        // After a 304, renew the stale entry.
        if let Some(entry) = self.confirmed_by(status) {
            return self.refresh(entry, &headers, origin);
        }

        // Pass the response on without storing it if it fits only this request, or if it is an
        // error that the stale entry may replace.
        let length = body.size_hint().exact();
        let is_about_request = match &self.request.slice {
            Some(slice) => !slice.matches_response(status, &headers, length),
            None => matches!(
                status,
                StatusCode::NOT_MODIFIED
                    | StatusCode::PARTIAL_CONTENT
                    | StatusCode::RANGE_NOT_SATISFIABLE
            ),
        };
        let is_hidden = freshness::is_error(status)
            && self.stale.as_ref().is_some_and(|stale| {
                let allowed = self.request.settings.stale_if_error;
                stale.freshness.may_serve_on_error(origin.timing.received, allowed)
            });

        if is_about_request || is_hidden || self.exchange.parts.method == Method::HEAD {
            self.announce(Announcement::Unstorable(status));
            let content = ResponseContent::Unshared(body);
            return FetchResponse {
                status,
                headers,
                content,
                origin,
                stored: None,
                head_entry: None,
                arriving: None,
            };
        }

        self.receive_whole(headers, body, origin).await
    }

    /// Handles a whole response, which is stored in one piece, in slices, or not at all.
    async fn receive_whole(
        self,
        headers: HeaderMap,
        body: ProxyBody,
        origin: ResponseOrigin,
    ) -> FetchResponse {
        let status = origin.status;
        let length = body.size_hint().exact();
        let shared = SharedBody::new(length);
        let is_sliceable =
            length.is_some_and(|it| slice::is_sliceable(&self.cache.store, status, &headers, it));

        // Store the response in one piece if it fits. If it is too large, store only its head now.
        let head_entry = match self
            .shared_head(status, &headers, &origin)
            .map(|head| (self.reserve(&shared, &body), head))
        {
            Ok((Ok(()), head)) => {
                return self.store(Arc::new(head), headers, (body, shared), origin).await;
            }
            Ok((Err(Unstored::TooLarge), head)) if is_sliceable && self.is_shared => {
                self.store_head(head)
            }
            // Slicing has failed recently, so the key is marked as unstorable. Return without
            // renewing the mark, so that it can expire.
            Ok((Err(reason @ Unstored::TooLarge), _)) if is_sliceable => {
                return FetchResponse::whole(headers, self.unstored(body), origin, Err(reason));
            }
            Ok((Err(reason), _)) | Err(reason) => Err(reason),
        };

        let stored = head_entry.clone().map(drop);
        if let Err(reason) = stored {
            self.refuse(reason, &origin);
        }

        // Stream the body to the client. If the head was stored, store the slices on the way.
        let content = match &head_entry {
            Ok(head) => {
                let source = bodies::source(body);
                let store = self.cache.store.clone();
                ResponseContent::Arriving(Box::pin(Slicing::new(
                    source,
                    store,
                    self.ticket,
                    self.request.key,
                    head.clone(),
                )))
            }
            Err(_) => self.unstored(body),
        };

        FetchResponse {
            head_entry: head_entry.ok(),
            ..FetchResponse::whole(headers, content, origin, stored)
        }
    }

    /// Receives a storable body: at once if it has arrived with the head, and otherwise in a task.
    async fn store(
        self,
        head: Arc<SharedHead>,
        headers: HeaderMap,
        (source, body): (ProxyBody, Arc<SharedBody>),
        origin: ResponseOrigin,
    ) -> FetchResponse {
        let reader = body.reader().expect("nothing was written to the body yet");
        self.announce(Announcement::Response(head.clone(), body.clone()));

        let worker = &self.exchange.worker;
        let receiver = BodyReceiver {
            store: self.cache.store.clone(),
            clock: worker.clock,
            _permit: self.permit,
            route: self.exchange.route.clone(),
            request: self.request,
            ticket: self.ticket,
            announcer: self.announcer,
            head,
            source,
            body: body.clone(),
            unstored: None,
        };

        // Poll the receiver once, and spawn it only if the body is still arriving.
        let mut receiving = Box::pin(receiver.run());
        let unstored = match poll_fn(|cx| Poll::Ready(receiving.as_mut().poll(cx))).await {
            Poll::Ready(unstored) => unstored,
            Poll::Pending => {
                tokio::task::spawn_local(receiving);
                None
            }
        };

        // Serve the client from the new entry, or else from the arriving body.
        let content = body
            .entry()
            .map_or_else(|| ResponseContent::Arriving(Box::pin(reader)), ResponseContent::Stored);
        let stored = unstored.map_or(Ok(()), Err);
        FetchResponse {
            arriving: Some(body),
            ..FetchResponse::whole(headers, content, origin, stored)
        }
    }

    /// Renews the entry that a 304 has confirmed.
    fn refresh(
        &self,
        entry: &Arc<CacheEntry>,
        not_modified: &HeaderMap,
        origin: ResponseOrigin,
    ) -> FetchResponse {
        let mut headers = stored_head::updated(&entry.headers, not_modified, origin.timing.wall);
        let stored = self
            .shared_head(entry.status, &headers, &origin)
            .and_then(|head| self.store_refreshed(entry, head));
        if let Err(reason) = stored {
            self.refuse(reason, &origin);
        }

        if origin.parent.is_some() {
            headers.remove(CACHE_STATUS);
            for status in not_modified.get_all(CACHE_STATUS) {
                headers.append(CACHE_STATUS, status.clone());
            }
        }

        let content = ResponseContent::Stored(stored.as_ref().unwrap_or(entry).clone());
        let response = FetchResponse::whole(headers, content, origin, stored.map(drop));
        FetchResponse { status: entry.status, ..response }
    }

    /// Stores a revalidated entry with its new head, and announces it to the waiters.
    fn store_refreshed(
        &self,
        entry: &Arc<CacheEntry>,
        head: SharedHead,
    ) -> Result<Arc<CacheEntry>, Unstored> {
        let headers = head.headers.clone();
        let terms = head.terms.clone();
        let parent = head.parent.clone();
        let entry = self.cache.store.refresh(&self.ticket, entry, headers, terms, parent)?;

        self.announce(Announcement::Response(Arc::new(head), SharedBody::of_entry(entry.clone())));
        Ok(entry)
    }

    /// Builds the head for the store and for waiters. Fails if the response is not storable.
    fn shared_head(
        &self,
        status: StatusCode,
        headers: &HeaderMap,
        origin: &ResponseOrigin,
    ) -> Result<SharedHead, Unstored> {
        let KeyedRequest { settings, slice, .. } = &self.request;
        let of_whole = if slice.is_some() { StatusCode::OK } else { status };
        let mut terms =
            Terms::of(&self.request.terms(&self.fields), of_whole, headers, origin.timing)?;
        terms.freshness =
            terms.freshness.under_rule(status, settings.stale_while_revalidate, settings.error_ttl);

        let mut headers = stored_head::copy(headers, origin.timing.wall);
        let parent = origin.parent.as_ref();
        if parent.is_some() {
            // Later hits do not involve the parent, so its `Cache-Status` is not stored.
            headers.remove(CACHE_STATUS);
        }

        let hides_failure = parent.is_some_and(|parent| parent.hides_failure);
        let is_stale_at_parent = parent.is_some_and(|parent| parent.is_stale);
        if is_stale_at_parent {
            terms.freshness = terms.freshness.into_stale(origin.timing.received);
        }

        let target = origin.source.clone();
        let parent = parent.map(|parent| parent.node.clone());
        Ok(SharedHead { status, headers, terms, target, parent, is_stale_at_parent, hides_failure })
    }

    /// Reserves the memory for a whole body of known length, so that a slow reader never loses
    /// bytes.
    fn reserve(&self, shared: &SharedBody, source: &ProxyBody) -> Result<(), Unstored> {
        let store = &self.cache.store;
        let length = usize::try_from(source.size_hint().lower()).unwrap_or(usize::MAX);
        if length > store.max_body() {
            return Err(Unstored::TooLarge);
        }

        let is_reserved = receiver::grow(store, &mut shared.lock(), length, length);
        if is_reserved { Ok(()) } else { Err(Unstored::NoMemory) }
    }

    /// Records that the response is not storable, and wakes the waiters so that they send their own
    /// requests.
    fn refuse(&self, reason: Unstored, origin: &ResponseOrigin) {
        let KeyedRequest { key, credentials, .. } = self.request;
        // An expired response from a parent's cache must not mark the key as unstorable. The parent
        // has stored it, so only this copy is too old.
        let is_only_too_old = reason == Unstored::Expired
            && origin.parent.as_ref().is_some_and(|it| it.is_hit || it.is_stale);

        let store = &self.cache.store;
        let now = origin.timing.received;
        if origin.status.is_server_error() || origin.status == StatusCode::TOO_MANY_REQUESTS {
            // Leave the key unmarked, so that requests still share fetches. An overloaded target
            // needs that most, and its next response may be storable.
            store.note_unstored(key, credentials, reason, now);
        } else if !is_only_too_old {
            store.mark_unstorable(key, credentials, reason, now);
        }

        // Remove the stale entry if this response supersedes it. A personal response does not, nor
        // does an error that one request has caused.
        let is_replacement = origin.status.as_u16() < 400
            || matches!(origin.status, StatusCode::NOT_FOUND | StatusCode::GONE);
        let is_for_everybody = !credentials.is_some() && reason != Unstored::RequestNoStore;
        if is_replacement
            && is_for_everybody
            && !is_only_too_old
            && let Some(stale) = &self.stale
        {
            self.cache.store.remove(&stale.entry);
        }

        self.announce(Announcement::Unstorable(origin.status));
    }

    /// Stores the head of a response that is too large for one entry.
    fn store_head(&self, head: SharedHead) -> Result<Arc<CacheEntry>, Unstored> {
        let of = (&self.request, self.exchange.route.as_deref());
        let entry = receiver::insert(&self.cache.store, &self.ticket, of, &head, Bytes::new())?;
        self.announce(Announcement::Response(Arc::new(head), SharedBody::of_entry(entry.clone())));
        Ok(entry)
    }

    /// Wraps an unstored body for the client that began this fetch.
    fn unstored(&self, body: ProxyBody) -> ResponseContent {
        let is_as_asked = self.announcer.is_none() && self.stale.is_none();
        if is_as_asked {
            ResponseContent::Unshared(body)
        } else {
            ResponseContent::Arriving(bodies::source(body))
        }
    }

    /// Marks the stale entry as failing, so that it is served for a short time without another
    /// fetch.
    fn note_failure(&self) {
        let worker = &self.exchange.worker;
        if let Some(stale) = &self.stale {
            stale.entry.set_failing_until(worker.clock.now() + worker.bounds.stale_after_failure);
        }
    }

    /// Whether clients get the stale entry if this fetch stalls. Only shared fetches are watched
    /// for stalls.
    fn has_stale_for_stall(&self, now: Moment) -> bool {
        let Some(stale) = &self.stale else { return false };
        self.announcer.is_some()
            && !freshness::is_error(stale.entry.status)
            && stale.freshness.may_serve_on_error(now, self.request.settings.stale_if_error)
    }

    /// Returns the stale entry if `status` is a 304 in reply to that entry's validators.
    fn confirmed_by(&self, status: StatusCode) -> Option<&Arc<CacheEntry>> {
        if !self.is_conditional || status != StatusCode::NOT_MODIFIED {
            return None;
        }
        self.stale.as_ref().map(|stale| &stale.entry)
    }

    /// Removes the conditional headers except `If-Range`, which belongs to the client's range.
    fn remove_validators(&mut self) {
        let headers = &mut self.exchange.parts.headers;
        let if_range = headers.remove(IF_RANGE);
        conditions::remove(headers);
        headers.extend(if_range.map(|value| (IF_RANGE, value)));
        self.is_conditional = false;
    }

    fn announce(&self, announcement: Announcement) {
        if let Some(announcer) = &self.announcer {
            announcer.announce(announcement);
        }
    }
}

impl FetchResponse {
    fn whole(
        headers: HeaderMap,
        content: ResponseContent,
        origin: ResponseOrigin,
        stored: Result<(), Unstored>,
    ) -> FetchResponse {
        let status = origin.status;
        let stored = Some(stored);
        FetchResponse { status, headers, content, origin, stored, head_entry: None, arriving: None }
    }
}
