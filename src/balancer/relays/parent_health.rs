//! When a node probes a parent of the cache.

use std::time::Duration;

use tradewind_model::moment::Moment;
use tradewind_model::protocol::relay::{ProbeSize, RelayState};

use super::health::RelayHealth;

/// What a node knows about one parent. Unlike a relay, a parent is probed only while it gets requests or
/// is out of service, so that a fleet without cached rules sends no probes to its parents.
#[derive(Clone, Debug)]
pub struct ParentHealth {
    health: RelayHealth,
    is_probing: bool,
    is_suspected: bool,
}

impl ParentHealth {
    /// Creates the state of an unprobed parent. `unit` is a random number from 0 to 1.
    pub fn new(unit: f64, now: Moment) -> ParentHealth {
        let health = RelayHealth::new(Duration::ZERO, unit, now);
        ParentHealth { health, is_probing: false, is_suspected: false }
    }

    /// Returns the parent's current state.
    pub fn state(&self) -> RelayState {
        self.health.state()
    }

    /// Whether the parent has received a request recently.
    pub fn is_in_use(&self, now: Moment) -> bool {
        self.health.is_in_use(now)
    }

    /// Records that a request was sent to the parent.
    pub fn requested(&mut self, now: Moment) {
        self.health.requested(now);
    }

    /// Records that a request failed between this node and the parent.
    pub fn request_failed(&mut self, now: Moment) {
        self.health.request_failed(now);
    }

    /// Requests a probe because a request is waiting for the parent. Only a probe can distinguish a
    /// slow target from a frozen parent.
    pub fn suspect(&mut self) {
        self.is_suspected = true;
    }

    /// Starts a probe if one is due. If this returns true, the caller must call `probed`
    /// afterwards.
    pub fn begin_probe(&mut self, now: Moment) -> bool {
        let is_in_use = self.is_in_use(now);
        let is_out = matches!(self.state(), RelayState::Draining | RelayState::Unreachable);
        let is_regular = (is_in_use || is_out) && self.health.is_probe_due(is_in_use, now);
        if self.is_probing || !(self.is_suspected || is_regular) {
            return false;
        }

        self.is_probing = true;
        self.health.begin_probe(now);
        true
    }

    /// Returns the size of the current probe.
    pub fn probe_size(&self) -> ProbeSize {
        self.health.probe_size()
    }

    /// Records the result of a probe: whether the parent is draining, or why the probe failed.
    pub fn probed(&mut self, result: Result<bool, &'static str>, now: Moment) {
        self.is_probing = false;
        self.is_suspected = false;

        match result {
            Ok(is_draining) => {
                self.health.probe_succeeded(now);
                self.health.set_draining(is_draining);
            }
            Err(cause) => self.health.probe_failed(cause, now),
        }
    }
}

#[cfg(test)]
mod tests {
    use tradewind_model::samples::s;

    use super::*;

    #[test]
    fn idle_healthy_cache_parent_is_not_probed() {
        let mut health = ParentHealth::new(0.0, s(0));
        assert!(!health.begin_probe(s(1_000)));
        health.requested(s(1_000));
        assert!(health.begin_probe(s(1_000)));
        health.suspect();
        assert!(!health.begin_probe(s(1_000)), "one probe at a time");
        health.probed(Ok(false), s(1_000));
        assert!(!health.begin_probe(s(1_001)));

        health.suspect();
        assert!(health.begin_probe(s(1_001)));
        health.probed(Err("timeout"), s(1_002));
        assert_eq!(health.state(), RelayState::Unreachable);
        assert!(health.begin_probe(s(2_000)));
        health.probed(Ok(false), s(2_000));
        assert_eq!(health.state(), RelayState::Serving);
        assert!(!health.begin_probe(s(3_000)));
    }
}
