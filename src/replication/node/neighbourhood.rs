//! Chooses the neighbours that a node gossips with.
//!
//! A node learns of *candidates* from its seeds, its orchestrator and the neighbour lists of other
//! peers. Fetching a candidate's list also measures its round trip. The closest peers become *near*
//! neighbours. With only these, the nodes of a large location would all choose each other and form
//! an island. A few random *far* neighbours therefore keep the fleet connected. Peers that have
//! chosen this node are its *inbound* neighbours.
//!
//! This module only decides, and sends nothing. Invariant: there are at most `limits::NEIGHBOURS`
//! neighbours and `limits::PASSIVE_VIEW` candidates.

mod choice;

use std::collections::BTreeMap;
use std::time::Duration;

use rand::RngExt;
use rand::seq::IndexedRandom;
use rand_chacha::ChaCha8Rng;
use tracing::debug;
use tradewind_model::backoff::Backoff;
use tradewind_model::ids::PeerAddr;
use tradewind_model::limits;
use tradewind_model::moment::Moment;
use tradewind_model::protocol::peer::{Neighbour, NeighbourKind, PeerCard};

use super::super::config::{Pace, Topology};
use super::super::times::TIMES;
use super::unverified_addresses::UnverifiedAddresses;

/// The limit on the peers that are taken from a `Welcome`, and on the neighbours that are stored.
const MAX_BOOTSTRAP_PEERS: usize = 16;
/// The number of unmeasured candidates that one round of discovery contacts.
const CANDIDATES_PER_ROUND: usize = 4;
/// The number of consecutive failures after which a peer is dropped.
const MAX_FAILURES: u32 = 3;

/// A node's neighbours, the candidates to replace them, and the timers of discovery.
pub(super) struct Neighbourhood {
    /// The address, name and region that this node presents to its peers.
    pub(super) own: PeerCard,
    topology: Topology,
    seeds: Vec<PeerAddr>,
    /// The peers that the orchestrator listed in its `Welcome`.
    introduced: Vec<PeerAddr>,
    /// The neighbours that were stored before the restart.
    remembered: Vec<PeerAddr>,
    pace: Pace,
    /// The current neighbours.
    active: BTreeMap<PeerAddr, ActiveNeighbour>,
    /// The known peers that are not neighbours.
    passive: BTreeMap<PeerAddr, NeighbourCandidate>,
    /// When each unanswered request for a neighbour list was sent.
    asking: BTreeMap<PeerAddr, Moment>,
    unverified: UnverifiedAddresses,
    explore_at: Moment,
    explore_backoff: Backoff,
    redraw_at: Moment,
    bootstrapped_at: Option<Moment>,
    turnover: Turnover,
}

struct ActiveNeighbour {
    card: PeerCard,
    kind: NeighbourKind,
    rtt: Option<Duration>,
    since: Moment,
    last_received: Moment,
    failures: u32,
}

struct NeighbourCandidate {
    card: PeerCard,
    rtt: Option<Duration>,
    failures: u32,
}

/// The neighbours that were added (`up`) and removed (`down`).
#[derive(Default)]
pub(super) struct Turnover {
    pub(super) up: Vec<PeerAddr>,
    pub(super) down: Vec<PeerAddr>,
}

impl Neighbourhood {
    pub(super) fn new(
        own: PeerCard,
        topology: Topology,
        (seeds, remembered): (Vec<PeerAddr>, Vec<PeerAddr>),
        pace: Pace,
        now: Moment,
    ) -> Neighbourhood {
        // Make the fixed peers neighbours at once.
        let mut active = BTreeMap::new();
        if let Topology::Fixed(list) = &topology {
            for address in list.iter().filter(|address| **address != own.address) {
                let card = PeerCard::unknown(*address);
                active
                    .insert(*address, ActiveNeighbour::new(card, NeighbourKind::Fixed, None, now));
            }
        }

        // Use the seeds as the first candidates.
        let seeds: Vec<PeerAddr> = seeds.into_iter().filter(|at| *at != own.address).collect();
        let mut passive = BTreeMap::new();
        for seed in seeds.iter().take(limits::PASSIVE_VIEW) {
            passive.insert(*seed, NeighbourCandidate::new(PeerCard::unknown(*seed)));
        }

        Neighbourhood {
            topology,
            seeds,
            introduced: Vec::new(),
            remembered: remembered.into_iter().filter(|at| *at != own.address).collect(),
            // The wait of `first_explore` comes before the first round.
            explore_backoff: Backoff::new(TIMES.first_explore * 2, pace.explore),
            redraw_at: now + pace.redraw,
            pace,
            active,
            passive,
            asking: BTreeMap::new(),
            unverified: UnverifiedAddresses::default(),
            explore_at: now,
            bootstrapped_at: None,
            turnover: Turnover::default(),
            own,
        }
    }

