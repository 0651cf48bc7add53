//! Refuses requests of clients that have reached a limit of their rule.

use std::time::Duration;

use super::limiter::RateLimiter;
use crate::proxy::exchange::Exchange;
use crate::proxy::transport::failure::{Failure, Quota};

/// Counts a request for the limits of its rule; fails, and uses none of them, if one is reached.
pub(crate) fn count(limiter: &RateLimiter, exchange: &Exchange) -> Result<(), Failure> {
    let Some(filters) = exchange.filters() else { return Ok(()) };
    if filters.limits.is_empty() {
        return Ok(());
    }
    let request = exchange.received();
    let limits = filters.limits.applying(&exchange.input);
    let clients = limits.map(|limit| (limit, limit.client(&request)));
    limiter.admit(clients, &exchange.worker.clock).map_err(|(limit, wait)| {
        Failure::Limited(Quota {
            count: limit.count,
            window: whole_seconds(limit.window),
            wait: whole_seconds(wait).max(1),
        })
    })
}

/// Rounds up.
fn whole_seconds(time: Duration) -> u32 {
    u32::try_from(time.as_secs() + u64::from(time.subsec_nanos() > 0)).unwrap_or(u32::MAX)
}
