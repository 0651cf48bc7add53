//! The relays that one node knows: from orchestrators, its disk, the operator and its neighbours.
//!
//! A node assesses relays by its own probes. It keeps a relay that an orchestrator stops listing,
//! because the orchestrator may know less than the node. Such a relay is dropped when it is
//! forgotten or revoked, or when better relays need its place. Relays of the node's own region are
//! shared with neighbours, and serve as fallbacks.
//!
//! Invariant: an address from a neighbour is not used, stored or shared until a probe has found a
//! node certificate of the right region there. Addresses without a relay therefore do not
//! circulate.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tradewind_model::ids::NodeId;
use tradewind_model::limits;
use tradewind_model::moment::Moment;
use tradewind_model::protocol::follow::{RelayList, RelayNode};
use tradewind_model::protocol::relay::{ProbeAnswer, ProbeSize, RelayState};

use super::health::RelayHealth;

/// The relays that a node knows.
#[derive(Debug)]
pub struct RelayDirectory {
    node: NodeId,
    region: String,
    /// This node's own relay address, if it is a relay.
    own_address: Option<SocketAddr>,
    entries: BTreeMap<RelayId, Entry>,
    /// The relays that the orchestrator's latest list marks as removed. `None` before the first
    /// list.
    removed: Option<BTreeSet<NodeId>>,
    rng: ChaCha8Rng,
}

/// Identifies a relay. The region is included because regions may reuse private addresses.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RelayId {
    /// The region that the relay's certificate must name.
    pub region: String,
    /// The address at which the relay accepts requests.
    pub address: SocketAddr,
}

/// A relay that requests may use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KnownRelay {
    /// The relay's region and address.
    pub id: RelayId,
    /// The name of the relay's node, or its address if the name is unknown.
    pub name: String,
    /// The relay's current state.
    pub state: RelayState,
    /// Why the relay is unreachable, if it is.
    pub cause: Option<&'static str>,
}

#[derive(Debug)]
struct Entry {
    /// The relay's node. `None` for a relay that the operator has configured, until it answers.
    node: Option<NodeId>,
    source: RelaySource,
    /// Whether the operator has configured the relay. Such a relay is never dropped.
    is_named: bool,
    /// Whether the relay was draining in the latest list that contained it.
    is_listed_draining: bool,
    /// Whether the relay is revoked.
    ///
    /// A revoked relay that the orchestrator still lists is hidden instead of dropped. It may have
    /// rejoined without this node's ledger showing that yet, and the list is not sent again.
    is_revoked: bool,
    health: RelayHealth,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RelaySource {
    /// The relay is in the orchestrator's latest list.
    Listed,
    /// The relay was listed earlier, was configured by the operator, or has answered a probe.
    Remembered,
    /// A neighbour has reported the relay, and its first probe has not ended.
    Hint,
}

impl RelayDirectory {
    /// An empty directory for this node.
    pub fn new(node: NodeId, region: String, seed: u64) -> RelayDirectory {
        let rng = ChaCha8Rng::seed_from_u64(seed);
        RelayDirectory {
            node,
            region,
            own_address: None,
            entries: BTreeMap::new(),
            removed: None,
            rng,
        }
    }

    /// Records that this node is itself a relay at `address`.
    pub fn set_own_address(&mut self, address: SocketAddr) {
        self.own_address = Some(address);
    }

    /// Adds what `to_store` returned in an earlier process.
    pub fn restore(&mut self, stored: Vec<RelayNode>, now: Moment) {
        for RelayNode { region, node, address } in stored.into_iter().take(2 * limits::RELAYS) {
            self.entry(RelayId { region, address }, Duration::ZERO, now).node = Some(node);
        }
    }

    /// Adds a relay that the operator has configured.
    pub fn add_named(&mut self, region: String, address: SocketAddr, now: Moment) {
        self.entry(RelayId { region, address }, Duration::ZERO, now).is_named = true;
    }

    /// Applies an orchestrator's list of relays.
    pub fn take_list(&mut self, list: RelayList, now: Moment) {
        for entry in self.entries.values_mut().filter(|entry| entry.source == RelaySource::Listed) {
            entry.source = RelaySource::Remembered;
        }

        for RelayNode { region, node, address } in list.relays {
            let is_draining = list.draining.contains(&node);
            let entry = self.entry(RelayId { region, address }, FIRST_PROBE_SPREAD, now);

            // Apply the drain state only if it differs from the previous list. A probe may have
            // seen a newer state than the orchestrator.
            if entry.is_listed_draining != is_draining {
                entry.is_listed_draining = is_draining;
                entry.health.set_draining(is_draining);
            }
            entry.node = Some(node);
            entry.source = RelaySource::Listed;
        }

        self.removed = Some(list.removed.into_iter().collect());
        self.prune(now);
    }