    pub(super) fn seed_count(&self) -> usize {
        self.seeds.len()
    }

    pub(super) fn addresses(&self) -> impl Iterator<Item = PeerAddr> {
        self.active.keys().copied()
    }

    pub(super) fn rtt(&self, address: PeerAddr) -> Option<Duration> {
        self.active.get(&address).and_then(|active| active.rtt)
    }

    /// Returns the longest round trip to a neighbour, which bounds how long an announcement takes.
    pub(super) fn longest_rtt(&self) -> Duration {
        self.active.values().filter_map(|active| active.rtt).max().unwrap_or_default()
    }

    pub(super) fn neighbours(&self) -> Vec<Neighbour> {
        self.active
            .values()
            .map(|active| Neighbour {
                card: active.card.clone(),
                kind: active.kind,
                rtt: active.rtt,
                since: active.since,
            })
            .collect()
    }

    /// Returns the neighbours to store: those that answer or, if none does, those from before the
    /// restart.
    pub(super) fn addresses_to_store(&self) -> Vec<PeerAddr> {
        let answering =
            self.active.iter().filter(|(_, peer)| peer.rtt.is_some() && peer.failures == 0);
        let current: Vec<PeerAddr> =
            answering.map(|(at, _)| *at).take(MAX_BOOTSTRAP_PEERS).collect();
        if current.is_empty() { self.remembered.clone() } else { current }
    }

    /// Returns the addresses at which discovery starts.
    fn bootstrap_addresses(&self) -> Vec<PeerAddr> {
        [&self.seeds[..], &self.introduced, &self.remembered].concat()
    }

    /// Returns the number of neighbours that answer, or `None` if the node is configured to have no
    /// neighbours.
    pub(super) fn answering(&self) -> Option<u32> {
        if self.topology == (Topology::Discover { near: 0, far: 0 }) {
            return None;
        }

        // Fixed neighbours stay in `active` even while they do not answer.
        let answers =
            |active: &&ActiveNeighbour| active.kind != NeighbourKind::Fixed || active.failures == 0;
        u32::try_from(self.active.values().filter(answers).count()).ok()
    }

    pub(super) fn deadline(&self) -> Moment {
        let asked = self.asking.values().min().map(|at| *at + TIMES.neighbours_answer);
        let explore = self.explore_at.min(asked.unwrap_or(self.explore_at));
        if self.discovers().is_some() { explore.min(self.redraw_at) } else { explore }
    }

    /// Records that a digest has arrived from a peer. A new peer becomes an inbound neighbour if
    /// there is room.
    pub(super) fn received_from(&mut self, card: &PeerCard, now: Moment) {
        if card.address == self.own.address {
            return;
        }

        if let Some(active) = self.active.get_mut(&card.address) {
            // Do not reset `failures` here, because any sender can claim this address. Only a
            // response to this node's own request resets it.
            active.last_received = now;
            active.card = card.clone();
            return;
        }

        if self.discovers().is_none() {
            return;
        }
        let inbound = self.count(NeighbourKind::Inbound);
        let room = inbound < self.inbound_cap() && self.active.len() < limits::NEIGHBOURS;
        if room && (self.is_configured(card.address) || self.unverified.may_ask(card.address, now))
        {
            let rtt = self.passive.remove(&card.address).and_then(|candidate| candidate.rtt);
            let active = ActiveNeighbour::new(card.clone(), NeighbourKind::Inbound, rtt, now);
            debug!(peer = %card.address, "a peer has chosen this node as its neighbour");
            self.active.insert(card.address, active);
            self.turnover.up.push(card.address);
        }
    }

