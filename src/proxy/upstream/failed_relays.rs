//! The relays that have failed to reach one target, so that requests prefer the others.

use std::net::SocketAddr;
use std::sync::Mutex;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tradewind_model::limits::RELAYS_PER_REGION;
use tradewind_model::lock::Locked;
use tradewind_model::moment::Moment;

/// After this time one request tries the relay again, which may cost it `timeouts.connect`.
const TRIAL_INTERVAL: Duration = Duration::from_secs(60);

/// Shared by all traffic threads, which take no lock while it is empty.
#[derive(Debug, Default)]
pub(crate) struct FailedRelays {
    has_any: AtomicBool,
    /// Each with the time of its next trial, the last one to fail at the end.
    all: Mutex<Vec<(SocketAddr, Moment)>>,
}

impl FailedRelays {
    pub(crate) fn is_empty(&self) -> bool {
        !self.has_any.load(Relaxed)
    }

    /// It could not connect to the target.
    pub(crate) fn add(&self, relay: SocketAddr, now: Moment) {
        self.avoid(relay, now + TRIAL_INTERVAL);
    }

    /// A request has got no answer through it. That may have been a long poll, so the next one decides.
    pub(crate) fn suspect(&self, relay: SocketAddr, now: Moment) {
        if self.next_trial(relay).is_none() {
            self.avoid(relay, now);
        }
    }

    fn avoid(&self, relay: SocketAddr, until: Moment) {
        let mut all = self.all.locked();
        all.retain(|(other, _)| *other != relay);
        if all.len() >= RELAYS_PER_REGION {
            all.remove(0);
        }
        all.push((relay, until));
        self.has_any.store(true, Relaxed);
    }

    /// The target has answered through this relay.
    pub(crate) fn remove(&self, relay: SocketAddr) {
        if !self.is_empty() {
            let mut all = self.all.locked();
            all.retain(|(other, _)| *other != relay);
            self.has_any.store(!all.is_empty(), Relaxed);
        }
    }

    pub(crate) fn next_trial(&self, relay: SocketAddr) -> Option<Moment> {
        self.all.locked().iter().find(|(other, _)| *other == relay).map(|(_, at)| *at)
    }

    pub(crate) fn has_just_failed(&self, relay: SocketAddr, now: Moment) -> bool {
        self.next_trial(relay).is_some_and(|at| now < at)
    }

    /// Whether the caller's request shall find out if this relay reaches the target again.
    pub(crate) fn claim_trial(&self, relay: SocketAddr, now: Moment) -> bool {
        let is_due = self.next_trial(relay).is_some_and(|at| at <= now);
        if is_due {
            self.add(relay, now);
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_relay_gets_one_trial_a_minute_until_it_works() {
        let (failed, relay) = (FailedRelays::default(), SocketAddr::from(([192, 0, 2, 1], 7600)));
        failed.add(relay, Moment::START);
        assert!(failed.has_just_failed(relay, Moment::START));
        assert!(!failed.has_just_failed(relay, Moment::START + TRIAL_INTERVAL));
        let trials = (0..150)
            .filter(|it| failed.claim_trial(relay, Moment::START + Duration::from_secs(*it)));
        assert!(trials.eq([60, 120]));
        failed.remove(relay);
        assert!(failed.is_empty());
        failed.suspect(relay, Moment::START);
        assert!(failed.claim_trial(relay, Moment::START), "one cancelled request proves nothing");
    }
}
