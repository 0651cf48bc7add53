//! Prefers the targets in the node's availability zone.
//!
//! They form a locality of their own, and the rest of the region is treated as slightly farther
//! away. It therefore receives requests only while the node's zone queues, is slow or fails.

use std::sync::atomic::Ordering::Relaxed;

use smallvec::SmallVec;

use super::eligible::Eligible;
use super::fitness::Fitness;
use super::localities::Localities;
use crate::estimate::distance::is_nearby;
use crate::estimate::locality::LocalityKey;
use crate::state::selector::Selector;

impl Localities<'_> {
    /// Whether the node's zone has targets, and enough of them to be preferred.
    pub(super) fn may_prefer_zone(&self) -> bool {
        let is_large_enough = || self.eligible.is_own_zone_large_enough(self.selector);
        self.locations().any(|location| location.is_own_zone)
            && self.eligible.prefers_zone.unwrap_or_else(is_large_enough)
    }

    /// Corrects the costs of the node's zone and of the rest of its region, once both are priced.
    pub(super) fn adjust_for_zones(&mut self) {
        let own = self.offers.iter_mut().find(|offer| offer.locality.location.is_own_zone);
        let Some(own) = own else { return };

        if self.prefers_zone {
            // Drop the surcharge for delaying other requests. The other zones have that cost too,
            // but it is hidden, because their requests come from other nodes.
            if own.estimate.hang.is_none() {
                own.estimate.queue = 0.0;
                own.cost = own.estimate.cost().total;
            }
            return;
        }

        // The zone must not win alone. It may look cheap only because its targets are not sampled.
        let cost = own.cost;
        let region = own.locality.location.region;
        for other in &mut self.offers {
            if other.locality.location.region == region && !other.is_faulty() {
                other.cost = other.cost.min(cost);
            }
        }
    }

    /// How many localities are clearly nearer than the one at `location`.
    pub(super) fn count_nearer(&self, location: &LocalityKey) -> usize {
        let is_nearer = |other: &LocalityKey| !is_nearby(location.net.into(), other.net.into());
        let nearer = self.locations().filter(|other| is_nearer(other));
        let Some(own) = self.locations().find(|other| other.is_own_zone) else {
            return nearer.count();
        };

        if is_nearer(own) {
            // Count the node's region once, so that zones do not change the cost of other regions.
            let is_split = self.locations().any(|it| !it.is_own_zone && it.region == own.region);
            return nearer.count() - usize::from(is_split);
        }
        nearer.count() + usize::from(self.prefers_zone && !location.is_own_zone)
    }

    fn locations(&self) -> impl Iterator<Item = &LocalityKey> {
        self.offers.iter().map(|offer| &offer.locality.location)
    }
}

impl Eligible<'_> {
    /// Whether the node's zone has enough of its region's available weight to be preferred.
    ///
    /// Latency does not show every load. One pod could otherwise collect a third of all idle
    /// WebSockets. Cold and slow targets add no weight, because their latency is not sampled.
    pub(super) fn is_own_zone_large_enough(&self, rule: &Selector) -> bool {
        let working = self.targets.iter().filter(|(_, fitness)| *fitness < Fitness::Hanging);
        let available = working.map(|(index, _)| *index).chain(self.at_capacity.iter().copied());
        let cell = |index: usize| self.candidates[index].cell;
        let is_own = |index: &usize| cell(*index).address.is_in_own_zone.load(Relaxed);
        let Some(own) = available.clone().find(is_own) else { return false };

        let of_region = available.filter(|index| cell(*index).region() == cell(own).region());
        let mut zones: SmallVec<u32, 8> = SmallVec::new();
        for zone in of_region.clone().map(|index| cell(index).address.zone.load(Relaxed)) {
            if !zones.contains(&zone) {
                zones.push(zone);
            }
        }

        let locality = rule.locality(&rule.locate(cell(own), self.candidates[own].set));
        let typical = of_region.filter(|index| {
            locality.as_ref().is_none_or(|it| cell(*index).address.is_typical(it, self.now))
        });
        let total: f64 = typical.clone().map(|index| self.weight(index)).sum();
        let of_own: f64 = typical.filter(is_own).map(|index| self.weight(index)).sum();
        of_own >= MIN_ZONE_SIZE * total / zones.len() as f64
    }
}

/// The least available weight of a preferred zone, as a fraction of the mean over the region's zones.
const MIN_ZONE_SIZE: f64 = 0.5;
