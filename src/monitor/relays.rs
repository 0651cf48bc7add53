//! Chooses the relays that an orchestrator announces to each node. A relay forwards the requests of
//! other regions.
//!
//! A relay that has lost its stream may still serve, so it stays listed until it shuts down, is
//! forgotten or is revoked. Each node receives a different selection of a few relays per region.
//! This spreads the load, and keeps the list short in any fleet.
//!
//! The orchestrator spends O(nodes) each second, and O(relays log relays) for each node and change.
//! `balancer/relays/` implements the node's side.

pub mod parents;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use tradewind_model::ids::{NodeId, RuleId};
use tradewind_model::ledger::Ledger;
use tradewind_model::ledger::marks::{JOINED, revocation_of_node};
use tradewind_model::limits;
use tradewind_model::moment::Moment;
use tradewind_model::protocol::follow::{RelayList, RelayNode};

use crate::fleet::followers::{Follower, Followers};

/// How long after the end of its stream a relay is still expected to reconnect.
const RECONNECT_GRACE_PERIOD: Duration = Duration::from_mins(1);

/// Everything that an orchestrator knows about relays.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AnnouncedRelays {
    /// The relays, sorted by node name.
    relays: Vec<AnnouncedRelay>,
    removed: Vec<NodeId>,
}

/// A relay, as its node announced it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AnnouncedRelay {
    relay: RelayNode,
    /// Whether the relay's IP address is a guess, to be replaced by the address at which each node
    /// reaches this orchestrator.
    is_here: bool,
    presence: Presence,
    is_draining: bool,
    /// Whether the relay can serve as a cache parent.
    caches: bool,
}

/// How likely a relay is to be running, the most likely first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Presence {
    Connected,
    RecentlyLost,
    Lost,
}

impl AnnouncedRelays {
    /// The relays among the followers, without those that are revoked.
    pub fn of(
        followers: &Followers,
        is_revoked: impl Fn(&NodeId) -> bool,
        now: Moment,
    ) -> AnnouncedRelays {
        let mut relays = announced(followers, now);
        relays.retain(|one| !is_revoked(&one.relay.node));
        AnnouncedRelays { relays, removed: followers.removed_relays().cloned().collect() }
    }

    /// Returns the relay list for `node`, which is in `region` and reaches the orchestrator at
    /// `here`.
    pub fn list_for(&self, node: &NodeId, region: &str, here: Option<IpAddr>) -> RelayList {
        let mut relays = for_node(&self.relays, node, region, here);
        // Targets with `via: fallback` also need the relays of the node's own region.
        let is_sibling = |relay: &RelayNode| relay.region == region && relay.node != *node;
        relays.extend(chosen(&self.relays, node, here, is_sibling));
        relays.truncate(limits::RELAYS);

        let is_draining = |node: &NodeId| {
            let found = self.relays.binary_search_by(|one| one.relay.node.cmp(node));
            found.is_ok_and(|at| self.relays[at].is_draining)
        };
        let draining = relays.iter().map(|relay| relay.node.clone()).filter(is_draining).collect();
        RelayList { relays, draining, removed: self.removed.clone() }
    }
}

/// Returns all relays of the fleet that have not shut down, sorted by node name.
pub(crate) fn announced(followers: &Followers, now: Moment) -> Vec<AnnouncedRelay> {
    let running = followers.iter().filter(|node| !node.shut_down && !node.hello.region.is_empty());
    running.filter_map(|node| announced_relay(node, now)).collect()
}

/// Describes a node as a relay. Returns `None` if it has announced no usable relay address.
fn announced_relay(node: &Follower, now: Moment) -> Option<AnnouncedRelay> {
    let announced: SocketAddr = node.hello.relay_address.parse().ok()?;
    let is_everywhere = announced.ip().is_unspecified();
    let ip = if is_everywhere { node.hello.peer_address?.0.ip() } else { announced.ip() };
    let address = SocketAddr::new(ip, announced.port());

    let presence = if node.stream.is_some() {
        Presence::Connected
    } else if node.lost.is_some_and(|lost| now.since(lost) < RECONNECT_GRACE_PERIOD) {
        Presence::RecentlyLost
    } else {
        Presence::Lost
    };

    Some(AnnouncedRelay {
        relay: RelayNode {
            region: node.hello.region.clone(),
            node: node.hello.node.clone(),
            address,
        },
        is_here: is_everywhere && node.hello.beside_orchestrator && node.via.is_none(),
        presence,
        is_draining: node.report.as_ref().is_some_and(|report| report.draining),
        caches: node.hello.caches,
    })
}

/// Returns the relays of other regions for `node`, which reaches the orchestrator at `here`. If a
/// region has too many relays, those that are connected and in service take precedence.
pub(crate) fn for_node(
    all: &[AnnouncedRelay],
    node: &NodeId,
    region: &str,
    here: Option<IpAddr>,
) -> Vec<RelayNode> {
    chosen(all, node, here, |relay| relay.region != region)
}

fn chosen(
    all: &[AnnouncedRelay],
    node: &NodeId,
    here: Option<IpAddr>,
    is_wanted: impl Fn(&RelayNode) -> bool,
) -> Vec<RelayNode> {
    let here = here.map(|ip| ip.to_canonical()).filter(|ip| !ip.is_loopback());

    // Rank the relays by availability. Among equals, start after the node's own name and wrap
    // around, so that different nodes get different relays.
    let next = all.partition_point(|one| one.relay.node <= *node);
    let (before, after) = all.split_at(next);
    let wanted = after.iter().chain(before).filter(|one| is_wanted(&one.relay));
    let mut candidates: Vec<_> = wanted.enumerate().collect();
    candidates.sort_by_key(|(_, one)| (one.presence, one.is_draining));

    // Take the best relays of each region, up to the limits.
    let mut addresses: BTreeMap<&str, BTreeSet<SocketAddr>> = BTreeMap::new();
    // The result keeps the order of names, which does not change when a relay reconnects.
    let mut listed = BTreeMap::new();
    for (index, AnnouncedRelay { relay, is_here, .. }) in candidates {
        let mut address = relay.address;
        if *is_here && let Some(ip) = here {
            address.set_ip(ip);
        }

        let of_region = addresses.entry(&relay.region).or_default();
        let has_room = of_region.len() < limits::RELAYS_PER_REGION && listed.len() < limits::RELAYS;
        // List each address only once, because a new node may have the address of one that is gone.
        if has_room && of_region.insert(address) {
            listed.insert(index, RelayNode { address, ..relay.clone() });
        }
    }

    listed.into_values().collect()
}

/// Whether a node was revoked, and no node has joined under its name since.
pub fn is_revoked(ledger: &Ledger, node: &NodeId) -> bool {
    let written = |id: Option<RuleId>| Some(ledger.record(&id?)?.created);
    let Some(revoked) = written(revocation_of_node(node.as_str())) else { return false };
    written(RuleId::parse(&format!("{JOINED}{node}"))).is_none_or(|joined| joined <= revoked)
}

#[cfg(test)]
#[path = "tests/relays.rs"]
mod tests;
