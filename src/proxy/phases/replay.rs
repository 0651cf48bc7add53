//! Runs the `replay` filter: resends a request to where its target says that it belongs.
//!
//! Each leg is an ordinary request with its own plan. The target's header promises that the request
//! had no effect, so a replay uses no retry. Later legs count as writes, and bypass the cache.

use std::sync::Arc;

use http::Response;
use http::header::{HeaderMap, HeaderValue};
use tradewind_model::reports::latency::Availability;
use tradewind_model::reports::rule_counts::RuleCounter;
use tradewind_rules::filters::delegation::{Delegation, ReplayHeaders};
use tradewind_rules::filters::replay_header::{ReplayInstruction, asks_for_replay, instructions};

use super::{affinity, delegation, rewrite};
use crate::cache::{self, Cache};
use crate::exchange::Exchange;
use crate::exchange::body::response::ProxyBody;
use crate::exchange::instance::Instance;
use crate::forward::attempts;
use crate::routes::active::ActiveRoute;
use crate::routes::route_targets::RouteTargets;
use crate::transport::failure::{DelegationFault, RequestFailure};

/// Two replays let a replica name an old primary, which then names the current one.
const MAX_REPLAYS: u8 = 2;

/// Forwards a request, and follows its replays until a target responds for the client.
pub(crate) async fn serve(
    cache: &Arc<Cache>,
    exchange: &mut Exchange,
) -> Result<Response<ProxyBody>, RequestFailure> {
    let entry = exchange.route.clone().ok_or(RequestFailure::NoRoute)?;
    let settings =
        entry.payload.policy.filters.delegation.as_deref().ok_or(RequestFailure::Internal)?;
    let headers = settings.replay_headers().ok_or(RequestFailure::Internal)?;

    // The cache removes cookies and query parameters, which a replay has to restore.
    let has_cache = cache::phase::is_configured(exchange);
    let mut original =
        has_cache.then(|| (exchange.parts.headers.clone(), exchange.outgoing.clone()));

    loop {
        let response = if has_cache {
            cache::phase::serve(cache, exchange).await?
        } else {
            attempts::forward(exchange).await?
        };
        if !asks_for_replay(response.headers(), &headers.response) {
            return Ok(response);
        }

        let (head, _) = response.into_parts();
        if let Some(original) = original.take() {
            (exchange.parts.headers, exchange.outgoing) = original;
        }
        begin_replay(exchange, (&entry, settings, headers), &head.headers)?;
    }
}

/// Points the request at the destination that the `response` headers name.
fn begin_replay(
    exchange: &mut Exchange,
    (entry, settings, headers): (&Arc<ActiveRoute>, &Delegation, &ReplayHeaders),
    response: &HeaderMap,
) -> Result<(), RequestFailure> {
    let invalid = |why| DelegationFault::Invalid.because(why);
    let mut values = instructions(response, &headers.response);
    let value = values.next().ok_or(RequestFailure::Internal)?;
    let instruction = ReplayInstruction::parse(value.as_bytes()).map_err(invalid)?;
    if values.next().is_some() {
        return Err(invalid("the replay header is repeated"));
    }

    let replaying = exchange.replaying.as_ref().ok_or(RequestFailure::Internal)?;
    if replaying.count >= MAX_REPLAYS {
        return Err(DelegationFault::Loop.because("the request was replayed too many times"));
    }
    let instance =
        instruction.instance.map(|name| Instance::new(name, instruction.allows_other_target));
    let route = destination(exchange, entry, settings, &instruction.names, instance.as_ref())?;
    if let Some(instance) = &instance {
        // Waiting helps a missing instance, but not an ambiguous one.
        instance.find(&route)?;
    }
    replaying.body()?;

    let source = source_value(exchange, instruction.state).ok_or(RequestFailure::Internal)?;
    exchange.added_headers.retain(|(name, _)| *name != headers.source);
    exchange.added_headers.push((headers.source.clone(), source));

    entry.payload.stats.counters.count(RuleCounter::Replays);
    exchange.replay(route, instance);
    rewrite::choose_host(exchange);
    affinity::set_hash_key(exchange);
    Ok(())
}

/// The route of the first of `names` that has an available target, or else of the first that exists.
/// The routes that have the `instance` come first, and exclude the others if it is required.
///
/// Without names, the request stays with the rule that has matched it.
fn destination(
    exchange: &Exchange,
    entry: &Arc<ActiveRoute>,
    settings: &Delegation,
    names: &[&str],
    instance: Option<&Instance>,
) -> Result<Arc<ActiveRoute>, RequestFailure> {
    if names.is_empty() {
        return Ok(entry.clone());
    }

    let ids = Vec::from_iter(names.iter().filter_map(|name| settings.rule_for(name.as_bytes())));
    if ids.is_empty() {
        exchange.recorder.unlisted("replay", names[0]);
        return Err(
            DelegationFault::Invalid.because("the replay header has no name that the rule lists")
        );
    }
    let routes = ids.into_iter().flat_map(|id| delegation::internal_route(exchange, entry, id));
    let mut routes = Vec::from_iter(routes);

    let has_instance = |route: &Arc<ActiveRoute>| {
        instance.is_some_and(|it| route.payload.upstreams.iter().any(|target| it.matches(target)))
    };
    if instance.is_some_and(|it| !it.allows_other_target) && routes.iter().any(has_instance) {
        routes.retain(has_instance);
    }
    routes.sort_by_key(|route| !has_instance(route));

    let now = exchange.worker.clock.now();
    let is_available = |route: &&Arc<ActiveRoute>| {
        let cells = route.payload.cells();
        route.payload.upstreams.iter().any(|target| {
            let availability = target.availability(&cells, now);
            target.weight > 0 && !matches!(availability, Availability::Down | Availability::Ejected)
        })
    };
    routes.iter().find(is_available).or(routes.first()).cloned().ok_or(delegation::NO_INTERNAL_RULE)
}

/// Describes a replay to the next target: the region of the target that asked for it, the time in
/// microseconds, and that target's `state`.
fn source_value(exchange: &Exchange, state: Option<&str>) -> Option<HeaderValue> {
    let route = exchange.recorder.route()?;
    let target =
        exchange.recorder.responding_target().filter(|at| *at < route.payload.upstreams.len());
    let region =
        target.map(|index| route.target(index).region.as_str()).filter(|it| !it.is_empty());
    let region = region.unwrap_or(&exchange.worker.relaying.region);

    let micros = exchange.worker.clock.wall().0 * 1_000;
    let state = state.map(|state| format!(";state={state}")).unwrap_or_default();
    HeaderValue::from_bytes(format!("region={region};t={micros}{state}").as_bytes()).ok()
}
