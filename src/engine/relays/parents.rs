//! Which relays an orchestrator names as parents of the cache, and when a node probes a parent.
//!
//! All nodes receive the same parents, those of their own region included, so that they send the misses
//! of one key to the same node. `routing::cache::parents` chooses among them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use tradewind_model::limits;
use tradewind_model::moment::Moment;
use tradewind_model::protocol::follow::RelayNode;
use tradewind_model::protocol::relay::{ProbeSize, RelayState};

use super::health::RelayHealth;
use super::{AnnouncedRelay, AnnouncedRelays, Presence};

impl AnnouncedRelays {
    /// Returns the parents, sorted by name, for a node that reaches the orchestrator at `here`.
    ///
    /// A relay that has lost its stream is replaced only after a while, because it may still serve,
    /// and replacing it would move its cache keys. Relays that announce the same address are one
    /// parent, because no single node can be selected behind a load balancer.
    pub fn parents(&self, here: Option<IpAddr>) -> Vec<RelayNode> {
        let here = here.map(|ip| ip.to_canonical()).filter(|ip| !ip.is_loopback());
        let mut candidates: Vec<&AnnouncedRelay> =
            self.relays.iter().filter(|one| one.caches && !one.is_draining).collect();
        candidates.sort_by_key(|one| one.presence == Presence::Lost);

        let mut addresses: BTreeMap<&str, BTreeSet<SocketAddr>> = BTreeMap::new();
        let mut parents = Vec::new();
        for AnnouncedRelay { relay, is_here, .. } in candidates {
            let of_region = addresses.entry(&relay.region).or_default();
            let has_room =
                of_region.len() < limits::PARENTS_PER_REGION && parents.len() < limits::PARENTS;
            if !has_room || of_region.contains(&relay.address) {
                continue;
            }
            of_region.insert(relay.address);

            let mut parent = relay.clone();
            if *is_here && let Some(ip) = here {
                parent.address.set_ip(ip);
            }
            parents.push(parent);
        }

        parents.sort_by(|one, other| one.node.cmp(&other.node));
        parents
    }
}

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
#[path = "../tests/parents.rs"]
mod tests;
