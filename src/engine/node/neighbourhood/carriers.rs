//! Ensures that some neighbours can pass on purges.
//!
//! Nodes of earlier releases do not carry purges, so gossip would bring none to a node that has
//! only such neighbours. That node adds far neighbours until enough of them are *carriers*.

use rand::seq::IndexedRandom;
use rand_chacha::ChaCha8Rng;
use tradewind_model::ids::PeerAddr;
use tradewind_model::moment::Moment;
use tradewind_model::protocol::peer::NeighbourKind;

use super::Neighbourhood;

/// The number of neighbours that should carry purges. With two, one of them may fail.
const MIN_CARRIERS: usize = 2;

impl Neighbourhood {
    /// Records whether a peer's release can pass on purges, as its digest has shown.
    pub(crate) fn note_carrier(&mut self, peer: PeerAddr, carries: bool) {
        if carries {
            self.without_purges.remove(&peer);
        } else if self.active.contains_key(&peer) || self.passive.contains_key(&peer) {
            self.without_purges.insert(peer);
        }
    }

    /// Tries another candidate as a far neighbour while too few neighbours can carry purges. That adds
    /// at most `MIN_CARRIERS` neighbours to the `far` ones.
    pub(super) fn fill_carriers(&mut self, far: usize, now: Moment, rng: &mut ChaCha8Rng) {
        if self.without_purges.is_empty() || self.answering().is_none() {
            return;
        }

        self.without_purges
            .retain(|peer| self.active.contains_key(peer) || self.passive.contains_key(peer));
        let may_carry = |peer: &PeerAddr| !self.without_purges.contains(peer);
        if self.addresses().filter(may_carry).count() >= MIN_CARRIERS {
            return;
        }

        let measured = self.passive.iter().filter(|(_, candidate)| candidate.rtt.is_some());
        let candidates: Vec<PeerAddr> = measured.map(|(peer, _)| *peer).filter(may_carry).collect();
        let Some(candidate) = candidates.choose(rng).copied() else { return };

        let held = self.of_kind(NeighbourKind::Far);
        let replaced = held.iter().copied().find(|peer| !may_carry(peer));
        if let Some(replaced) = replaced
            && held.len() >= far + MIN_CARRIERS
        {
            self.demote(replaced);
        }
        self.promote(candidate, NeighbourKind::Far, now);
    }
}
