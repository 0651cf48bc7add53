//! Serves a request whose key is known: from an entry, from another request's fetch, or from its own.
//!
//! The result is the response as the target has sent it. `phase` adapts it for a client, and a parent
//! passes it on to another node.

use std::sync::Arc;
use std::time::Duration;

use http::header::HeaderMap;
use http::{Method, StatusCode};
use tokio::time::{Instant, sleep, timeout_at};
use tradewind_model::moment::Moment;
use tradewind_model::reports::cache_traffic::CacheResult;
use tradewind_model::reports::rule_counts::RuleCounter;

use super::deliver::{self, ResponseContent};
use super::fetch::{Fetch, FetchResponse, FetchResult};
use super::fetches::{Announcement, Announcer, FetchKey, FetchRole, JoinedFetch, SharedHead};
use super::range::{self, Requested};
use super::request::{self, KeyedRequest};
use super::served::CacheResponse;
use super::shared_body::SharedBody;
use super::slice::SLICE_BYTES;
use super::state::Cache;
use super::status::{CacheStatus, Forward};
use super::store::{CacheLookup, FoundEntry};
use crate::cache::policy::credentials::Audience;
use crate::cache::policy::freshness;
use crate::cache::policy::tags::Tags;
use crate::cache::policy::vary::Variant;
use crate::exchange::Exchange;
use crate::routes::active::ActiveRoute;
use crate::transport::failure::RequestFailure;

/// How many times a request may wait for another request's fetch. Once is not enough: the first
/// fetch may turn out to be for another variant, and the second may be purged.
const MAX_WAITS: usize = 3;
/// The time without progress after which a fetch is considered stalled. Its waiters then receive a
/// stale entry if possible, and otherwise one of them retries the request. The time is capped at a
/// quarter of `timeouts.request`.
pub(super) const MAX_STALL_TIMEOUT: Duration = Duration::from_secs(3);

/// A request on its way through the cache.
struct CacheTransaction<'r> {
    cache: &'r Arc<Cache>,
    exchange: &'r Exchange,
    route: &'r ActiveRoute,
    request: &'r KeyedRequest,
    /// The request headers that the target receives. `Vary` is evaluated against them.
    fields: HeaderMap,
    /// Names the fields by which the responses of the key are known to vary.
    vary: Variant,
    /// The entry that the last lookup has found, if any.
    stale: Option<FoundEntry>,
    forward: Forward,
}

/// The result of waiting for another request's fetch.
enum Waited {
    Served(Box<CacheResponse>),
    /// The fetch was of no use to this request, which may try another shared fetch.
    Again,
    /// The request has to ask a target itself.
    Alone,
}

/// Serves a request from an entry or a fetch. The request must have no body, and its rule and
/// outgoing URL must be set.
pub(super) async fn by_key(
    cache: &Arc<Cache>,
    exchange: &Exchange,
    request: &KeyedRequest,
) -> CacheResponse {
    match CacheTransaction::new(cache, exchange, request) {
        Some(serving) => serving.run().await,
        None => CacheResponse::failed(RequestFailure::NoRoute, Forward::UriMiss),
    }
}

/// Sends a request to a target without looking it up or sharing the fetch.
pub(super) async fn unshared(
    cache: &Arc<Cache>,
    exchange: &Exchange,
    request: &KeyedRequest,
) -> CacheResponse {
    if let Err(failure) = exchange.take_shares() {
        return CacheResponse::failed(failure, Forward::UriMiss);
    }

    let fetch =
        Fetch::for_one(cache, exchange, request, &request::compared_fields(exchange), false);
    CacheResponse::of_fetch(exchange, Box::pin(fetch.run()).await, Forward::UriMiss)
}

/// Fetches a response in the background, unless it is already stored or is marked as unstorable.
pub(super) fn prefetch(cache: &Arc<Cache>, exchange: &Exchange, request: &KeyedRequest) {
    if let Some(mut serving) = CacheTransaction::new(cache, exchange, request)
        && serving.find(serving.now()).is_none()
        && !serving.is_unstorable()
    {
        serving.fetch_in_background();
    }
}

