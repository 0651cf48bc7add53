//! How long a target keeps a connection that carries nothing.
//!
//! A request that is sent while the target closes the connection fails. One that must not be sent
//! again therefore uses only connections that have been idle for less time than others have survived.
//! What survives shows while connections are kept, so that a restart of the target is forgotten soon.

use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;

/// What is known of one target; shared by all traffic threads.
#[derive(Debug, Default)]
pub(crate) struct IdleLimit {
    /// The longest time that a connection has survived, in ms.
    survived: AtomicU32,
    /// What a rule says, in ms; 0 where none does.
    stated: AtomicU32,
}

impl IdleLimit {
    /// A rule says after how long the target closes idle connections, or nothing.
    pub(crate) fn state(&self, limit: Option<Duration>) {
        self.stated.store(limit.map_or(0, millis), Relaxed);
    }

    /// Whether a request may use a connection that was idle for so long; it arrives a round trip after
    /// the last response was sent and that much later. `repeatable`: it may be sent again.
    pub(crate) fn allows(&self, idle: Duration, rtt: Duration, repeatable: bool) -> bool {
        let arrives = millis(idle + rtt);
        match self.stated.load(Relaxed) {
            0 => repeatable || arrives <= UNPROVEN.max(self.survived.load(Relaxed) / 10 * 9),
            stated => arrives + MARGIN.min(stated / 2) < stated,
        }
    }

    /// A connection is still open after this idle time.
    pub(crate) fn survived(&self, idle: Duration) {
        let idle = millis(idle);
        // Mostly it says nothing new, and all threads read it.
        if idle > self.survived.load(Relaxed) {
            self.survived.fetch_max(idle, Relaxed);
        }
    }

    /// The target has closed a connection within this idle time.
    pub(crate) fn closed(&self, idle: Duration) {
        let idle = millis(idle);
        if idle < self.survived.load(Relaxed) {
            self.survived.fetch_min(idle / 2, Relaxed);
        }
    }
}

fn millis(time: Duration) -> u32 {
    u32::try_from(time.as_millis()).unwrap_or(u32::MAX)
}

/// What every target is expected to keep, in ms: the shortest usual limit is a second.
const UNPROVEN: u32 = 500;
/// How long before a stated limit the last request arrives, in ms; half of a shorter limit.
const MARGIN: u32 = 1_000;

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn only_what_may_be_repeated_uses_connections_that_may_be_closed() {
        let (limit, near) = (IdleLimit::default(), MS);
        assert!(limit.allows(400 * MS, near, false) && !limit.allows(600 * MS, near, false));
        assert!(!limit.allows(400 * MS, 200 * MS, false), "it arrives too late");
        assert!(limit.allows(50_000 * MS, near, true));
        limit.survived(5_000 * MS);
        assert!(limit.allows(4_000 * MS, near, false) && !limit.allows(4_600 * MS, near, false));
        limit.closed(2_000 * MS);
        assert!(!limit.allows(1_500 * MS, near, false), "it keeps them for less time now");
        limit.survived(1_900 * MS);
        assert!(limit.allows(1_500 * MS, near, false));
    }

    #[test]
    fn a_stated_limit_holds_for_all_requests() {
        let limit = IdleLimit::default();
        limit.state(Some(5_000 * MS));
        assert!(limit.allows(3_900 * MS, MS, false) && !limit.allows(4_000 * MS, MS, true));
        limit.state(Some(1_000 * MS));
        assert!(limit.allows(400 * MS, MS, false) && !limit.allows(500 * MS, MS, true));
        limit.state(None);
        assert!(limit.allows(9_000 * MS, MS, true));
    }
}
