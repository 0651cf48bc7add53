//! Sends one request from the cache to a target, for a miss or a revalidation.
//!
//! A fetch has its own `Exchange`, so it can outlive the client that began it while other requests
//! wait. `response` handles what the target sends back.

mod response;

use std::rc::Rc;
use std::sync::Arc;

use http::header::{HeaderMap, IF_RANGE, RANGE};
use http::{Method, StatusCode};
use tokio::sync::OwnedSemaphorePermit;
use tradewind_model::moment::Moment;

use super::deliver::ResponseContent;
use super::fetches::{Announcement, Announcer};
use super::request::{self, KeyedRequest};
use super::shared_body::SharedBody;
use super::state::Cache;
use super::store::{CacheEntry, FetchTicket, FoundEntry, SourceTarget};
use super::upstream::{self, UpstreamResponse};
use crate::cache::policy::freshness::Timing;
use crate::cache::policy::unstored::Unstored;
use crate::cache::policy::{conditions, vary};
use crate::exchange::Exchange;
use crate::exchange::body::response::ProxyBody;
use crate::exchange::parent::ParentAnswer;
use crate::exchange::recorder::RequestRecorder;
use crate::transport::failure::RequestFailure;
use crate::transport::fields::parent_headers::ParentResult;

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
    pub(super) parent: Option<ParentAnswer>,
    source: SourceTarget,
    timing: Timing,
}

impl ResponseOrigin {
    /// How the parent obtained the response. It is `Miss` without a parent.
    pub(super) fn parent_result(&self) -> ParentResult {
        self.parent.as_ref().map_or(ParentResult::Miss, |parent| parent.result)
    }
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
                Ok(response) => match response.origin.parent_result() {
                    ParentResult::Stale => StatusCode::BAD_GATEWAY,
                    ParentResult::Hit | ParentResult::Stalled => return,
                    ParentResult::Miss => response.origin.status,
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
        let allowed = self.request.settings.stale_if_error;
        self.announcer.is_some()
            && self.stale.as_ref().is_some_and(|stale| stale.may_replace_failure(now, allowed))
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
