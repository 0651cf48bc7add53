//! An idle HTTP/1.1 connection in the pool. Checking it reveals the target's idle timeout.

use std::time::{Duration, Instant};

use crate::upstream::endpoint::Learned;
use crate::upstream::http1::connection::Http1Connection;
use crate::upstream::idle_budget::IdleGuard;
use crate::upstream::idle_limit::IdleLimit;

/// How long a connection may be idle: less than the keep-alive timeout of common servers.
pub(super) const IDLE_AGE: Duration = Duration::from_secs(55);

pub(super) struct IdleConnection {
    pub(super) connection: Box<Http1Connection>,
    pub(super) since: Instant,
    /// Whether the connection was opened in advance, and has carried no request.
    pub(super) is_spare: bool,
    _counted: IdleGuard,
}

impl IdleConnection {
    pub(super) fn new(
        connection: Box<Http1Connection>,
        since: Instant,
        is_spare: bool,
        counted: IdleGuard,
    ) -> IdleConnection {
        IdleConnection { connection, since, is_spare, _counted: counted }
    }

    pub(super) fn idle_time(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.since)
    }

    /// For how much longer the connection may be used.
    pub(super) fn time_left(&self, now: Instant) -> Duration {
        let oldest = self.since + IDLE_AGE;
        let until = self.connection.reuse_limits.until().map_or(oldest, |it| it.min(oldest));
        until.saturating_duration_since(now)
    }

    /// Whether a request that is sent after this `idle` time should arrive before the target closes
    /// the connection. `repeatable` is whether the request may be retried otherwise.
    pub(super) fn is_safe(&self, learned: &Learned, repeatable: bool, idle: Duration) -> bool {
        self.connection.reuse_limits.announced().is_some()
            || idle_limit(learned, self.is_spare).allows(
                idle,
                self.connection.round_trip,
                repeatable,
            )
    }

    /// Returns whether the connection is still usable, and records whether the target has closed it.
    pub(super) fn check(&mut self, learned: &Learned, now: Instant) -> bool {
        self.check_after(self.idle_time(now), learned, now)
    }

    /// Like `check`, for a caller that has already computed the `idle` time.
    pub(super) fn check_after(&mut self, idle: Duration, learned: &Learned, now: Instant) -> bool {
        if idle >= IDLE_AGE || !self.connection.may_be_reused(now) {
            return false;
        }

        let limit = idle_limit(learned, self.is_spare);
        let is_open = self.connection.is_ready();
        if is_open {
            limit.survived(idle);
        } else {
            limit.closed(idle);
        }
        is_open
    }
}

/// The estimate that applies to an idle connection. Servers have a separate timeout for the first
/// request.
#[inline]
pub(super) fn idle_limit(learned: &Learned, is_spare: bool) -> &IdleLimit {
    if is_spare { &learned.warmth().first_request_limit } else { &learned.idle_limit }
}