    /// Whether this node may pull from `address` now. Pulls from unverified addresses are
    /// rate-limited.
    pub(super) fn may_pull(&mut self, address: PeerAddr, now: Moment) -> bool {
        self.is_configured(address) || self.unverified.may_pull(address, now)
    }

    /// Marks an address as verified, because it has answered a pull.
    pub(super) fn pulled(&mut self, address: PeerAddr) {
        self.unverified.answered(address);
    }

    /// Records the round trip of a request that a peer has answered.
    pub(super) fn measured(&mut self, address: PeerAddr, rtt: Duration, now: Moment) {
        self.unverified.answered(address);
        if let Some(active) = self.active.get_mut(&address) {
            active.last_received = now;
            active.failures = 0;
            active.rtt = Some(smooth(active.rtt, rtt));
        } else if let Some(candidate) = self.passive.get_mut(&address) {
            candidate.failures = 0;
            candidate.rtt = Some(smooth(candidate.rtt, rtt));
        }
    }

    /// Records a failed request to a peer. Returns whether the peer was dropped as a neighbour.
    pub(super) fn failed(&mut self, address: PeerAddr) -> bool {
        if let Some(active) = self.active.get_mut(&address) {
            active.failures += 1;
            if active.kind == NeighbourKind::Fixed || active.failures < MAX_FAILURES {
                return false;
            }
            debug!(peer = %address, "dropping an unresponsive neighbour");
            self.active.remove(&address);
            return true;
        }

        if let Some(candidate) = self.passive.get_mut(&address) {
            candidate.failures += 1;
            candidate.rtt = None;
            if candidate.failures >= MAX_FAILURES && !self.seeds.contains(&address) {
                self.passive.remove(&address);
            }
        }
        false
    }

    /// Adds the unknown peers in the neighbour list of `from` as candidates.
    pub(super) fn answered(
        &mut self,
        from: PeerAddr,
        list: Vec<PeerCard>,
        rtt: Duration,
        now: Moment,
        rng: &mut ChaCha8Rng,
    ) {
        self.asking.remove(&from);
        self.measured(from, rtt, now);

        let mut fresh = 0;
        for card in list.into_iter().take(limits::NEIGHBOUR_LIST) {
            let known = card.address == self.own.address || self.knows(&card.address);
            if known || !self.unverified.may_learn(from, card.address, now) {
                continue;
            }
            fresh += 1;
            self.add_candidate(NeighbourCandidate::new(card), rng);
        }

        if fresh > 0 {
            debug!(peer = %from, candidates = fresh, "received new neighbour candidates from a peer");
            self.explore_anew(now + TIMES.first_explore);
        }
    }

    pub(super) fn update_card(&mut self, card: &PeerCard) {
        if let Some(active) = self.active.get_mut(&card.address) {
            active.card = card.clone();
        } else if let Some(candidate) = self.passive.get_mut(&card.address) {
            candidate.card = card.clone();
        }
    }

    /// Records a failed request for a neighbour list. Returns whether the peer was dropped as a
    /// neighbour.
    pub(super) fn unanswered(&mut self, from: PeerAddr) -> bool {
        self.asking.remove(&from);
        self.failed(from)
    }

    /// Replaces the seeds and the fixed neighbours, after their configured names have been
    /// resolved.
    pub(super) fn resolved(
        &mut self,
        seeds: Vec<PeerAddr>,
        fixed: Vec<PeerAddr>,
        now: Moment,
        rng: &mut ChaCha8Rng,
    ) {
        let own = self.own.address;
        let others = |list: Vec<PeerAddr>| list.into_iter().filter(move |at| *at != own);
        self.seeds = others(seeds).take(limits::PASSIVE_VIEW).collect();

        // With a fixed topology, make the neighbours match the new list.
        if let Topology::Fixed(list) = &mut self.topology {
            let fixed: Vec<PeerAddr> = others(fixed).collect();
            for gone in list.iter().filter(|at| !fixed.contains(at)) {
                if self.active.remove(gone).is_some() {
                    self.turnover.down.push(*gone);
                }
            }

            for address in &fixed {
                if self.active.contains_key(address) {
                    continue;
                }
                let card = PeerCard::unknown(*address);
                self.active
                    .insert(*address, ActiveNeighbour::new(card, NeighbourKind::Fixed, None, now));
                self.turnover.up.push(*address);
            }

            *list = fixed;
            return;
        }

        // Otherwise, restart discovery with the new seeds as candidates.
        for seed in self.seeds.clone() {
            if !self.knows(&seed) {
                self.add_candidate(NeighbourCandidate::new(PeerCard::unknown(seed)), rng);
            }
        }
        self.explore_anew(now);
    }

