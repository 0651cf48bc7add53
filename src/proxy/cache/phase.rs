//! The cache phase of the pipeline. For a rule with a cache, it replaces direct forwarding to the
//! targets.
//!
//! A fresh hit takes one hash, one lookup and one copy of the stored head. Everything else is boxed, so
//! it adds nothing to the size of a request's future.

use std::sync::Arc;

use http::header::COOKIE;
use http::{HeaderMap, Response};
use tradewind_model::reports::cache_traffic::CacheResult;
use tradewind_model::rule::cache::CacheFilter;
use tradewind_model::rule::sets::SetNumber;

use super::bypass::Bypass;
use super::cookies::RemovedCookies;
use super::key::{self, CacheKeyInputs};
use super::request::{self, KeyedRequest};
use super::served::CacheResponse;
use super::state::Cache;
use super::status::{CacheStatus, Forward};
use super::store::{CacheKey, CacheLookup, FoundEntry};
use super::{compression, deliver, invalidation, sliced_body};
use crate::cache::policy::credentials::Credentials;
use crate::cache::policy::resource::Resource;
use crate::cache::policy::unstored::Unstored;
use crate::cache::policy::{tags, terms};
use crate::exchange::Exchange;
use crate::exchange::body::response::ProxyBody;
use crate::forward::messages::response;
use crate::forward::{attempts, selection};
use crate::routes::active::{ActiveRoute, RouteTraffic};
use crate::transport::failure::RequestFailure;
use crate::transport::fields::headers;

/// A client's request with its key.
struct Keyed<'r> {
    route: &'r ActiveRoute,
    settings: &'r Arc<CacheFilter>,
    key: CacheKey,
    credentials: Credentials,
    set: Option<SetNumber>,
    /// The headers that the target receives. `None` if the received headers can be used in their
    /// place.
    edited_fields: Option<HeaderMap>,
}

/// Whether the rule or one of its sites has a `cache` filter.
#[inline]
pub(crate) fn is_configured(exchange: &Exchange) -> bool {
    exchange.filters().is_some_and(|filters| !filters.cache.is_empty())
}

/// Responds from the cache, or fetches the response from the rule's targets.
pub(crate) async fn serve(
    cache: &Arc<Cache>,
    exchange: &mut Exchange,
) -> Result<Response<ProxyBody>, RequestFailure> {
    let route = exchange.route.clone().ok_or(RequestFailure::NoRoute)?;
    let Some(settings) = route.payload.policy.filters.cache_for(&exchange.input) else {
        return Box::pin(forward(cache, exchange)).await;
    };

    // Forward the request directly if it must bypass the cache.
    let bypass = Bypass::of(exchange)
        .or_else(|| Bypass::of_cookies(settings, &exchange.parts.headers))
        .or_else(|| Bypass::of_node(&cache.store, exchange.worker.relaying.is_provisional()))
        .or_else(|| exchange.worker.is_replaced.get().then_some(Bypass::Replaced));
    if !matches!(bypass, Some(Bypass::Method | Bypass::Replayed)) {
        key::remove_ignored_query(settings, &mut exchange.outgoing);
    }

    if let Some(reason) = bypass {
        let mut result = Box::pin(forward(cache, exchange)).await;
        let status = CacheStatus::forwarded(CacheResult::Bypass, Forward::Bypass(reason));
        report(exchange, status, true, &mut result);
        return result;
    }

    // Drop the empty body, and the cookies that the target must not see.
    exchange.body = None;
    let mut removed_cookies = None;
    if settings.session_cookies.is_some() {
        removed_cookies = RemovedCookies::take(&mut exchange.parts.headers);
    } else if key::has_only_sticky_cookie(exchange.sticky.get(), &exchange.parts.headers) {
        exchange.parts.headers.remove(COOKIE);
    }

    // Serve a fresh entry, or else take the slow path.
    let CacheResponse { mut result, target, previous_target, status, mut entry, .. } = {
        let set = selection::choose_set(exchange);
        let keyed = Keyed::of(exchange, &route, settings, set);
        match keyed.hit(cache, exchange) {
            Some(hit) => hit,
            None => Box::pin(keyed.miss(cache, exchange, removed_cookies)).await,
        }
    };

    // Adapt the response to the client. If that changes the body, forget the entry, because its
    // compressed copies no longer match.
    let may_have_tags = entry.as_ref().is_none_or(|entry| !entry.terms.tags.is_empty());
    let upstream = target.and_then(|target| route.payload.upstreams.get(target));
    let address = upstream.map(|it| &*it.known.endpoint.address).or(previous_target.as_deref());
    if let (Ok(response), Some(address)) = (&mut result, address)
        && response::adapt(exchange, address, response)
    {
        entry = None;
    }

    // Use the entry's compressed body, creating it on first use.
    if let Some(entry) = entry
        && let Some(coding) = compression::expected_coding(exchange, &entry)
    {
        let coded = match entry.coded(coding).cloned() {
            Some(coded) => Some(coded),
            None => Box::pin(compression::compress_once(cache.clone(), entry, coding)).await,
        };
        exchange.precompressed = coded.map(|coded| Box::new((coding, coded)));
    }

    report(exchange, status, may_have_tags, &mut result);
    result
}

