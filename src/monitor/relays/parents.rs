//! Which relays an orchestrator names as parents of the cache.
//!
//! All nodes receive the same parents, those of their own region included, so that they send the misses
//! of one key to the same node. `balancer::parents` chooses among them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use tradewind_model::limits;
use tradewind_model::protocol::follow::RelayNode;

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

#[cfg(test)]
#[path = "../tests/parents.rs"]
mod tests;