    /// Whether the address is that of a neighbour or a candidate.
    fn knows(&self, address: &PeerAddr) -> bool {
        self.active.contains_key(address) || self.passive.contains_key(address)
    }

    /// Adds the peers that the orchestrator has listed as candidates.
    ///
    /// This happens even if the node has neighbours, because these may know only each other, like
    /// the seeds of one region.
    pub(super) fn introduced(&mut self, peers: Vec<PeerAddr>, now: Moment, rng: &mut ChaCha8Rng) {
        let own = self.own.address;
        self.introduced =
            peers.into_iter().filter(|at| *at != own).take(MAX_BOOTSTRAP_PEERS).collect();

        let is_new = |at| !self.knows(at);
        let should_explore = self.active.is_empty() || self.introduced.iter().any(is_new);
        if should_explore && self.discovers().is_some() {
            self.add_bootstrap_candidates(rng);
            self.explore_anew(now);
        }
    }

    /// Restarts discovery at the fast pace of a new node, no later than `at`.
    fn explore_anew(&mut self, at: Moment) {
        self.explore_backoff.reset();
        self.explore_at = self.explore_at.min(at);
    }

    /// Makes every bootstrap address a candidate, unless it is already known.
    fn add_bootstrap_candidates(&mut self, rng: &mut ChaCha8Rng) {
        for at in self.bootstrap_addresses() {
            if !self.knows(&at) {
                self.add_candidate(NeighbourCandidate::new(PeerCard::unknown(at)), rng);
            }
        }
    }

    /// Contacts the bootstrap addresses again, because this node may be cut off. Does so at most
    /// once in `pace.bootstrap`.
    pub(super) fn return_to_seeds(&mut self, now: Moment, rng: &mut ChaCha8Rng) {
        let jitter = self.pace.bootstrap.mul_f64(rng.random_range(0.0..0.5));
        let soon = self.bootstrapped_at.is_some_and(|at| now.since(at) < self.pace.bootstrap);
        if soon || self.discovers().is_none() {
            return;
        }

        debug!("node may be isolated; contacting seed nodes again");
        self.bootstrapped_at = Some(now + jitter);
        for at in self.bootstrap_addresses() {
            if !self.active.contains_key(&at) {
                self.add_candidate(NeighbourCandidate::new(PeerCard::unknown(at)), rng);
            }
        }
        self.explore_anew(now + jitter);
    }

    /// Returns the neighbours that were added and removed since the last call.
    pub(super) fn take_turnover(&mut self) -> Turnover {
        std::mem::take(&mut self.turnover)
    }

    /// Reconsiders the neighbours. Returns the peers whose neighbour lists should be fetched now.
    pub(super) fn tick(&mut self, now: Moment, rng: &mut ChaCha8Rng) -> Vec<PeerAddr> {
        self.asking.retain(|_, asked| now.since(*asked) < TIMES.neighbours_answer);
        if let Some((near, far)) = self.discovers() {
            self.drop_silent(now);
            self.fill_near(near, now);
            self.fill_far(far, now, rng);
        }

        if now < self.explore_at {
            return Vec::new();
        }
        let wait = self.explore_backoff.next_pause();
        self.explore_at = now + wait.mul_f64(rng.random_range(0.8..1.2));
        let ask = self.peers_to_explore(now, rng);
        for address in &ask {
            self.asking.insert(*address, now);
        }
        ask
    }

