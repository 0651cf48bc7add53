//! Whether the last request for a target got past the relays of its region.
//!
//! Load balancing avoids a target that no relay leads to like one that fails. Reports need the
//! difference, so that they do not blame the target for its relays.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use tradewind_model::moment::Moment;

/// How the last attempt at a target ended for its relays; shared by all traffic threads.
#[derive(Debug, Default)]
pub struct RelayOutcome {
    has_failed: AtomicBool,
    /// Until when a refusal is reported, in nanoseconds of the clock.
    refused_until: AtomicU64,
}

impl RelayOutcome {
    /// A relay has reported the response or the failure of the target.
    pub(crate) fn forwarded(&self) {
        // Nearly all requests only read, so threads share the cache line.
        if self.has_failed.load(Relaxed) {
            self.has_failed.store(false, Relaxed);
        }
    }

    /// There was no relay, or the connection to it failed.
    pub(crate) fn failed(&self) {
        self.refused_until.store(0, Relaxed);
        self.has_failed.store(true, Relaxed);
    }

    /// No relay has forwarded the request, although some are reachable.
    pub(crate) fn refused(&self, now: Moment) {
        self.refused_until.store((now + REFUSAL_LIFETIME).as_nanos(), Relaxed);
        self.has_failed.store(true, Relaxed);
    }

    /// Whether the last attempt says nothing about the target, because it ended at the relays.
    pub fn has_failed(&self) -> bool {
        self.has_failed.load(Relaxed)
    }

    /// Whether the last attempt was refused, and is recent.
    pub fn is_refused(&self, now: Moment) -> bool {
        self.has_failed() && now.as_nanos() < self.refused_until.load(Relaxed)
    }
}

/// Only a request shows that relays forward again, so a refusal is forgotten after the time for
/// which failed requests are shown.
const REFUSAL_LIFETIME: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_lasts_until_a_request_is_forwarded_or_it_is_old() {
        let (outcome, now) = (RelayOutcome::default(), Moment::START);
        assert!(!outcome.has_failed() && !outcome.is_refused(now));
        outcome.refused(now);
        assert!(outcome.is_refused(now + REFUSAL_LIFETIME / 2));
        assert!(outcome.has_failed() && !outcome.is_refused(now + REFUSAL_LIFETIME));
        outcome.forwarded();
        assert!(!outcome.has_failed() && !outcome.is_refused(now));
        outcome.failed();
        assert!(outcome.has_failed() && !outcome.is_refused(now));
    }
}
