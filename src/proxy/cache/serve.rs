//! Serves a request whose key is known: from an entry, from another request's fetch, or from its own.
//!
//! The result is the response as the target has sent it. `phase` adapts it for a client, and a parent
//! passes it on to another node.

use std::sync::Arc;
use std::time::Duration;

use http::header::{HeaderMap, RANGE};
use http::{Method, Response, StatusCode};
use tokio::time::{Instant, timeout_at};
use tradewind_model::cache_traffic::CacheResult;
use tradewind_model::moment::Moment;
use tradewind_model::rule::TargetAddress;
use tradewind_routing::cache::credentials::Audience;
use tradewind_routing::cache::freshness;
use tradewind_routing::cache::tags::Tags;
use tradewind_routing::cache::vary::Variant;

use super::deliver::{self, Content, Delivery};
use super::fetch::{Fetch, FetchResult};
use super::fetches::{Announcement, FetchKey, RunningFetch, SharedHead, Turn};
use super::request::{self, CacheRequest};
use super::shared_body::SharedBody;
use super::state::Cache;
use super::status::{CacheStatus, Forward};
use super::store::{Entry, Found, Lookup};
use crate::exchange::Exchange;
use crate::exchange::body::response::ProxyBody;
use crate::routes::active::ActiveRoute;
use crate::transport::failure::Failure;

/// How many fetches of others a request waits for. The first may turn out to be for another variant,
/// and the second may be purged.
const MAX_WAITS: usize = 3;
/// How long after its beginning requests with credentials wait for a fetch that may be another user's
/// long poll. A short `timeouts.request` reduces this to a quarter of it.
const MAX_PATIENCE: Duration = Duration::from_secs(3);

/// What the cache has for a request.
pub(crate) struct Served {
    pub(crate) result: Result<Response<ProxyBody>, Failure>,
    /// Whose response it is, as a place among the targets of the rule.
    pub(crate) target: Option<usize>,
    /// Whose response it is, if the rule no longer has that target.
    pub(super) former_target: Option<Box<TargetAddress>>,
    pub(crate) status: CacheStatus,
    /// The entry whose whole body the response has.
    pub(super) entry: Option<Arc<Entry>>,
}

/// A request on its way through the cache.
struct Serving<'r> {
    cache: &'r Arc<Cache>,
    exchange: &'r Exchange,
    route: &'r ActiveRoute,
    request: CacheRequest,
    /// The fields that `Vary` compares.
    fields: HeaderMap,
    /// Names the fields by which the responses of the key are known to vary.
    vary: Variant,
    /// The result of the last lookup.
    stale: Option<Found>,
    forward: Forward,
}

/// What has come of waiting for another request's fetch.
enum Waited {
    Served(Box<Served>),
    /// The response was for others, but another shared fetch may do.
    Again,
    /// The request has to ask a target itself.
    Alone,
}

/// Serves a request without a body whose rule and outgoing URL are set.
pub(crate) async fn by_key(
    cache: &Arc<Cache>,
    exchange: &Exchange,
    request: CacheRequest,
) -> Served {
    let Some(route) = exchange.route.as_deref() else {
        return Served::failed(Failure::NoRoute, Forward::UriMiss);
    };
    let serving = Serving {
        cache,
        exchange,
        route,
        request,
        fields: request::compared_fields(exchange),
        vary: Variant::default(),
        stale: None,
        forward: Forward::UriMiss,
    };
    serving.run().await
}

