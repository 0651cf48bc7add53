//! Learns how long a target keeps an idle connection open.
//!
//! A request fails if the target closes the connection just as it is sent. A request that cannot be
//! retried therefore uses a connection only if other connections have survived a longer idle time.
//! Pooled connections keep updating the estimate, so it soon recovers from a restart of the target.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32};
use std::time::Duration;

/// The estimate of one target's idle timeout, shared by all traffic threads.
#[derive(Debug, Default)]
pub(crate) struct IdleLimit {
    /// The longest idle time that a connection has survived, in milliseconds.
    survived: AtomicU32,
    /// The idle timeout that a rule configures, in milliseconds, or 0 if there is none.
    stated: AtomicU32,
    /// Whether the target has closed a connection within the idle time that is assumed safe for all
    /// targets.
    closes_early: AtomicBool,
}

/// The round-trip time of a connection.
///
/// The target sees a connection idle for one round trip longer than this node does: from sending a
/// response until the next request arrives.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RoundTrip {
    /// The duration of the TCP handshake. It excludes any distance behind a tunnel or TCP proxy.
    pub(crate) connect: Duration,
    /// The shortest response time so far, which covers the whole distance to the target.
    fastest_response: Duration,
}

impl IdleLimit {
    /// Sets or clears the idle timeout that a rule configures for the target.
    pub(crate) fn set_configured(&self, limit: Option<Duration>) {
        self.stated.store(limit.map_or(0, millis), Relaxed);
    }

    /// Whether a request may use a connection that has been idle for `idle`. `repeatable` is
    /// whether the request may be retried.
    pub(crate) fn allows(&self, idle: Duration, round_trip: RoundTrip, repeatable: bool) -> bool {
        let stated = self.stated.load(Relaxed);
        if stated > 0 {
            return millis(idle + round_trip.connect) + MARGIN_MS.min(stated / 2) < stated;
        }

        if repeatable {
            return true;
        }

        let arrives = millis(idle + round_trip.longest());
        let is_expected_open = millis(idle) <= BUSY_IDLE_MS || arrives <= ASSUMED_SAFE_IDLE_MS;
        is_expected_open && !self.closes_early.load(Relaxed)
            || arrives <= self.survived.load(Relaxed) / 10 * 9
    }

    /// Records that a connection was still open after this idle time.
    pub(crate) fn survived(&self, idle: Duration) {
        let idle = millis(idle);
        // The value rarely changes and all threads read it, so needless writes are avoided.
        if idle > self.survived.load(Relaxed) {
            self.survived.fetch_max(idle, Relaxed);
        }
    }

    /// Records that the target has closed a connection within this idle time.
    pub(crate) fn closed(&self, idle: Duration) {
        let idle = millis(idle);
        if idle <= self.survived.load(Relaxed) {
            self.survived.fetch_min(idle / 2, Relaxed);
        }

        if idle <= ASSUMED_SAFE_IDLE_MS {
            self.closes_early.store(true, Relaxed);
        }
    }
}

impl RoundTrip {
    pub(crate) fn new(connect: Duration) -> RoundTrip {
        RoundTrip { connect, fastest_response: MAX_HIDDEN_ROUND_TRIP }
    }

    /// Records the time from a request to the head of its response.
    pub(crate) fn responded(&mut self, after: Duration) {
        self.fastest_response = self.fastest_response.min(after);
    }

    /// Returns an upper bound on the round trip to the target.
    fn longest(self) -> Duration {
        self.connect.max(self.fastest_response)
    }
}

fn millis(time: Duration) -> u32 {
    u32::try_from(time.as_millis()).unwrap_or(u32::MAX)
}

/// The idle time that is assumed safe for every target, in milliseconds. It is a quarter of the
/// shortest common timeout.
const ASSUMED_SAFE_IDLE_MS: u32 = 250;
/// The idle time that is assumed safe at any distance, in milliseconds. It lets a busy client of a
/// distant or slow target reuse its connections.
const BUSY_IDLE_MS: u32 = 100;
/// How long before a configured timeout a request must arrive, in milliseconds. The margin is
/// capped at half of the timeout.
const MARGIN_MS: u32 = 1_000;
/// The longest response time that is attributed to distance behind a tunnel or TCP proxy. A longer
/// one shows a slow target instead.
const MAX_HIDDEN_ROUND_TRIP: Duration = Duration::from_millis(500);

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn round_trip(connect: u32, response: u32) -> RoundTrip {
        let mut round_trip = RoundTrip::new(connect * MS);
        round_trip.responded(response * MS);
        round_trip
    }

    #[test]
    fn only_retryable_requests_use_possibly_closed_connections() {
        let (limit, near) = (IdleLimit::default(), round_trip(1, 1));
        assert!(limit.allows(200 * MS, near, false) && !limit.allows(300 * MS, near, false));
        assert!(!limit.allows(200 * MS, round_trip(200, 200), false), "it arrives too late");
        assert!(limit.allows(50_000 * MS, near, true));
        limit.survived(5_000 * MS);
        assert!(limit.allows(4_000 * MS, near, false) && !limit.allows(4_600 * MS, near, false));
        limit.closed(2_000 * MS);
        assert!(!limit.allows(1_500 * MS, near, false), "it keeps them for less time now");
        limit.survived(1_900 * MS);
        assert!(limit.allows(1_500 * MS, near, false));
    }

    #[test]
    fn idle_limit_accounts_for_latency_behind_tcp_proxy() {
        let limit = IdleLimit::default();
        limit.survived(500 * MS);
        assert!(limit.allows(400 * MS, round_trip(0, 1), false));
        assert!(!limit.allows(400 * MS, round_trip(0, 200), false));
        assert!(limit.allows(200 * MS, round_trip(0, 200), false));
    }

    #[test]
    fn connections_to_slow_target_are_reused() {
        let (limit, slow) = (IdleLimit::default(), round_trip(1, 20_000));
        assert!(limit.allows(50 * MS, slow, false) && !limit.allows(1_000 * MS, slow, false));
        limit.survived(2_000 * MS);
        assert!(limit.allows(1_000 * MS, slow, false));
    }

    #[test]
    fn early_close_lowers_idle_limit_until_connections_survive_longer() {
        let (limit, far) = (IdleLimit::default(), round_trip(100, 100));
        assert!(limit.allows(80 * MS, far, false));
        limit.survived(80 * MS);
        limit.closed(80 * MS);
        assert!(!limit.allows(80 * MS, far, false) && limit.allows(80 * MS, far, true));
        limit.survived(300 * MS);
        assert!(limit.allows(80 * MS, far, false), "it was a restart");
    }

    #[test]
    fn configured_idle_timeout_applies_to_all_requests() {
        let (limit, near) = (IdleLimit::default(), round_trip(1, 20_000));
        limit.set_configured(Some(5_000 * MS));
        assert!(limit.allows(3_900 * MS, near, false) && !limit.allows(4_000 * MS, near, true));
        limit.set_configured(Some(1_000 * MS));
        assert!(limit.allows(400 * MS, near, false) && !limit.allows(500 * MS, near, true));
        limit.set_configured(None);
        assert!(limit.allows(9_000 * MS, near, true));
    }
}
