//! Records when a rule's requests move from one locality to another, and why. No choice depends on it.
//!
//! The preferred locality is the nearest one that has had ordinary requests lately. Requests that
//! spill over or explore are therefore not a move.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use tradewind_model::lock::Locked;
use tradewind_model::moment::Moment;
use tradewind_model::reports::summary::BalanceChange;
use tradewind_model::rule::sets::SetNumber;

use super::by_latency::Cheapest;
use super::fitness::Fitness;
use super::localities::{Localities, LocalityOffer};
use crate::estimate::distance::is_nearby;
use crate::estimate::locality::{Locality, LocalityKey};
use crate::estimate::shared::ms_between;
use crate::moves::{Move, MoveReason, Side};
use crate::state::selector::Selector;

impl Selector {
    /// Removes and returns the last moves, the oldest first.
    pub fn take_moves(&self) -> Vec<Move> {
        if self.has_localities() {
            std::mem::take(&mut self.by_latency().moves.locked())
        } else {
            Vec::new()
        }
    }
}

impl Localities<'_> {
    /// Notes that an ordinary request goes to the `cheapest` localities, of which `first` is one.
    pub(super) fn note_preference(&self, first: &LocalityOffer, cheapest: &Cheapest) {
        let now = self.eligible.now;
        let is_kept = |it: &&LocalityOffer| {
            it.locality.is_preferred.load(Relaxed)
                && (std::ptr::eq(*it, first) || cheapest.includes(it))
        };
        if let Some(preferred) = self.offers.iter().find(is_kept) {
            return preferred.locality.used.store(now);
        }

        let new = &first.locality;
        let localities = self.selector.localities();
        let old = || preferred_in(&localities, new.location.set);
        let is_left = |old: &Locality| {
            is_nearer(&new.location, &old.location) || old.used.age_ms(now) > UNUSED_MS
        };
        if !old().is_none_or(is_left) {
            return;
        }

        // Look again under the lock, because another thread may have been faster.
        let mut moves = self.selector.by_latency().moves.locked();
        let old = old();
        if !old.is_none_or(is_left) {
            return;
        }
        old.inspect(|old| old.is_preferred.store(false, Relaxed));
        new.used.store(now);
        new.is_preferred.store(true, Relaxed);

        if let Some(found) = old.and_then(|old| self.describe(old, first, now)) {
            if moves.len() == BalanceChange::KEPT {
                moves.remove(0);
            }
            moves.push(found);
        }
    }

    /// Returns `None` if the same targets have merely turned out to be at another distance.
    fn describe(&self, old: &Locality, new: &LocalityOffer, at: Moment) -> Option<Move> {
        let (from, to) = (old.location, new.locality.location);
        let offer = self.offers.iter().find(|offer| offer.locality.location == from);
        let region = |it: &LocalityKey| (it.region, it.is_own_zone);
        let is_same_region = from.region != 0 && region(&from) == region(&to);
        let was_guessed = from.net == 0.0
            && ms_between(old.created.load(), old.seen.load()) < UNUSED_MS
            && self.offers.iter().any(|it| it.locality.location.region == from.region);
        if offer.is_none() && (is_same_region || was_guessed) {
            return None;
        }

        let reason = match offer {
            _ if is_nearer(&to, &from) => MoveReason::Nearer,
            None => MoveReason::Unavailable,
            Some(offer) => reason_to_leave(offer, new),
        };
        Some(Move { at, reason, from: side(&from, offer), to: side(&to, Some(new)) })
    }
}

fn preferred_in(all: &[Arc<Locality>], set: Option<SetNumber>) -> Option<&Locality> {
    let mut all = all.iter().map(|locality| &**locality);
    all.find(|it| it.location.set == set && it.is_preferred.load(Relaxed))
}

fn is_nearer(one: &LocalityKey, other: &LocalityKey) -> bool {
    !is_nearby(other.net.into(), one.net.into()) || one.is_own_zone && !other.is_own_zone
}

fn reason_to_leave(old: &LocalityOffer, new: &LocalityOffer) -> MoveReason {
    let (cost, estimate) = (old.estimate.cost(), &old.estimate);
    let slower_ms = cost.est - new.estimate.cost().est;
    match old.fitness {
        fitness if fitness >= Fitness::DueForTrial => MoveReason::Unavailable,
        fitness if fitness == Fitness::Hanging || estimate.hang.is_some() => MoveReason::Hangs,
        _ if cost.err > slower_ms.max(estimate.queue) && cost.err > 0.0 => {
            MoveReason::Errors(estimate.errors)
        }
        Fitness::Full | Fitness::Returning if !old.takes_burst => MoveReason::SlowStart,
        _ if slower_ms <= 0.0 && estimate.queue > 0.0 => MoveReason::Queue(estimate.in_flight),
        _ => MoveReason::Slower,
    }
}

fn side(location: &LocalityKey, offer: Option<&LocalityOffer>) -> Side {
    Side {
        set: location.set,
        region: location.region,
        is_own_zone: location.is_own_zone,
        net_ms: offer.map_or(location.net.into(), |offer| offer.estimate.net),
        expected_ms: offer.map(|offer| offer.estimate.cost().est),
        is_assumed: offer.is_some_and(|offer| offer.estimate.is_assumed),
    }
}

/// A locality has been left once it has had no ordinary request for this time.
const UNUSED_MS: f64 = 1_000.0;
