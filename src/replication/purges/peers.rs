//! Decides from which neighbour a node pulls purges.
//!
//! Digests carry only a hash of the positions, which does not say who is ahead. A node therefore
//! remembers its own recent hashes, and pulls from every peer whose hash it has never had. Invariant: at
//! most one pull is under way.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use tradewind_model::ids::PeerAddr;
use tradewind_model::limits;
use tradewind_model::moment::Moment;

/// How many of its own past hashes a node remembers. They cover several seconds at the highest rate
/// of batches.
const MAX_OWN_HASHES: usize = 128;
/// The limit on tracked peers: all neighbours, and as many other peers.
const MAX_PEERS: usize = limits::NEIGHBOURS * 2;
/// How long to wait after an empty pull before pulling from that peer again, unless its hash
/// changes.
const RECHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The position hashes that peers have reported, and the pull in flight.
#[derive(Debug, Default)]
pub(crate) struct PurgePeers {
    peers: BTreeMap<PeerAddr, PurgePeer>,
    /// Hashes that this node has had, the newest last.
    own_hashes: VecDeque<u64>,
    pull: Option<Pull>,
}

#[derive(Debug)]
struct PurgePeer {
    hash: u64,
    /// Whether the peer may have batches that this node lacks.
    may_be_ahead: bool,
    /// When a pull showed that the peer has nothing new at `hash`.
    checked: Option<Moment>,
}

#[derive(Clone, Copy, Debug)]
struct Pull {
    from: PeerAddr,
    /// The peer's hash when the pull began.
    hash: u64,
    deadline: Moment,
}

impl PurgePeers {
    /// Records the new hash of this node's positions.
    pub(crate) fn moved_to(&mut self, hash: u64) {
        if self.own_hashes.len() >= MAX_OWN_HASHES {
            self.own_hashes.pop_front();
        }
        self.own_hashes.push_back(hash);
        for peer in self.peers.values_mut().filter(|peer| peer.hash == hash) {
            peer.may_be_ahead = false;
        }
    }

    /// Records the hash that a peer has reported. Returns whether this node has all of the peer's
    /// batches.
    pub(crate) fn stated(&mut self, address: PeerAddr, hash: u64, now: Moment) -> bool {
        if self.peers.len() >= MAX_PEERS && !self.peers.contains_key(&address) {
            self.peers.pop_first();
        }

        let same = self.peers.get(&address).filter(|peer| peer.hash == hash);
        let checked = same.and_then(|peer| peer.checked);
        let checked = checked.filter(|at| now.since(*at) < RECHECK_INTERVAL);
        let is_covered = hash == 0 || checked.is_some() || self.own_hashes.contains(&hash);
        self.peers.insert(address, PurgePeer { hash, may_be_ahead: !is_covered, checked });
        is_covered
    }

    /// Whether a peer has reported a hash other than `hash`.
    pub(crate) fn differs(&self, address: PeerAddr, hash: u64) -> bool {
        self.peers.get(&address).is_some_and(|peer| peer.hash != hash)
    }

    /// Returns the peers to pull from. There are none while a pull is in flight.
    pub(crate) fn sources(&self) -> impl Iterator<Item = PeerAddr> + '_ {
        let ahead = self.peers.iter().filter(|(_, peer)| peer.may_be_ahead && self.pull.is_none());
        ahead.map(|(address, _)| *address)
    }

    /// Excludes a peer from pulls until it reports its hash again.
    pub(crate) fn skip(&mut self, address: PeerAddr) {
        if let Some(peer) = self.peers.get_mut(&address) {
            peer.may_be_ahead = false;
        }
    }

    pub(crate) fn begin_pull(&mut self, from: PeerAddr, deadline: Moment) {
        self.pull = self.peers.get(&from).map(|peer| Pull { from, hash: peer.hash, deadline });
    }

    /// Records the response to a pull. A peer that sent new batches is asked again, because it may
    /// have more.
    pub(crate) fn pulled(&mut self, from: PeerAddr, brought_batches: bool, now: Moment) {
        let Some(pull) = self.pull.take_if(|pull| pull.from == from) else { return };
        if let Some(peer) = self.peers.get_mut(&from)
            && peer.hash == pull.hash
            && !brought_batches
        {
            peer.may_be_ahead = false;
            peer.checked = Some(now);
        }
    }

    pub(crate) fn pull_failed(&mut self, from: PeerAddr) {
        if self.pull.take_if(|pull| pull.from == from).is_some() {
            self.skip(from);
        }
    }

    /// Gives up a pull that takes too long, so that the next one goes to another peer.
    pub(crate) fn expire(&mut self, now: Moment) {
        if let Some(pull) = self.pull.filter(|pull| now >= pull.deadline) {
            self.pull_failed(pull.from);
        }
    }

    pub(crate) fn deadline(&self) -> Option<Moment> {
        self.pull.map(|pull| pull.deadline)
    }

    pub(crate) fn forget(&mut self, address: PeerAddr) {
        self.peers.remove(&address);
    }
}