/// Sends a request to the targets as if there were no cache.
async fn forward(
    cache: &Cache,
    exchange: &mut Exchange,
) -> Result<Response<ProxyBody>, RequestFailure> {
    let response = attempts::forward(exchange).await?;
    invalidation::apply(&cache.store, exchange, &response);
    Ok(response)
}

/// Records the cache result, adds `Cache-Status` to the response, and removes the headers with
/// purge tags.
fn report(
    exchange: &Exchange,
    status: CacheStatus,
    may_have_tags: bool,
    result: &mut Result<Response<ProxyBody>, RequestFailure>,
) {
    if status.hides_failure {
        exchange.recorder.cache_hid_failure();
    } else {
        exchange.recorder.cache(status.result, status.unstored.map(Unstored::name));
    }

    if let Ok(response) = result {
        if may_have_tags {
            tags::remove_fields(response.headers_mut());
        }
        status.append_to(&exchange.worker.node, response.headers_mut());
    }
}

impl<'r> Keyed<'r> {
    fn of(
        exchange: &Exchange,
        route: &'r ActiveRoute,
        settings: &'r Arc<CacheFilter>,
        set: Option<SetNumber>,
    ) -> Keyed<'r> {
        let filters = &route.payload.policy.filters;
        let received = &exchange.parts.headers;
        let is_edited = !filters.request.is_empty()
            || !exchange.added_headers.is_empty()
            || exchange.presence.connection && headers::names_fields(received);
        let edited_fields = is_edited.then(|| request::compared_fields(exchange));
        let fields = edited_fields.as_ref().unwrap_or(received);

        let key = CacheKeyInputs::of(exchange, route, settings, fields).key();
        let is_authenticated = filters.auth.applying(&exchange.input).any(|it| it.is_credential());
        let credentials = Credentials::of(fields, is_authenticated);
        Keyed { route, settings, key, credentials, set, edited_fields }
    }

    /// Serves a fresh entry on the fast path. `None` does not prove that there is no such entry, so
    /// `serve::by_key` looks again with the exact headers that the target receives.
    fn hit(&self, cache: &Cache, exchange: &Exchange) -> Option<CacheResponse> {
        let now = exchange.worker.clock.now();
        let headers = self.edited_fields.as_ref().unwrap_or(&exchange.parts.headers);
        let request =
            terms::CacheRequest { headers, credentials: self.credentials, ttl: self.settings.ttl };

        let lookup = cache.store.lookup(&self.key, &request, now, |target| {
            request::member_in_use(self.route, self.set, target, now).is_some()
        });
        let CacheLookup::Found(FoundEntry { entry, freshness }) = lookup else { return None };

        let is_compared_exactly = self.edited_fields.is_some()
            || entry.terms.variant.names().iter().all(headers::is_passed_unchanged);
        if !freshness.is_fresh(now) || !is_compared_exactly || entry.sliced_length().is_some() {
            return None;
        }

        let target = request::member(self.route, self.set, &entry.target);
        let status = CacheStatus::hit(CacheResult::Hit, freshness.ttl_seconds(now));
        Some(CacheResponse::of(
            deliver::from_entry(exchange, entry, freshness.age(now)),
            target,
            status,
        ))
    }

    /// Serves a request that the fast path, `hit`, could not answer. `Set-Cookie` is filtered only
    /// here, because stored responses never have it.
    async fn miss(
        self,
        cache: &Arc<Cache>,
        exchange: &Exchange,
        removed_cookies: Option<RemovedCookies>,
    ) -> CacheResponse {
        let counters = self.route.payload.stats.counters.cache();
        let has_only_cookies = self.credentials == Credentials::Cookie;
        let mut served = sliced_body::serve(cache, exchange, self.into_request(exchange)).await;

        if let (Some(removed), Ok(response)) = (removed_cookies, &mut served.result) {
            removed.prevent_overwriting(response.headers_mut(), counters);
        }

        if has_only_cookies
            && matches!(served.status.unstored, Some(Unstored::Credentials | Unstored::VaryCookie))
        {
            counters.count_cookie_miss();
        }

        served
    }

    fn into_request(self, exchange: &Exchange) -> KeyedRequest {
        let uri = &exchange.parts.uri;
        let url = exchange.url();
        let query = key::kept_query(self.settings, uri);
        let rule = self.route.matched().id.clone();

        KeyedRequest {
            key: self.key,
            resource: Resource::new(rule, &url.authority.host, &url.path, query.as_deref())
                .ignoring(&self.settings.ignore_query),
            credentials: self.credentials,
            settings: self.settings.clone(),
            set: self.set,
            named_target: None,
            revalidates: false,
            allows_stale_while_revalidate: true,
            allows_stale_on_stall: true,
            slice: None,
        }
    }
}
