//! Runs the `dispatch` filter, and prepares a request for the `replay` filter.
//!
//! Invariant: a dispatched request has a route with only the targets of its cell. Retries, hedges,
//! probes and failover choose among the targets of a route, so none of them can leave the cell.

use std::sync::Arc;

use tradewind_model::ids::RuleId;
use tradewind_model::reports::rule_counts::RuleCounter;
use tradewind_rules::filters::ReceivedRequest;
use tradewind_rules::filters::delegation::{Delegation, Trigger};
use tradewind_rules::filters::header_removal::remove_matching;
use tradewind_rules::filters::header_spelling::is_read_as;
use tradewind_rules::filters::request_key::HeaderKey;

use crate::exchange::Exchange;
use crate::routes::active::ActiveRoute;
use crate::transport::failure::{DelegationFault, RequestFailure};

/// The failure of a request whose internal rule is missing, not active at this node, or not open to
/// the rule that has matched.
pub(super) const NO_INTERNAL_RULE: RequestFailure = RequestFailure::NotDelegated(
    DelegationFault::Unavailable,
    "the internal rule for this request is not available",
);

/// The failure of a request whose identity names a cell that the rule does not list.
const UNLISTED_CELL: RequestFailure = RequestFailure::NotDelegated(
    DelegationFault::Unavailable,
    "no rule is listed for the client's cell",
);

/// Delegates the request to its cell, or removes the headers that only a replay may set.
#[inline]
pub(crate) fn prepare(exchange: &mut Exchange) -> Result<(), RequestFailure> {
    match exchange.filters().and_then(|filters| filters.delegation.clone()) {
        Some(settings) => apply(exchange, &settings),
        None => Ok(()),
    }
}

fn apply(exchange: &mut Exchange, settings: &Delegation) -> Result<(), RequestFailure> {
    let key = match &settings.trigger {
        Trigger::Dispatch(key) => key,
        Trigger::Replay(headers) => {
            remove_matching(&mut exchange.parts.headers, |name| {
                headers.request().iter().any(|own| is_read_as(name.as_str(), own.as_str()))
            });
            exchange.replaying = Some(Box::default());
            return Ok(());
        }
    };

    let entry = exchange.route.as_ref().ok_or(RequestFailure::NoRoute)?;
    let cell = cell_of(entry, settings, key, &exchange.received());
    if cell == Err(UNLISTED_CELL) {
        let name = exchange.received().items(key.header().as_str()).into_key();
        exchange.recorder.unlisted("dispatch", &name.unwrap_or_default());
    }

    let Some(cell) = cell? else { return Ok(()) };
    let route = internal_route(exchange, entry, cell)?;
    entry.payload.stats.counters.count(RuleCounter::Dispatches);
    exchange.delegate(route);
    Ok(())
}

/// The rule of the request's cell. `None` if the request has no value for `key`, and is left to the
/// targets of `entry`.
pub(super) fn cell_of<'s>(
    entry: &ActiveRoute,
    settings: &'s Delegation,
    key: &HeaderKey,
    request: &ReceivedRequest<'_>,
) -> Result<Option<&'s RuleId>, RequestFailure> {
    let key = entry.payload.policy.filters.effective_key(key);
    let is_authenticated = matches!(key, HeaderKey::Identity(_));
    // A rule whose pools are empty still has targets of its own, which are merely unavailable.
    let has_targets = !entry.payload.upstreams.is_empty() || entry.rule.pools.is_some();

    match key.value(request) {
        Ok(Some(value)) if let Some(cell) = settings.rule_for(&value) => Ok(Some(cell)),
        Ok(Some(_)) if is_authenticated => Err(UNLISTED_CELL),
        // Any client can make up a value, so this is a refusal and not a failure.
        Ok(Some(_)) => Err(DelegationFault::NotFound.because("the header names an unknown cell")),
        Ok(None) if has_targets => Ok(None),
        Ok(None) if is_authenticated => {
            Err(DelegationFault::Forbidden.because("the client's identity does not name a cell"))
        }
        Ok(None) => {
            Err(DelegationFault::NotFound.because("the header that selects the cell is missing"))
        }
        Err(_) if is_authenticated => Err(DelegationFault::Forbidden
            .because("the client's identity does not name exactly one cell")),
        Err(_) => Err(RequestFailure::BadRequest("the header that selects the cell is repeated")),
    }
}

/// The route of a request that `entry` delegates to the rule `id`.
pub(super) fn internal_route(
    exchange: &Exchange,
    entry: &Arc<ActiveRoute>,
    id: &RuleId,
) -> Result<Arc<ActiveRoute>, RequestFailure> {
    let routes = exchange.worker.routes.load();
    let sites = routes.sites_at(exchange.client.port, &exchange.url().authority.host);
    routes.delegated(entry, &sites, id).ok_or(NO_INTERNAL_RULE)
}

/// Whether a `mirror` or `forwardAuth` filter of `owner`, a rule or site, may send requests to `used`.
pub(super) fn may_use<'o>(used: &ActiveRoute, owner: impl FnOnce() -> &'o RuleId) -> bool {
    used.rule.internal.is_none() || used.rule.is_internal_to(owner())
}
