//! Serves the cache misses of child nodes. The child's side is in `forward/paths/by_parent.rs`.
//!
//! Invariant: requests from child nodes never have the same cache key as requests from this node's
//! own clients. They therefore never wait for a fetch that goes to another parent, and a child
//! cannot store a response for this node's own clients.

use std::sync::Arc;
use std::time::Duration;

use http::Response;
use http::header::{HeaderMap, HeaderName};
use http::uri::PathAndQuery;
use tokio::time::{Instant, timeout};
use tradewind_matching::table::Matched;
use tradewind_model::protocol::required_purges::RequiredPurges;
use tradewind_model::reports::cache_traffic::CacheResult;
use tradewind_model::rule::cache::CacheFilter;
use tradewind_model::rule::ports::RulePorts;

use super::bypass::Bypass;
use super::parent_query::ParentQuery;
use super::request::KeyedRequest;
use super::served::CacheResponse;
use super::sliced_body;
use super::state::Cache;
use super::store::CacheKey;
use crate::cache::policy::credentials::Credentials;
use crate::cache::policy::unstored::Unstored;
use crate::exchange::Exchange;
use crate::exchange::body::response::ProxyBody;
use crate::forward::for_node;
use crate::routes::active::ActiveRoute;
use crate::transport::failure::RequestFailure;
use crate::transport::fields::parent_headers;
use crate::transport::fields::parent_headers::ParentResult;
use crate::transport::fields::relay_headers::{self, RelayFailure};

/// How long a parent waits for a purge that the child has already applied. Most purges arrive
/// within this time.
const PURGE_WAIT: Duration = Duration::from_millis(100);

/// The request headers that a parent adds to its cache key, because targets build the URLs in their
/// responses from them.
const KEYED_FIELDS: [&str; 3] = ["x-forwarded-host", "x-forwarded-proto", "x-forwarded-prefix"];

/// A child node's cache miss that this node may serve as its parent.
pub(crate) struct ChildRequest {
    /// The rule, combined with the sites of the request's host.
    pub(crate) route: Arc<ActiveRoute>,
    /// The target that the child has chosen, as an index into the rule's targets.
    pub(crate) target: usize,
    query: ParentQuery,
    required: RequiredPurges,
}

impl ChildRequest {
    /// Parses the request of a child node. Returns `None` unless the request is meant for a parent,
    /// and this node's own copy of the rule has a cache and allows the target.
    pub(crate) fn of(exchange: &Exchange) -> Option<ChildRequest> {
        let headers = &exchange.parts.headers;
        let query = text(headers, &parent_headers::CACHE)?;
        let required = RequiredPurges::parse(text(headers, &parent_headers::PURGED)?)?;
        let (rule, target) = for_node::own_target(exchange)?;
        let query = ParentQuery::parse(query, &rule.id)?;

        let routes = exchange.worker.routes.load();
        // Find a port on which the rule has a cache. Any such port will do, because the child's key
        // already includes the client's port.
        let route = RulePorts::of(&rule.rule).names().find_map(|port| {
            let matched = Some(Matched { route: &rule, alternative: 0, prefix: None });
            let mut held = None;
            let sites = routes.sites_at(Some(port), &query.resource.host);
            let route = routes.with_sites(&sites, &Default::default(), matched, &mut held)?.route;
            let has_cache = route.payload.policy.filters.cache.all().any(|settings| !settings.off);
            has_cache.then(|| route.clone())
        })?;

        if Bypass::of(exchange).is_some() {
            return None;
        }
        Some(ChildRequest { route, target, query, required })
    }

    /// Waits up to `PURGE_WAIT` for this node to apply all purges that the child has applied. If
    /// this returns false, the request must not use the cache.
    pub(crate) async fn has_purges(&self, exchange: &Exchange) -> bool {
        let mut applied = exchange.worker.relaying.purges.subscribe();
        let caught_up = applied.wait_for(|applied| self.required.is_met_by(&applied.positions));
        matches!(timeout(PURGE_WAIT, caught_up).await, Ok(Ok(_)))
    }