    /// Draws a few unmeasured candidates and one neighbour.
    fn peers_to_explore(&mut self, now: Moment, rng: &mut ChaCha8Rng) -> Vec<PeerAddr> {
        if self.discovers().is_none() {
            return Vec::new();
        }
        if self.active.is_empty() {
            self.add_bootstrap_candidates(rng);
        }

        let asking = &self.asking;
        let unmeasured: Vec<PeerAddr> = self
            .passive
            .iter()
            .filter(|(at, candidate)| candidate.rtt.is_none() && !asking.contains_key(at))
            .map(|(at, _)| *at)
            .filter(|at| self.is_configured(*at) || !self.unverified.must_wait(*at, now))
            .collect();
        let mut ask: Vec<PeerAddr> =
            unmeasured.sample(rng, CANDIDATES_PER_ROUND).copied().collect();
        ask.retain(|at| self.seeds.contains(at) || self.unverified.may_ask(*at, now));

        let known: Vec<PeerAddr> =
            self.active.keys().filter(|at| !asking.contains_key(at)).copied().collect();
        ask.extend(known.choose(rng));
        ask
    }

    fn drop_silent(&mut self, now: Moment) {
        let limit = TIMES.inbound_silence;
        let gone: Vec<PeerAddr> = self
            .active
            .iter()
            .filter(|(_, peer)| peer.kind == NeighbourKind::Inbound)
            .filter(|(_, peer)| now.since(peer.last_received) > limit)
            .map(|(at, _)| *at)
            .collect();

        for address in gone {
            debug!(peer = %address, "dropping an inbound neighbour that has stopped sending digests");
            self.active.remove(&address);
            self.turnover.down.push(address);
        }
    }

    /// Adds a candidate, and evicts a random one if the list is full.
    fn add_candidate(&mut self, candidate: NeighbourCandidate, rng: &mut ChaCha8Rng) {
        if self.passive.len() >= limits::PASSIVE_VIEW {
            let held: Vec<PeerAddr> = self.passive.keys().copied().collect();
            if let Some(evicted) = held.choose(rng) {
                self.passive.remove(evicted);
            }
        }
        self.passive.insert(candidate.card.address, candidate);
    }

    /// Returns the wanted numbers of near and far neighbours, or `None` if the topology is fixed.
    fn discovers(&self) -> Option<(usize, usize)> {
        match self.topology {
            Topology::Discover { near, far } => Some((near, far)),
            Topology::Fixed(_) => None,
        }
    }

    /// Whether the operator has configured `address`, as a seed or as a fixed neighbour.
    fn is_configured(&self, address: PeerAddr) -> bool {
        self.seeds.contains(&address)
            || matches!(&self.topology, Topology::Fixed(list) if list.contains(&address))
    }

    fn inbound_cap(&self) -> usize {
        self.discovers().map_or(0, |(near, far)| 2 * (near + far))
    }

    fn count(&self, kind: NeighbourKind) -> usize {
        self.active.values().filter(|active| active.kind == kind).count()
    }

    fn of_kind(&self, kind: NeighbourKind) -> Vec<PeerAddr> {
        let of_kind = self.active.iter().filter(|(_, active)| active.kind == kind);
        of_kind.map(|(at, _)| *at).collect()
    }
}

impl ActiveNeighbour {
    fn new(
        card: PeerCard,
        kind: NeighbourKind,
        rtt: Option<Duration>,
        now: Moment,
    ) -> ActiveNeighbour {
        ActiveNeighbour { card, kind, rtt, since: now, last_received: now, failures: 0 }
    }
}

impl NeighbourCandidate {
    fn new(card: PeerCard) -> NeighbourCandidate {
        NeighbourCandidate { card, rtt: None, failures: 0 }
    }
}

/// Updates a smoothed round trip. A longer sample has a weight of one eighth, as in TCP (RFC 6298,
/// section 2). A shorter one replaces it, because delays can only add to the distance.
fn smooth(old: Option<Duration>, sample: Duration) -> Duration {
    old.map_or(sample, |old| sample.min((old * 7 + sample) / 8))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn smoothed_rtt_falls_immediately_and_rises_slowly() {
        let ms = Duration::from_millis;

        assert_eq!(smooth(Some(ms(240)), ms(80)), ms(80));
        assert_eq!(smooth(Some(ms(80)), ms(240)), ms(100));
    }
}