impl Serving<'_> {
    async fn run(mut self) -> Served {
        for waits in 0.. {
            if let Some(served) = self.look_up() {
                return served;
            }
            if waits == MAX_WAITS || !self.may_share_fetch() {
                break;
            }
            let key = self.fetch_key();
            let running = match self.join_or_begin(key) {
                Turn::Wait(running) => running,
                Turn::Fetch(announcer) => {
                    // Another fetch may have ended since the lookup.
                    if let Some(served) = self.look_up() {
                        return served;
                    }
                    let Serving { cache, exchange, request, fields, .. } = &self;
                    let fetch = Fetch::for_all(cache, exchange, request, fields, announcer);
                    return match fetch.revalidating(self.stale.clone()).spawn_for_client().await {
                        Some(result) => self.of_own_fetch(result),
                        None => Served::failed(Failure::Internal, self.forward),
                    };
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
    fn look_up(&mut self) -> Option<Served> {
        let now = self.now();
        let found = self.find(now)?;
        if self.request.revalidates {
            return None;
        }
        let result = if found.freshness.is_fresh(now) {
            CacheResult::Hit
        } else if self.request.allows_stale_while_revalidate
            && found.freshness.may_serve_while_revalidating(now)
            // Otherwise the last fetch has shown that such a request cannot renew the entry.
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

    /// The entry for the request, fresh or stale. Notes what a fetch has to know about the key.
    fn find(&mut self, now: Moment) -> Option<Found> {
        let (store, request) = (&self.cache.store, &self.request);
        let lookup = store.lookup(&request.key, &request.terms(&self.fields), now, |target| {
            request.uses(self.route, target, now)
        });
        let known = match &lookup {
            Lookup::Found(found) => Some(found.entry.clone()),
            Lookup::VaryMiss => store.entries_of(&request.key).into_iter().next(),
            Lookup::UriMiss => None,
        };
        if let Some(entry) = known {
            self.vary = entry.terms.variant.clone();
        }
        (self.stale, self.forward) = match lookup {
            Lookup::Found(found) => (Some(found), Forward::Stale),
            Lookup::VaryMiss => (None, Forward::VaryMiss),
            Lookup::UriMiss => (None, Forward::UriMiss),
        };
        self.stale.clone()
    }

    /// Whether the request asks for a whole response of a key that is not known as unstorable.
    fn wants_storable(&self) -> bool {
        let parts = &self.exchange.parts;
        parts.method == Method::GET && !parts.headers.contains_key(RANGE) && !self.is_unstorable()
    }

    fn is_unstorable(&self) -> bool {
        let CacheRequest { key, credentials, .. } = &self.request;
        self.cache.store.is_unstorable(key, *credentials, self.now()).is_some()
    }

    fn may_share_fetch(&self) -> bool {
        // Waiters could not use a response that needs a revalidation for each request.
        let is_never_fresh =
            self.stale.as_ref().is_some_and(|stale| stale.entry.terms.freshness.is_never_fresh());
        // A draining thread ends with its own connections, whoever waits for its fetches.
        self.wants_storable()
            && !is_never_fresh
            && !self.request.revalidates
            && !self.exchange.worker.draining.get()
    }

    fn fetch_key(&self) -> FetchKey {
        let CacheRequest { key, credentials, set, .. } = self.request;
        let set = request::set_identity(self.route, set);
        FetchKey { key, credentials, set, variant: self.vary.digest_for(&self.fields) }
    }

    fn join_or_begin(&self, key: FetchKey) -> Turn {
        let store = &self.cache.store;
        self.cache.fetches.join_or_begin(
            key,
            |ticket| !store.is_purged(ticket, &Tags::default(), None),
            || store.begin_fetch(self.request.resource.clone()),
        )
    }

    /// Fetches the whole response for later requests, unless that is under way.
    fn fetch_in_background(&self) {
        if self.exchange.worker.draining.get() {
            return;
        }
        if let Turn::Fetch(announcer) = self.join_or_begin(self.fetch_key()) {
            let Serving { cache, exchange, request, fields, .. } = self;
            let fetch = Fetch::for_all(cache, exchange, request, fields, announcer);
            fetch.revalidating(self.stale.clone()).spawn_in_background();
        }
    }

    /// Fetches without waiters. The fetch ends with its client, unless it has a storable body by then.
    async fn fetch_alone(mut self) -> Served {
        let Serving { cache, exchange, request, fields, .. } = &self;
        let fetch = Fetch::for_one(cache, exchange, request, fields, self.wants_storable());
        // The entry is looked up after the fetch has its stamp, so that a 304 revives no purged one.
        let stale = self.find(self.now());
        let result = Box::pin(fetch.revalidating(stale).run()).await;
        let has_part = result.response.as_ref().is_ok_and(|it| it.is_part_of_storable);
        if has_part && !self.is_unstorable() {
            self.fetch_in_background();
        }
        self.of_own_fetch(result)
    }

    async fn wait(&mut self, key: FetchKey, mut running: RunningFetch) -> Waited {
        let store = &self.cache.store;
        // Only a purge from before this request matters to it.
        let may_be_purged = store.stamp() != running.ticket.stamp();
        let (joined, patience) = (Instant::now(), self.patience());
        let announcement = match patience.map(|patience| running.begun + patience) {
            None => running.announcement().await,
            Some(until) => match timeout_at(until, running.announcement()).await {
                Ok(announcement) => announcement,
                Err(_) => return Waited::Alone,
            },
        };
        let served = match announcement {
            None => return Waited::Again,
            Some(Announcement::Response(head, body)) => {
                let parent = head.parent.as_ref();
                if may_be_purged && store.is_purged(&running.ticket, &head.terms.tags, parent) {
                    self.cache.fetches.close(&key, &running.ticket);
                    return Waited::Again;
                }
                return self.read_along(&head, &body);
            }
            Some(Announcement::Unstorable(status)) if freshness::is_error(status) => {
                self.stale_on_error(Some(status))
            }
            Some(Announcement::Unstorable(_)) => None,
            Some(Announcement::Failed(failure)) => match (self.stale_on_error(None), failure) {
                (Some(stale), _) => Some(stale),
                // The slow response was another user's.
                (None, Failure::ResponseTimeout) if patience.is_some() => None,
                // This request has had less than half of its time.
                (None, Failure::ResponseTimeout) if joined.elapsed() < joined - running.begun => {
                    return Waited::Again;
                }
                // A second timeout would double the time that the rule allows.
                (None, Failure::ResponseTimeout | Failure::ConnectTimeout) => {
                    Some(Served::failed(failure, self.forward))
                }
                // The other request may have caused the failure.
                (None, _) => None,
            },
        };
        served.map_or(Waited::Alone, |served| Waited::Served(Box::new(served)))
    }

    /// For how long after its beginning another request's fetch is waited for. `None` if the response
    /// is expected to be the same for both.
    fn patience(&self) -> Option<Duration> {
        let is_shared =
            self.stale.as_ref().is_some_and(|it| it.entry.terms.audience == Audience::Everyone);
        let may_be_personal = self.request.credentials.is_some() && !is_shared;
        may_be_personal.then(|| MAX_PATIENCE.min(self.exchange.head_timeout / 4))
    }

    /// Uses the response to another request's fetch, if this request could use it as an entry.
    fn read_along(&mut self, head: &SharedHead, body: &Arc<SharedBody>) -> Waited {
        let (now, freshness) = (self.now(), head.terms.freshness);
        if !head.terms.suits(&self.request.terms(&self.fields)) {
            if head.terms.variant.names() == self.vary.names() {
                return Waited::Alone;
            }
            self.vary = head.terms.variant.clone();
            return Waited::Again;
        }
        let target = request::member(self.route, self.request.set, &head.target);
        let is_usable = freshness.is_fresh(now)
            || head.hides_failure
            || self.request.allows_stale_while_revalidate
                && freshness.may_serve_while_revalidating(now);
        if target.is_none() || !is_usable {
            return Waited::Alone;
        }
        let content = body.entry().map(Content::Stored);
        let Some(content) = content.or_else(|| body.reader().map(Content::Arriving)) else {
            return Waited::Alone;
        };
        let headers = deliver::with_age(&head.headers, freshness.age(now));
        let delivery = deliver::respond(self.exchange, head.status, headers, content);
        let status = CacheStatus {
            hides_failure: head.hides_failure,
            ..CacheStatus::forwarded(CacheResult::Collapsed, self.forward)
        };
        Waited::Served(Box::new(Served::of(delivery, target, status)))
    }

    fn of_own_fetch(&self, result: FetchResult) -> Served {
        let stale = match &result.response {
            Ok(fetched) if !freshness::is_error(fetched.origin.status) => None,
            response => self.stale_on_error(response.as_ref().ok().map(|it| it.origin.status)),
        };
        if let Some(stale) = stale {
            return stale;
        }
        self.exchange.recorder.adopt(&result.recorder);
        let fetched = match result.response {
            Ok(fetched) => fetched,
            Err(failure) => return Served::failed(failure, self.forward),
        };
        let origin = &fetched.origin;
        let result = match &origin.parent {
            Some(parent) if parent.is_stale => CacheResult::Stale,
            Some(parent) if parent.is_hit => CacheResult::Parent,
            _ if origin.status != fetched.status => CacheResult::Revalidated,
            _ => CacheResult::Miss,
        };
        let delivery =
            deliver::respond(self.exchange, fetched.status, fetched.headers, fetched.content);
        let shows_status = origin.status != delivery.response.status();
        let status = CacheStatus {
            forward_status: shows_status.then_some(origin.status),
            is_stored: fetched.stored == Some(Ok(())),
            unstored: fetched.stored.and_then(Result::err),
            hides_failure: result == CacheResult::Stale,
            ..CacheStatus::forwarded(result, self.forward)
        };
        Served::of(delivery, Some(origin.target), status)
    }

    /// The stale entry in place of a failure, or of an error with this status, if it may be used so.
    fn stale_on_error(&self, forward_status: Option<StatusCode>) -> Option<Served> {
        let now = self.now();
        let stale = self.stale.clone().or_else(|| self.last_resort(now))?;
        if !stale.freshness.may_serve_on_error(now, self.request.settings.stale_if_error) {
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

    /// An entry that counts only in place of a failure.
    fn last_resort(&self, now: Moment) -> Option<Found> {
        let (store, request) = (&self.cache.store, &self.request);
        let lookup = store.lookup(&request.key, &request.terms(&self.fields), now, |target| {
            request::is_last_resort(self.route, request.set, target)
        });
        let Lookup::Found(found) = lookup else { return None };
        Some(found)
    }

    fn of_entry(&self, found: Found, status: CacheStatus) -> Served {
        let target = request::member(self.route, self.request.set, &found.entry.target);
        let age = found.freshness.age(self.now());
        let former_target = target.is_none().then(|| Box::new(found.entry.target.clone()));
        let delivery = deliver::from_entry(self.exchange, found.entry, age);
        Served { former_target, ..Served::of(delivery, target, status) }
    }

    fn now(&self) -> Moment {
        self.exchange.worker.clock.now()
    }
}

impl Served {
    pub(super) fn of(delivery: Delivery, target: Option<usize>, status: CacheStatus) -> Served {
        let Delivery { response, entry } = delivery;
        Served { result: Ok(response), target, former_target: None, status, entry }
    }

    fn failed(failure: Failure, forward: Forward) -> Served {
        let status = CacheStatus::forwarded(CacheResult::Miss, forward);
        Served { result: Err(failure), target: None, former_target: None, status, entry: None }
    }
}