    /// Adds the relays that a neighbour reports, if their regions need more relays.
    pub fn take_hints(&mut self, hints: Vec<RelayNode>, now: Moment) {
        let is_hint = |entry: &&Entry| entry.source == RelaySource::Hint;
        let waiting = self.entries.values().filter(is_hint).count();
        let mut room = limits::RELAY_HINTS.saturating_sub(waiting);

        for RelayNode { region, node, address } in hints {
            let id = RelayId { region, address };
            let mut useful = 0;
            let mut is_reached = false;
            for entry in self.of_region(&id.region) {
                useful += usize::from(is_hint(&entry) || entry.is_serving());
                is_reached |= entry.node.as_ref() == Some(&node) && entry.health.is_reached();
            }

            let is_new = !is_reached && !self.entries.contains_key(&id) && !self.excludes(&node);
            if is_new && room > 0 && useful < limits::RELAYS_PER_REGION {
                room -= 1;
                let entry = self.entry(id, Duration::ZERO, now);
                entry.node = Some(node);
                entry.source = RelaySource::Hint;
            }
        }
    }

    /// Applies the revocations of the ledger.
    pub fn apply_revocations(&mut self, is_revoked: impl Fn(&NodeId) -> bool, now: Moment) {
        for entry in self.entries.values_mut().filter(|entry| !entry.is_named) {
            entry.is_revoked = entry.node.as_ref().is_some_and(&is_revoked);
        }
        self.prune(now);
    }

    /// Records that a request was sent to a relay.
    pub fn requested(&mut self, id: &RelayId, now: Moment) {
        if let Some(entry) = self.entries.get_mut(id) {
            entry.health.requested(now);
        }
    }

    /// Records that this node has opened a tunnel to a relay for another node. The relay is then
    /// probed often. Its region gets no detours, because their probes would open tunnels at yet
    /// more nodes.
    pub fn tunnelled(&mut self, id: &RelayId, now: Moment) {
        if let Some(entry) = self.entries.get_mut(id) {
            entry.health.watch(now);
        }
    }

    /// Records that a request failed between this node and a relay.
    pub fn request_failed(&mut self, id: &RelayId, now: Moment) {
        if let Some(entry) = self.entries.get_mut(id) {
            entry.health.request_failed(now);
        }
    }

    /// Starts up to `most` due probes and returns their relays, preferring regions that receive
    /// requests. The caller must call `probed` for each.
    pub fn begin_probes(&mut self, most: usize, now: Moment) -> Vec<RelayId> {
        let regions = |has: &dyn Fn(&Entry) -> bool| -> BTreeSet<String> {
            let entries = self.entries.iter().filter(|(_, entry)| has(entry));
            entries.map(|(id, _)| id.region.clone()).collect()
        };
        let in_use = regions(&|entry| entry.health.is_watched(now));
        let served = regions(&Entry::is_serving);
        let is_needed = |id: &RelayId| in_use.contains(&id.region) && !served.contains(&id.region);

        let mut due: Vec<_> = self.entries.iter_mut().collect();
        due.retain(|(id, entry)| {
            !entry.is_revoked && entry.health.is_probe_due(is_needed(id), now)
        });
        due.sort_by_key(|(id, _)| !in_use.contains(&id.region));

        let begin = |(id, entry): (&RelayId, &mut Entry)| {
            entry.health.begin_probe(now);
            id.clone()
        };
        due.into_iter().take(most).map(begin).collect()
    }

    /// Returns the size of the relay's current probe.
    pub fn probe_size(&self, id: &RelayId) -> ProbeSize {
        self.entries.get(id).map_or(ProbeSize::Small, |entry| entry.health.probe_size())
    }

    /// Records the result of a probe.
    pub fn probed(&mut self, id: &RelayId, result: Result<ProbeAnswer, &'static str>, now: Moment) {
        let Some(entry) = self.entries.get_mut(id) else { return };

        match result {
            Ok(ProbeAnswer { node, is_draining }) => {
                entry.health.probe_succeeded(now);
                entry.health.set_draining(is_draining);
                if entry.source != RelaySource::Listed {
                    entry.node = Some(node);
                    entry.source = RelaySource::Remembered;
                }
            }
            Err(_) if entry.source == RelaySource::Hint => drop(self.entries.remove(id)),
            Err(cause) => entry.health.probe_failed(cause, now),
        }

        self.prune(now);
    }