    /// Responds from the cache, or fetches the response. The exchange's route and outgoing URL must
    /// be set.
    pub(crate) async fn serve(
        self,
        cache: &Arc<Cache>,
        exchange: &Exchange,
    ) -> Result<Response<ProxyBody>, RelayFailure> {
        // Describe the request with the cache settings that the child has sent.
        let ChildRequest { route, target, query, .. } = self;
        let ParentQuery { ttl, stale_if_error, .. } = query;
        let request = KeyedRequest {
            key: key_at_parent(&query, exchange),
            credentials: Credentials::of(&exchange.parts.headers, query.is_authenticated),
            settings: Arc::new(CacheFilter { ttl, stale_if_error, ..CacheFilter::default() }),
            set: route.payload.upstreams[target].set,
            named_target: Some(target),
            revalidates: query.revalidates,
            // Send no stale response while revalidating. If a soft purge has made it stale, the
            // child could not tell.
            allows_stale_while_revalidate: false,
            allows_stale_on_stall: !query.has_stale,
            resource: query.resource,
            slice: None,
        };

        let begun = Instant::now();
        let CacheResponse { result, target, status, .. } =
            sliced_body::serve(cache, exchange, request).await;
        exchange.recorder.cache(status.result, status.unstored.map(Unstored::name));
        let mut response = result.map_err(to_relay_failure)?;

        // Report to the child how the response was obtained, and from which target.
        let result = match status.result {
            CacheResult::Stale if status.hides_failure => ParentResult::Stale,
            CacheResult::Stale => ParentResult::Stalled,
            CacheResult::Hit | CacheResult::Collapsed => ParentResult::Hit,
            _ => ParentResult::Miss,
        };

        let upstream = target.and_then(|target| route.payload.upstreams.get(target));
        upstream
            .and_then(|upstream| result.write(&upstream.known.text, response.headers_mut()))
            .ok_or(RelayFailure::Relay)?;
        let net_ms = upstream.map_or(0.0, |upstream| upstream.known.cell.net_ms());
        let service = begun.elapsed().saturating_sub(Duration::from_secs_f64(net_ms / 1e3));
        relay_headers::set_waited(response.headers_mut(), service);
        status.append_to(&exchange.worker.node, response.headers_mut());
        Ok(response)
    }
}

/// Computes the parent's key from the child's key and the request that this node actually sends. A
/// child therefore cannot store one URL's response under another URL's key, or hide a response from
/// purges.
fn key_at_parent(query: &ParentQuery, exchange: &Exchange) -> CacheKey {
    let mut hasher = blake3::Hasher::new_derive_key("tradewind/cache/parent/v1");
    let mut add = |part: &[u8]| _ = hasher.update(&part.len().to_le_bytes()).update(part);

    let resource = &query.resource;
    add(&query.key.0);
    add(resource.rule.as_str().as_bytes());
    add(resource.host.as_bytes());
    add(resource.path.as_bytes());
    add(resource.query.as_deref().unwrap_or_default().as_bytes());
    add(resource.ignored.as_bytes());

    let outgoing = &exchange.outgoing;
    add(outgoing.host.as_ref().map_or(&[], |host| host.as_bytes()));
    add(outgoing.uri.path_and_query().map_or("", PathAndQuery::as_str).as_bytes());
    for name in KEYED_FIELDS {
        for value in exchange.parts.headers.get_all(name) {
            add(name.as_bytes());
            add(value.as_bytes());
        }
    }

    CacheKey(*hasher.finalize().as_bytes())
}

/// Converts the failure of a fetch into the failure that is reported to the child node. `unsent`
/// means that the request never reached the target, so the child then tries the target directly.
fn to_relay_failure(failure: RequestFailure) -> RelayFailure {
    let unsent = matches!(
        failure,
        RequestFailure::NoTarget
            | RequestFailure::NameUnknown
            | RequestFailure::AddressRefused
            | RequestFailure::ConnectRefused
            | RequestFailure::ConnectTimeout
            | RequestFailure::TlsFailed
            | RequestFailure::TlsCertificate
    );

    match failure {
        RequestFailure::Overloaded | RequestFailure::ShareUsed(_) | RequestFailure::Internal => {
            RelayFailure::Relay
        }
        failure => RelayFailure::Target { failure, unsent },
    }
}

fn text<'h>(headers: &'h HeaderMap, name: &HeaderName) -> Option<&'h str> {
    headers.get(name)?.to_str().ok()
}
