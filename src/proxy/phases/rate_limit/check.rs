//! Refuses requests of clients that have reached a limit of their rule.

use std::time::Duration;

use tradewind_model::reports::clients::ClientSample;
use tradewind_model::reports::traffic::RefusedClient;
use tradewind_model::rule::rate_limit::RateLimit;
use tradewind_rules::filters::{ActiveFilters, ActiveLimit, Allowance};

use super::limiter::{RateLimiter, ReachedLimit};
use crate::exchange::Exchange;
use crate::phases::refusal;
use crate::transport::failure::{Quota, RequestFailure};

/// Charges a request to the rate limits that precede authentication.
#[inline]
pub(crate) fn count(limiter: &RateLimiter, exchange: &Exchange) -> Result<(), RequestFailure> {
    match exchange.filters().filter(|filters| !filters.limits.is_empty()) {
        Some(filters) => charge(limiter, exchange, filters, false),
        None => Ok(()),
    }
}

/// Charges a request to the rate limits with `key.identity`.
#[inline]
pub(crate) fn count_identity(
    limiter: &RateLimiter,
    exchange: &Exchange,
) -> Result<(), RequestFailure> {
    match exchange.filters().filter(|it| it.limits.all().any(ActiveLimit::needs_identity)) {
        Some(filters) => charge(limiter, exchange, filters, true),
        None => Ok(()),
    }
}

/// Charges a request to the limits of one of the two phases. If any of them is reached, the request
/// fails and is charged to none of them.
fn charge(
    limiter: &RateLimiter,
    exchange: &Exchange,
    filters: &ActiveFilters,
    is_authenticated: bool,
) -> Result<(), RequestFailure> {
    let request = exchange.received();
    let tenant = exchange.recorder.tenant().map(|it| &**it);
    let limits = || {
        let applying = filters.limits.applying(&exchange.input);
        applying.filter(|it| it.needs_identity() == is_authenticated)
    };
    let mut key = None;
    let mut client_of = |limit: &ActiveLimit| {
        let client = (!limit.exempts(&request)).then(|| limit.client(&request, tenant))?;
        key.get_or_insert_with(|| client.key_hash());
        Some(client)
    };

    // Concurrent requests are counted first, because only that can be undone.
    let mut permits = Vec::new();
    let opened = limits().try_for_each(|limit| {
        if let Allowance::InFlight(most) = limit.allowance
            && let Some(client) = client_of(limit)
        {
            permits.extend(limiter.open(limit, most, &client)?);
        }
        Ok(())
    });
    let rates = limits().filter_map(|limit| Some((limit, limit.rate()?, client_of(limit)?)));
    let admitted = opened.and_then(|()| limiter.admit(rates, &exchange.worker.clock));
    if admitted.is_ok() && !permits.is_empty() {
        exchange.recorder.keep(permits);
    }

    if let (Some(route), Some(key)) = (&exchange.route, key) {
        let entry = ClientSample::entry(refusal::counted_address(exchange), key, admitted.is_err());
        route.payload.stats.counters.limited_clients().insert(entry);
    }

    admitted.map_err(|ReachedLimit { limit, client, wait }| {
        refusal::record_rate_limit(exchange, limit, &client);
        let exceeded = limit.rate().map(|rate| RequestFailure::Limited(quota(rate, wait)));
        exceeded.unwrap_or(RequestFailure::ClientFull)
    })
}

/// Lists the request's tenant among the refused clients, if its rule's queue has refused it for the
/// sake of other tenants.
#[cold]
pub(crate) fn report_queue_refusal(
    limiter: &RateLimiter,
    exchange: &Exchange,
    failure: RequestFailure,
) {
    if failure == RequestFailure::FairShare
        && let Some((route, tenant)) = exchange.route.as_ref().zip(exchange.recorder.tenant())
    {
        limiter.refusals().count_client(&route.id, RefusedClient::QUEUE, false, tenant);
    }
}

/// The quota that is reported to a client that has reached a limit.
pub(crate) fn quota(limit: RateLimit, wait: Duration) -> Quota {
    Quota {
        count: limit.count,
        window: whole_seconds(limit.window),
        wait: whole_seconds(wait).max(1),
    }
}

/// Rounds a duration up to whole seconds.
fn whole_seconds(time: Duration) -> u32 {
    u32::try_from(time.as_secs() + u64::from(time.subsec_nanos() > 0)).unwrap_or(u32::MAX)
}
