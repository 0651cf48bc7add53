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

use super::health::Health;
use super::{AnnouncedRelay, AnnouncedRelays, Presence};

impl AnnouncedRelays {
    /// The parents, by name, for a node that reaches the orchestrator at `here`.
    ///
    /// A relay that has lost its stream may still serve, and replacing it would move its keys. So it
    /// gives way to another relay only after a while. An address that several relays announce belongs to
    /// a load balancer, behind which no single node can be selected: it is one parent.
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
            if has_room && of_region.insert(relay.address) {
                let mut parent = relay.clone();
                if *is_here && let Some(ip) = here {
                    parent.address.set_ip(ip);
                }
                parents.push(parent);
            }
        }
        parents.sort_by(|one, other| one.node.cmp(&other.node));
        parents
    }
}

/// What a node knows about one parent. Unlike a relay, a parent is probed only while it gets requests or
/// is out of service, so that a fleet without cached rules sends no probes to its parents.
#[derive(Clone, Debug)]
pub struct ParentHealth {
    health: Health,
    is_probing: bool,
    is_suspected: bool,
}

impl ParentHealth {
    /// A parent of which nothing is known; `unit` is a random number from 0 to 1.
    pub fn new(unit: f64, now: Moment) -> ParentHealth {
        let health = Health::new(Duration::ZERO, unit, now);
        ParentHealth { health, is_probing: false, is_suspected: false }
    }

    /// Its state.
    pub fn state(&self) -> RelayState {
        self.health.state()
    }

    /// Whether it got a request lately.
    pub fn is_in_use(&self, now: Moment) -> bool {
        self.health.is_in_use(now)
    }

    /// A request was sent to it.
    pub fn requested(&mut self, now: Moment) {
        self.health.requested(now);
    }

    /// A request has failed between this node and the parent.
    pub fn request_failed(&mut self, now: Moment) {
        self.health.request_failed(now);
    }

    /// A request waits for it. Only a probe can tell a slow target from a frozen parent.
    pub fn suspect(&mut self) {
        self.is_suspected = true;
    }

    /// Whether to probe it now. If so, the caller has to call `probed` afterwards.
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

    /// The size of the probe that has begun.
    #[cfg_attr(not(doc), doc(hidden))]
    pub fn probe_size(&self) -> ProbeSize {
        self.health.probe_size()
    }

    /// A probe has shown whether the parent is draining, or has failed for this cause.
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