impl<'r> CacheTransaction<'r> {
    fn new(
        cache: &'r Arc<Cache>,
        exchange: &'r Exchange,
        request: &'r KeyedRequest,
    ) -> Option<CacheTransaction<'r>> {
        Some(CacheTransaction {
            cache,
            exchange,
            route: exchange.route.as_deref()?,
            request,
            fields: request::compared_fields(exchange),
            vary: Variant::default(),
            stale: None,
            forward: Forward::UriMiss,
        })
    }

    async fn run(mut self) -> CacheResponse {
        for waits in 0.. {
            if let Some(served) = self.look_up() {
                return served;
            }
            if let Err(failure) = self.exchange.take_shares() {
                let stale = self.stale_on_error(None);
                return stale.unwrap_or_else(|| CacheResponse::failed(failure, self.forward));
            }
            if waits == MAX_WAITS || !self.may_share_fetch() {
                break;
            }

            let key = self.fetch_key();
            let running = match self.join_or_begin(key) {
                FetchRole::Wait(running) => running,
                FetchRole::Fetch(announcer) => {
                    // Look again, because another fetch may have stored the response meanwhile.
                    if let Some(served) = self.look_up() {
                        return served;
                    }
                    return self.fetch_for_all(announcer).await;
                }
            };

            match self.wait(key, running).await {
                Waited::Served(served) => return *served,
                Waited::Again => {}
                Waited::Alone => break,
            }
        }

        self.fetch_alone().await
    }

    /// Looks the key up, and returns the response if an entry may answer at once.
    fn look_up(&mut self) -> Option<CacheResponse> {
        let now = self.now();
        let found = self.find(now)?;
        if self.request.revalidates {
            return None;
        }

        let result = if found.freshness.is_fresh(now) || self.request.slice.is_some() {
            CacheResult::Hit
        } else if found.entry.is_failing(now)
            && let Some(stale) = self.stale_on_error(None)
        {
            return Some(stale);
        } else if self.request.allows_stale_while_revalidate
            && found.freshness.may_serve_while_revalidating(now)
            // If the key is marked as unstorable, a background fetch could not renew the entry.
            && !self.is_unstorable()
        {
            self.fetch_in_background();
            CacheResult::Stale
        } else {
            return None;
        };

        let status = CacheStatus::hit(result, found.freshness.ttl_seconds(now));
        Some(self.of_entry(found, status))
    }

    /// Finds the entry for the request, fresh or stale. Updates `vary`, `stale` and `forward` for a
    /// later fetch.
    fn find(&mut self, now: Moment) -> Option<FoundEntry> {
        let store = &self.cache.store;
        let request = &self.request;
        let lookup = store.lookup(&request.key, &request.terms(&self.fields), now, |target| {
            request.uses(self.route, target, now)
        });

        let known = match &lookup {
            CacheLookup::Found(found) => Some(found.entry.clone()),
            CacheLookup::VaryMiss => store.entries_of(&request.key).into_iter().next(),
            CacheLookup::UriMiss => None,
        };
        if let Some(entry) = known {
            self.vary = entry.terms.variant.clone();
        }

        (self.stale, self.forward) = match lookup {
            CacheLookup::Found(found) => (Some(found), Forward::Stale),
            CacheLookup::VaryMiss => (None, Forward::VaryMiss),
            CacheLookup::UriMiss => (None, Forward::UriMiss),
        };
        self.stale.clone()
    }

    /// Whether the request can use a whole response, and its key is not marked as unstorable.
    fn wants_storable(&self) -> bool {
        let parts = &self.exchange.parts;
        parts.method == Method::GET && !range::has_several(&parts.headers) && !self.is_unstorable()
    }

    fn is_unstorable(&self) -> bool {
        let KeyedRequest { key, credentials, .. } = &self.request;
        self.cache.store.is_unstorable(key, *credentials, self.now()).is_some()
    }

    fn may_share_fetch(&self) -> bool {
        // Waiters could not use a response that needs a revalidation for each request.
        let is_never_fresh =
            self.stale.as_ref().is_some_and(|stale| stale.entry.terms.freshness.is_never_fresh());

        // A draining thread shares no fetches. It exits once its own connections close, even if
        // requests on other threads still wait for its fetch.
        self.wants_storable()
            && !is_never_fresh
            && !self.request.revalidates
            && !self.exchange.worker.draining.get()
    }

    fn fetch_key(&self) -> FetchKey {
        let KeyedRequest { key, credentials, set, .. } = *self.request;
        let set = request::set_identity(self.route, set);
        FetchKey { key, credentials, set, variant: self.vary.digest_for(&self.fields) }
    }

    fn join_or_begin(&self, key: FetchKey) -> FetchRole {
        let store = &self.cache.store;
        self.cache.fetches.join_or_begin(
            key,
            |ticket| !store.is_purged(ticket, &Tags::default(), None),
            || store.begin_fetch(self.request.resource.clone()),
        )
    }

    /// Fetches the whole response for later requests, unless such a fetch is already running.
    fn fetch_in_background(&self) {
        if self.exchange.worker.draining.get() {
            return;
        }

        if let FetchRole::Fetch(announcer) = self.join_or_begin(self.fetch_key()) {
            self.shared_fetch(announcer).spawn_in_background();
        }
    }

    fn shared_fetch(&self, announcer: Announcer) -> Fetch {
        let CacheTransaction { cache, exchange, request, fields, .. } = self;
        Fetch::for_all(cache, exchange, request, fields, announcer).revalidating(self.stale.clone())
    }

    /// Fetches for this request and for those that join it.
    async fn fetch_for_all(&self, announcer: Announcer) -> CacheResponse {
        let begun = Instant::now();
        let fetching = self.shared_fetch(announcer).spawn_for_client();
        let stalled = async {
            sleep(self.stall_timeout()).await;
            self.stale_on_stall()
        };

        // Wait for the response head, but serve the stale entry if the fetch stalls.
        let result = tokio::select! {
            biased;
            result = fetching => result,
            Some(stale) = stalled, if self.stale.is_some() => return stale,
        };
        let Some(result) = result else {
            return CacheResponse::failed(RequestFailure::Internal, self.forward);
        };

        // Also serve the stale entry if the body stalls or breaks off.
        if let Ok(FetchResponse { arriving: Some(body), .. }) = &result.response
            && let Some(stale) = self.stale_unless_complete(body, begun).await
        {
            return stale;
        }

        // Fetch again, this time with `Range`, if the client's range begins far into a body that is
        // not stored. Reading up to the range would be wasted.
        if result.response.as_ref().is_ok_and(|fetched| {
            fetched.status == StatusCode::OK
                && fetched.stored != Some(Ok(()))
                && self.wants_late_range(fetched)
        }) {
            drop(result);
            return unshared(self.cache, self.exchange, self.request).await;
        }

        self.of_own_fetch(result)
    }

    /// Whether the client's range begins beyond the first slice of a body that is still arriving.
    fn wants_late_range(&self, fetched: &FetchResponse) -> bool {
        let ResponseContent::Arriving(source) = &fetched.content else { return false };

        let length = source.size_hint().exact().map_or(usize::MAX, |length| length as usize);
        let requested = range::requested(&self.exchange.parts.headers, length);
        matches!(requested, Requested::Partial(part) if part.start >= SLICE_BYTES)
    }

    /// Fetches for this request alone. The fetch is cancelled if the client leaves before a
    /// storable response begins to arrive.
    async fn fetch_alone(mut self) -> CacheResponse {
        let CacheTransaction { cache, exchange, request, fields, .. } = &self;
        let fetch = Fetch::for_one(cache, exchange, request, fields, self.wants_storable());

        // Look the stale entry up only after the fetch has begun. Otherwise both could miss a purge
        // between the two steps, and a 304 would revive the purged entry.
        let stale = self.find(self.now());
        let result = Box::pin(fetch.revalidating(stale).run()).await;
        self.of_own_fetch(result)
    }

    async fn wait(&mut self, key: FetchKey, mut running: JoinedFetch) -> Waited {
        let store = &self.cache.store;
        // Check whether a purge has arrived since the fetch began. A purge that arrives after this
        // request has joined does not affect the request.
        let may_be_purged = store.stamp() != running.ticket.stamp();
        let joined = Instant::now();
        let stall_timeout = self.stall_timeout();
        let may_be_personal = self.may_be_personal();

        // Wait for the response head. Each timeout means that the fetch is stalled.
        let mut until = running.begun + stall_timeout;
        let announcement = loop {
            if let Ok(announcement) = timeout_at(until, running.announcement()).await {
                break announcement;
            }

            if let Some(stale) = self.stale_on_stall() {
                return Waited::Served(Box::new(stale));
            }
            if may_be_personal {
                return Waited::Alone;
            }

            if let Some(announcer) = self.cache.fetches.repeat(key, &running.ticket, stall_timeout)
            {
                // Dropping the future does not cancel the fetch, which runs while any request
                // waits.
                drop(self.shared_fetch(announcer).spawn_for_client());
            }
            until = Instant::now() + stall_timeout;
        };

        // Share the response if possible. Otherwise serve the stale entry, fail, or try again.
        let served = match announcement {
            None => return Waited::Again,
            Some(Announcement::Response(head, body)) => {
                let parent = head.parent.as_ref();
                if body.is_stalled(stall_timeout)
                    || may_be_purged && store.is_purged(&running.ticket, &head.terms.tags, parent)
                {
                    self.cache.fetches.close(&key, &running.ticket);
                    return Waited::Again;
                }

                let stale = self.stale_unless_complete(&body, running.begun).await;
                return match stale {
                    Some(stale) => Waited::Served(Box::new(stale)),
                    None => self.read_along(&head, &body),
                };
            }
            Some(Announcement::Unstorable(status)) if freshness::is_error(status) => {
                self.stale_on_error(Some(status))
            }
            Some(Announcement::Unstorable(_)) => None,
            Some(Announcement::Failed(failure)) => match (self.stale_on_error(None), failure) {
                (Some(stale), _) => Some(stale),
                // Fetch alone, because the timeout may have been specific to the other user.
                (None, RequestFailure::ResponseTimeout) if may_be_personal => None,
                // Try again if this request has waited for less than half of the timeout.
                (None, RequestFailure::ResponseTimeout)
                    if joined.elapsed() < joined - running.begun =>
                {
                    return Waited::Again;
                }
                // Fail too, because a second timeout would double the time that the rule allows.
                (None, RequestFailure::ResponseTimeout | RequestFailure::ConnectTimeout) => {
                    Some(CacheResponse::failed(failure, self.forward))
                }
                // Fetch alone, because the other request may have caused the failure.
                (None, _) => None,
            },
        };

        served.map_or(Waited::Alone, |served| Waited::Served(Box::new(served)))
    }

    fn stall_timeout(&self) -> Duration {
        MAX_STALL_TIMEOUT.min(self.exchange.head_timeout / 4)
    }

    /// Whether a fetch for this key may be specific to one user, such as a long poll.
    fn may_be_personal(&self) -> bool {
        let is_shared = self.request.slice.is_some()
            || self.cache.store.was_shared(&self.request.key)
            || self.stale.as_ref().is_some_and(|it| it.entry.terms.audience == Audience::Everyone);
        self.request.credentials.is_some() && !is_shared
    }

    /// Serves the stale entry in place of a stalled fetch. A stall is not reported as a failure.
    fn stale_on_stall(&self) -> Option<CacheResponse> {
        if self.stale.is_none() || !self.request.allows_stale_on_stall {
            return None;
        }

        let served = self.stale_on_error(None)?;
        // Count only this node's clients, because a parent does not report the response that ends
        // the stall.
        if self.exchange.client.node().is_none() {
            self.route.payload.stats.counters.count(RuleCounter::StalledFetches);
        }

        Some(CacheResponse {
            status: CacheStatus::hit(CacheResult::Stale, served.status.ttl?),
            ..served
        })
    }

    /// Waits for the whole body, and serves the stale entry if the body stalls or breaks off. The
    /// wait is needed because a client that has begun to read cannot switch to the stale entry.
    async fn stale_unless_complete(
        &self,
        body: &Arc<SharedBody>,
        begun: Instant,
    ) -> Option<CacheResponse> {
        let allowed = self.request.settings.stale_if_error;
        let stale = self.stale.as_ref()?;
        if !stale.freshness.may_serve_on_error(self.now(), allowed) {
            return None;
        }

        match timeout_at(begun + self.stall_timeout(), body.completion()).await {
            Ok(true) => None,
            Ok(false) => self.stale_on_error(None),
            Err(_) => self.stale_on_stall(),
        }
    }

    /// Serves the response to another request's fetch, under the same conditions as a stored entry.
    fn read_along(&mut self, head: &SharedHead, body: &Arc<SharedBody>) -> Waited {
        let now = self.now();
        let freshness = head.terms.freshness;

        // If the response does not suit this request, try again only if it reveals other headers
        // by which responses vary.
        if !head.terms.suits(&self.request.terms(&self.fields)) {
            if head.terms.variant.is_selected_like(&self.vary) {
                return Waited::Alone;
            }
            self.vary = head.terms.variant.clone();
            return Waited::Again;
        }

        // Check that the response is fresh enough, and comes from one of this request's targets.
        let target = request::member(self.route, self.request.set, &head.target);
        let is_usable = freshness.is_fresh(now)
            || head.parent_result.is_stale()
            || self.request.slice.is_some()
            || self.request.allows_stale_while_revalidate
                && freshness.may_serve_while_revalidating(now);
        if target.is_none() || !is_usable {
            return Waited::Alone;
        }

        // Read from the stored entry, or else from the arriving body.
        let content = if let Some(entry) = body.entry() {
            ResponseContent::Stored(entry)
        } else if let Some(reader) = body.reader() {
            ResponseContent::Arriving(Box::pin(reader))
        } else {
            return Waited::Alone;
        };

        let headers = deliver::with_age(&head.headers, freshness.age(now));
        let delivery = deliver::respond(self.exchange, head.status, headers, content);
        let status = CacheStatus {
            hides_failure: head.parent_result.hides_failure(),
            ..CacheStatus::forwarded(CacheResult::Collapsed, self.forward)
        };
        Waited::Served(Box::new(CacheResponse::of(delivery, target, status)))
    }

    fn of_own_fetch(&self, result: FetchResult) -> CacheResponse {
        let stale = match &result.response {
            Ok(fetched) if !freshness::is_error(fetched.origin.status) => None,
            response => self.stale_on_error(response.as_ref().ok().map(|it| it.origin.status)),
        };
        if let Some(stale) = stale {
            return stale;
        }

        CacheResponse::of_fetch(self.exchange, result, self.forward)
    }

    /// Serves the stale entry in place of a failure or an error response, if stale-if-error allows
    /// it. `forward_status` is the status of the error response.
    fn stale_on_error(&self, forward_status: Option<StatusCode>) -> Option<CacheResponse> {
        let now = self.now();
        let stale = self.stale.clone().or_else(|| self.last_resort(now))?;
        if !stale.may_replace_failure(now, self.request.settings.stale_if_error) {
            return None;
        }

        let status = CacheStatus {
            forward_status,
            ttl: Some(stale.freshness.ttl_seconds(now)),
            hides_failure: true,
            ..CacheStatus::forwarded(CacheResult::Stale, Forward::Stale)
        };
        Some(self.of_entry(stale, status))
    }

    /// Finds an entry from a target whose entries may be served only in place of a failure.
    fn last_resort(&self, now: Moment) -> Option<FoundEntry> {
        let store = &self.cache.store;
        let request = &self.request;
        let lookup = store.lookup(&request.key, &request.terms(&self.fields), now, |target| {
            request::is_last_resort(self.route, request.set, target)
        });

        let CacheLookup::Found(found) = lookup else { return None };
        Some(found)
    }

    fn of_entry(&self, found: FoundEntry, status: CacheStatus) -> CacheResponse {
        let target = request::member(self.route, self.request.set, &found.entry.target);
        let age = found.freshness.age(self.now());
        let previous_target =
            target.is_none().then(|| Box::new(found.entry.target.address.clone()));

        let delivery = deliver::from_entry(self.exchange, found.entry, age);
        CacheResponse { previous_target, ..CacheResponse::of(delivery, target, status) }
    }

    fn now(&self) -> Moment {
        self.exchange.worker.clock.now()
    }
}
