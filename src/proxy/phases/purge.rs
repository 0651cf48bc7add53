//! Turns a `PURGE` request into a purge for the fleet, where a `cache` filter has `purgeFrom`.
//!
//! `purgeFrom` alone decides which clients may purge, because applications send `PURGE` without
//! credentials.

use std::net::IpAddr;
use std::sync::Arc;

use http::{Method, Response};
use tradewind_matching::matcher::MatchInput;
use tradewind_model::network::Network;
use tradewind_model::protocol::purge::Purge;
use tradewind_model::rule::HostPattern;
use tradewind_rules::syntax::text::host_pattern;

use crate::cache::policy::purge_request;
use crate::exchange::Exchange;
use crate::exchange::body::response::ProxyBody;
use crate::exchange::reply::LocalReply;
use crate::exchange::url::RequestUrl;
use crate::phases::route;
use crate::routes::active::ActiveRoute;
use crate::routes::sites::Routes;
use crate::transport::failure::RequestFailure;

pub(crate) const METHOD: &str = "PURGE";

/// Answers a `PURGE` request if `purgeFrom` is set for its URL. The future does not yield before
/// the purges are queued.
#[inline]
pub(crate) async fn answer(exchange: &mut Exchange) -> Result<(), LocalReply> {
    if exchange.parts.method != METHOD {
        return Ok(());
    }
    Box::pin(issue(exchange)).await
}

/// The rule that matches a GET of this URL with either scheme, if that rule or its sites have
/// `purgeFrom`.
pub(super) fn rule_for(
    routes: &Routes,
    url: &RequestUrl<'_>,
    asked: &MatchInput<'_>,
) -> Option<Arc<ActiveRoute>> {
    let sites = routes.sites_at(asked.port, asked.host);
    ["https", "http"].into_iter().find_map(|scheme| {
        let url = RequestUrl { scheme, ..url.clone() };
        let method = Method::GET;
        let get = MatchInput { scheme, method: method.as_str(), ..*asked };
        let matched = route::rule_for(routes, &url, &method, &get);

        let mut held = None;
        let route = routes.with_sites(&sites, &Default::default(), matched, &mut held)?.route;
        let takes_purges = networks(route).next().is_some();
        takes_purges.then(|| route.clone())
    })
}

/// Whether this client may purge.
pub(super) fn allows(route: &ActiveRoute, client: IpAddr) -> bool {
    networks(route).any(|network| network.contains(client))
}

/// The networks in the route's `purgeFrom` lists. A filter's `when` is ignored, because it
/// describes the requests to cache, not `PURGE` requests.
fn networks(route: &ActiveRoute) -> impl Iterator<Item = &Network> {
    route.payload.policy.filters.cache.all().flat_map(|settings| &settings.purge_from)
}

async fn issue(exchange: &mut Exchange) -> Result<(), LocalReply> {
    let url = exchange.url();
    let asked = exchange.match_input(&url);
    let Some(route) = rule_for(&exchange.worker.routes.load(), &url, &asked) else { return Ok(()) };

    exchange.input = route.payload.policy.filters.input(&asked, None);
    exchange.set_route(route.clone());

    let client = exchange.client_address();
    if !allows(&route, client) {
        return Err(RequestFailure::PurgeDenied.into());
    }

    let purges = purges_of(exchange)?;
    let queue =
        exchange.worker.relaying.purge_queue.as_ref().ok_or(RequestFailure::PurgeUnavailable)?;
    queue.admit(&route.id, exchange.worker.clock.now())?;
    queue.issue(purges).await?;

    Err(Response::new(ProxyBody::empty()).into())
}

fn purges_of(exchange: &Exchange) -> Result<Vec<Purge>, RequestFailure> {
    let url = exchange.url();
    let Ok(host @ HostPattern::Exact(_)) = host_pattern(&url.authority.host) else {
        return Err(RequestFailure::BadRequest("a purge request must specify a single host name"));
    };

    let scopes = purge_request::scopes(&url.path, url.uri.query(), &exchange.parts.headers);
    let purge = |(scope, soft)| Purge {
        hosts: vec![host.clone()],
        scope,
        soft,
        author: format!("PURGE from {}", exchange.client_address()),
        rule_prefixes: Vec::new(),
    };
    Ok(scopes.map_err(RequestFailure::BadRequest)?.into_iter().map(purge).collect())
}