    /// Records the round-trip time that a probe has measured.
    pub fn measured(&mut self, id: &RelayId, round_trip: Duration) {
        if let Some(entry) = self.entries.get_mut(id) {
            entry.health.measured(round_trip);
        }
    }

    /// The relays of the other regions that requests may use, by region.
    pub(super) fn by_region(&self) -> BTreeMap<&str, Vec<(&RelayId, &RelayHealth)>> {
        let mut regions: BTreeMap<&str, Vec<_>> = BTreeMap::new();
        for (id, entry) in self.usable().filter(|(id, _)| id.region != self.region) {
            regions.entry(&id.region).or_default().push((id, &entry.health));
        }
        regions
    }

    /// Returns the name of a relay's node, or its address if the name is unknown.
    pub(super) fn name(&self, id: &RelayId) -> String {
        let node = self.entries.get(id).and_then(|entry| entry.node.as_ref());
        node.map_or_else(|| id.address.to_string(), NodeId::to_string)
    }

    /// Schedules an immediate first probe for one relay of each region, unless that relay has
    /// already been probed.
    pub(super) fn survey(&mut self) {
        let mut surveyed = String::new();
        for (id, entry) in self.entries.iter_mut().filter(|(_, entry)| !entry.is_revoked) {
            if surveyed != id.region && entry.health.failure().is_none() {
                surveyed.clone_from(&id.region);
                entry.health.hurry();
            }
        }
    }

    /// Schedules frequent probes for all relays of a region, as if they received requests.
    pub(super) fn watch_region(&mut self, region: &str, now: Moment) {
        let entries = self.entries.iter_mut().filter(|(id, _)| id.region == region);
        for (_, entry) in entries {
            entry.health.watch(now);
        }
    }

    /// Whether a relay is probed so often that the connection for its probes should be kept.
    pub fn is_in_use(&self, id: &RelayId, now: Moment) -> bool {
        self.entries.get(id).is_some_and(|entry| entry.health.is_watched(now))
    }

    /// The relays of other regions that requests may use.
    #[cfg(test)]
    pub(crate) fn for_traffic(&self) -> Vec<KnownRelay> {
        self.with_own_region().into_iter().filter(|relay| relay.id.region != self.region).collect()
    }

    /// Lists the relays that requests may use, including the other relays of this node's region.
    /// Targets with `via: fallback` need those.
    pub fn with_own_region(&self) -> Vec<KnownRelay> {
        let known = |(id, entry): (&RelayId, &Entry)| KnownRelay {
            id: id.clone(),
            name: self.name(id),
            state: entry.health.state(),
            cause: entry.health.failure().map(|(_, cause)| cause),
        };

        let is_other = |(id, entry): &(&RelayId, &Entry)| {
            id.region != self.region || entry.node.as_ref() != Some(&self.node)
        };
        self.usable().filter(is_other).map(known).collect()
    }

    /// Lists the relays to share with neighbours: this node if it is a relay, and all relays that
    /// answer its probes.
    pub fn for_neighbours(&self) -> Vec<RelayNode> {
        let own = self.own_address.map(|address| RelayNode {
            region: self.region.clone(),
            node: self.node.clone(),
            address,
        });

        let reached = self.usable().filter(|(_, entry)| entry.health.is_reached());
        let reached = reached.filter_map(relay_node).filter(|relay| !self.excludes(&relay.node));
        own.into_iter().chain(reached).take(limits::RELAYS).collect()
    }

    /// Lists the relays to store for the next start. Relays that only the operator has configured
    /// are left out.
    pub fn to_store(&self) -> Vec<RelayNode> {
        let learned = |entry: &Entry| entry.source == RelaySource::Listed || !entry.is_named;
        self.usable().filter(|(_, entry)| learned(entry)).filter_map(relay_node).collect()
    }

    /// Returns a relay's entry. A missing entry is created as `Remembered`, with its first probe
    /// due within `spread`.
    fn entry(&mut self, id: RelayId, spread: Duration, now: Moment) -> &mut Entry {
        self.entries.entry(id).or_insert_with(|| Entry {
            node: None,
            source: RelaySource::Remembered,
            is_named: false,
            is_listed_draining: false,
            is_revoked: false,
            health: RelayHealth::new(spread, self.rng.random_range(0.0..1.0), now),
        })
    }

