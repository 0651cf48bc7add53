//! An idle HTTP/1.1 connection in the pool. Checking it reveals the target's idle timeout.

use std::time::{Duration, Instant};

use crate::upstream::http1::connection::Http1Connection;
use crate::upstream::idle_budget::IdleGuard;
use crate::upstream::idle_limit::IdleLimit;

/// How long a connection may be idle: less than the keep-alive timeout of common servers.
pub(super) const IDLE_AGE: Duration = Duration::from_secs(55);

pub(super) struct IdleConnection {
    pub(super) connection: Box<Http1Connection>,
    since: Instant,
    _counted: IdleGuard,
}

impl IdleConnection {
    pub(super) fn new(connection: Box<Http1Connection>, counted: IdleGuard) -> IdleConnection {
        IdleConnection { connection, since: Instant::now(), _counted: counted }
    }

    pub(super) fn idle_time(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.since)
    }

    /// Whether a request that is sent after this `idle` time should arrive before the target closes
    /// the connection. `repeatable` is whether the request may be retried otherwise.
    pub(super) fn is_safe(&self, limit: &IdleLimit, repeatable: bool, idle: Duration) -> bool {
        self.connection.has_announced_limit()
            || limit.allows(idle, self.connection.round_trip, repeatable)
    }

    /// Returns whether the connection is still usable, and records in `limit` whether the target
    /// has closed it.
    pub(super) fn check(&mut self, limit: &IdleLimit, now: Instant) -> bool {
        self.check_after(self.idle_time(now), limit, now)
    }

    /// Like `check`, for a caller that has already computed the `idle` time.
    pub(super) fn check_after(&mut self, idle: Duration, limit: &IdleLimit, now: Instant) -> bool {
        if idle >= IDLE_AGE || !self.connection.may_be_reused(now) {
            return false;
        }

        let is_open = self.connection.is_ready();
        if is_open {
            limit.survived(idle);
        } else {
            limit.closed(idle);
        }
        is_open
    }
}
