//! Promotes candidates to near and far neighbours, and replaces neighbours with better candidates.

use std::time::Duration;

use rand::RngExt;
use rand::seq::IndexedRandom;
use rand_chacha::ChaCha8Rng;
use tracing::debug;
use tradewind_model::ids::PeerAddr;
use tradewind_model::limits;
use tradewind_model::moment::Moment;
use tradewind_model::protocol::peer::NeighbourKind;

use super::{ActiveNeighbour, NeighbourCandidate, Neighbourhood};

/// Round trips that differ by less than this are treated as equal.
const RTT_MARGIN: Duration = Duration::from_micros(200);
/// The round trip that is assumed for an unmeasured neighbour. It is longer than any real one.
const UNKNOWN_RTT: Duration = Duration::from_mins(1);

impl Neighbourhood {
    /// Makes the closest peers the near neighbours. An existing near neighbour is only replaced for
    /// a clear gain.
    pub(super) fn fill_near(&mut self, near: usize, now: Moment) {
        while let Some((rtt, address)) = self.closest_unchosen() {
            if self.count(NeighbourKind::Near) < near {
                self.promote(address, NeighbourKind::Near, now);
                continue;
            }

            let Some((worst_rtt, worst)) = self.slowest_near() else { return };
            if rtt + RTT_MARGIN > worst_rtt.mul_f64(0.8) {
                return;
            }

            debug!(peer = %worst, rtt = ?worst_rtt, "replacing a neighbour with a closer one");
            self.demote(worst);
            self.promote(address, NeighbourKind::Near, now);
        }
    }

    /// Returns the inbound neighbour or candidate with the shortest measured round trip.
    fn closest_unchosen(&self) -> Option<(Duration, PeerAddr)> {
        let inbound = self.active.iter().filter(|(_, peer)| peer.kind == NeighbourKind::Inbound);
        let inbound = inbound.filter_map(|(address, peer)| Some((peer.rtt?, *address)));
        let candidates =
            self.passive.iter().filter_map(|(address, peer)| Some((peer.rtt?, *address)));
        inbound.chain(candidates).min()
    }

    /// Returns the near neighbour with the longest round trip.
    fn slowest_near(&self) -> Option<(Duration, PeerAddr)> {
        let near = self.active.iter().filter(|(_, peer)| peer.kind == NeighbourKind::Near);
        near.map(|(address, peer)| (peer.rtt.unwrap_or(UNKNOWN_RTT), *address)).max()
    }

    /// Fills the places for far neighbours with random candidates, and regularly replaces one of
    /// them.
    pub(super) fn fill_far(&mut self, far: usize, now: Moment, rng: &mut ChaCha8Rng) {
        if now >= self.redraw_at {
            self.redraw_at = now + self.pace.redraw.mul_f64(rng.random_range(1.0..1.5));
            let held: Vec<PeerAddr> = self.of_kind(NeighbourKind::Far);
            let has_replacement = self.passive.values().any(|candidate| candidate.rtt.is_some());
            if let Some(old) = held.choose(rng)
                && has_replacement
                && held.len() >= far
            {
                debug!(peer = %old, "replacing a distant neighbour (periodic rotation)");
                self.demote(*old);
            }
        }

        while self.count(NeighbourKind::Far) < far {
            let Some(address) = self.draw_far(rng) else { return };
            self.promote(address, NeighbourKind::Far, now);
        }
    }

    /// Draws a measured candidate, preferably from another region in which this node has not chosen
    /// a neighbour yet.
    pub(super) fn draw_far(&self, rng: &mut ChaCha8Rng) -> Option<PeerAddr> {
        let covered_regions: Vec<&str> = self
            .active
            .values()
            .filter(|peer| peer.kind != NeighbourKind::Inbound)
            .map(|peer| peer.card.region.as_str())
            .chain([self.own.region.as_str()])
            .collect();

        let measured = || self.passive.iter().filter(|(_, peer)| peer.rtt.is_some());
        let elsewhere: Vec<PeerAddr> = measured()
            .filter(|(_, peer)| !covered_regions.contains(&peer.card.region.as_str()))
            .map(|(address, _)| *address)
            .collect();
        let anywhere: Vec<PeerAddr> = measured().map(|(address, _)| *address).collect();

        elsewhere.choose(rng).or_else(|| anywhere.choose(rng)).copied()
    }

    pub(super) fn promote(&mut self, address: PeerAddr, kind: NeighbourKind, now: Moment) {
        if let Some(active) = self.active.get_mut(&address) {
            active.kind = kind;
        } else if let Some(candidate) = self.passive.remove(&address) {
            let active = ActiveNeighbour::new(candidate.card, kind, candidate.rtt, now);
            self.active.insert(address, active);
            self.turnover.up.push(address);
        }
        debug!(peer = %address, kind = kind.as_str(), rtt = ?self.rtt(address), "chose a neighbour");
    }

    /// Turns a neighbour back into a candidate, which keeps its measured round trip.
    pub(super) fn demote(&mut self, address: PeerAddr) {
        if let Some(active) = self.active.remove(&address) {
            let candidate = NeighbourCandidate { card: active.card, rtt: active.rtt, failures: 0 };
            if self.passive.len() < limits::PASSIVE_VIEW {
                self.passive.insert(address, candidate);
            }
            self.turnover.down.push(address);
        }
    }
}