    fn usable(&self) -> impl Iterator<Item = (&RelayId, &Entry)> {
        self.entries
            .iter()
            .filter(|(_, entry)| entry.source != RelaySource::Hint && !entry.is_revoked)
    }

    fn of_region<'a>(&'a self, region: &'a str) -> impl Iterator<Item = &'a Entry> {
        // The region's range of keys starts at the lowest possible address.
        let first = RelayId { region: region.to_owned(), address: ([0, 0, 0, 0], 0).into() };
        let entries = self.entries.range(first..).take_while(move |(id, _)| id.region == region);
        entries.map(|(_, entry)| entry)
    }

    /// Whether `node` is this node or a removed relay. Such a relay is not used or shared, unless
    /// it is listed or configured.
    fn excludes(&self, node: &NodeId) -> bool {
        *node == self.node || self.removed.as_ref().is_some_and(|removed| removed.contains(node))
    }

    /// Drops obsolete relays, and then the worst relays beyond the limits.
    fn prune(&mut self, now: Moment) {
        let obsolete = self.entries.iter().filter(|(id, entry)| self.is_obsolete(id, entry, now));
        let obsolete: BTreeSet<RelayId> = obsolete.map(|(id, _)| id.clone()).collect();
        self.entries.retain(|id, _| !obsolete.contains(id));

        let surplus = self.surplus();
        self.entries.retain(|id, _| !surplus.contains(id));
    }

    fn is_obsolete(&self, id: &RelayId, entry: &Entry, now: Moment) -> bool {
        if entry.is_named || entry.source == RelaySource::Listed {
            return false;
        }

        let is_excluded = entry.node.as_ref().is_some_and(|node| self.excludes(node));
        let failed_since = entry.health.failure().map(|(since, _)| since);
        let is_expired = self.removed.is_some()
            && failed_since.is_some_and(|since| now.since(since) >= UNLISTED_LIFETIME);
        let has_moved = self.of_region(&id.region).any(|other| {
            let is_better = other.source == RelaySource::Listed || failed_since.is_some();
            other.node == entry.node && other.health.is_reached() && is_better
        });

        entry.is_revoked || is_excluded || is_expired || has_moved
    }

    /// Returns the unlisted relays that exceed the limits. Relays in the orchestrator's list take
    /// up room only while they serve, so dead ones cannot displace a relay that works.
    fn surplus(&self) -> BTreeSet<RelayId> {
        // Count the listed relays that serve each region, and collect those that may be dropped.
        let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
        let mut remembered = Vec::new();
        for (id, entry) in &self.entries {
            match entry.source {
                RelaySource::Listed if entry.is_serving() => {
                    *counts.entry(&id.region).or_default() += 1
                }
                RelaySource::Remembered if !entry.is_named => remembered.push((id, &entry.health)),
                _ => {}
            }
        }

        // Sort the best relays first. Among unreachable relays, prefer those that worked last.
        remembered.sort_by_key(|(_, health)| (health.state(), Reverse(health.failure())));

        // Keep relays while there is room.
        let mut kept = 0;
        let mut surplus = BTreeSet::new();
        for (id, health) in remembered {
            let count = counts.entry(&id.region).or_default();
            // Exempt an unprobed relay from the region's limit, because it may be the only one that
            // works.
            let has_room =
                *count < limits::RELAYS_PER_REGION || health.state() == RelayState::Unprobed;
            if has_room && kept < limits::RELAYS {
                *count += 1;
                kept += 1;
            } else {
                surplus.insert(id.clone());
            }
        }

        surplus
    }
}

impl Entry {
    fn is_serving(&self) -> bool {
        !self.is_revoked && self.health.state() == RelayState::Serving
    }
}

fn relay_node((id, entry): (&RelayId, &Entry)) -> Option<RelayNode> {
    Some(RelayNode { region: id.region.clone(), node: entry.node.clone()?, address: id.address })
}

/// The period over which nodes spread their first probes of a new relay, because they all learn of
/// it at once.
const FIRST_PROBE_SPREAD: Duration = Duration::from_secs(5);
/// How long an unreachable, unlisted relay is kept. The relay may only be cut off, and without an
/// orchestrator the node might not learn its address again.
const UNLISTED_LIFETIME: Duration = Duration::from_hours(24);

#[cfg(test)]
#[path = "../tests/relay_directory.rs"]
mod tests;
