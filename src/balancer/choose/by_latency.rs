//! The latency policy: the cheapest localities (groups of equally distant targets) share the
//! requests, and a few requests explore the other localities.
//!
//! `localities` computes the costs, `by_load` chooses the target, and `exploration` makes the
//! exceptions.

use rand::Rng;

use super::draw::draw;
use super::eligible::Eligible;
use super::fitness::Fitness;
use super::localities::{Localities, LocalityOffer};
use super::names::is_one_name;
use crate::estimate::distance::is_nearby;
use crate::estimate::{Estimate, MIN_MS};
use crate::state::selector::Selector;

/// The cost and round trip of the cheapest locality. Other localities must come close to both to
/// receive ordinary requests.
#[derive(Clone, Copy)]
pub(crate) struct Cheapest {
    cost: f64,
    pub(super) net: f64,
    leaves_zone: bool,
    /// The extra time beyond its usual cost at the cheapest locality whose fitness is `Open`. A
    /// locality at its slow start limit receives further requests only if its whole cost is below
    /// this delay.
    delay: f64,
    /// The longest acceptable round trip. Targets that are notably farther receive no requests at
    /// all.
    reach: f64,
}

impl Cheapest {
    pub(crate) fn of(localities: &Localities<'_>) -> Cheapest {
        let offers = localities.offers.iter().filter(|it| it.fitness < Fitness::DueForTrial);
        let by_cost = |a: &&LocalityOffer, b: &&LocalityOffer| a.cost.total_cmp(&b.cost);

        // If the choice must stay near, limit the reach to the round trip of the cheapest locality.
        // Ignore localities whose round trip is still 0, because only a first request measures it.
        let placed =
            offers.clone().filter(|it| localities.eligible.stays_near && it.estimate.net > 0.0);
        let reach = placed.min_by(by_cost).map_or(f64::INFINITY, |offer| offer.estimate.net);
        let offers = offers.filter(|offer| is_nearby(offer.estimate.net, reach));

        let open = offers.clone().filter(|offer| offer.fitness == Fitness::Open).min_by(by_cost);
        let delay = open.map_or(f64::INFINITY, |it| it.cost - it.estimate.usual_cost(1.0));

        let none =
            Cheapest { cost: f64::INFINITY, net: f64::INFINITY, leaves_zone: true, delay, reach };
        let cheapest = offers.filter(|offer| none.admits(offer)).min_by(by_cost);
        cheapest.map_or(none, |offer| {
            let Estimate { net, leaves_zone, .. } = offer.estimate;
            Cheapest { cost: offer.cost, net, leaves_zone, ..none }
        })
    }

    /// Whether a locality is near and cheap enough to receive ordinary requests, and not only
    /// explorations.
    pub(crate) fn includes(&self, offer: &LocalityOffer) -> bool {
        self.admits(offer) && self.is_as_good(offer.cost, &offer.estimate)
    }

    /// How much shorter another locality's round trip is. The node's own zone is always the nearer
    /// one, whatever the noise in the round trips says.
    pub(super) fn head_start_of(&self, other: &Estimate) -> f64 {
        let ms = self.net - other.net;
        match (self.leaves_zone, other.leaves_zone) {
            (false, true) => ms.min(-MIN_MS),
            (true, false) => ms.max(MIN_MS),
            _ => ms,
        }
    }

    /// Whether a locality is within reach and can take a request. A hanging locality is admitted
    /// too, because the hang already raises its cost.
    fn admits(&self, offer: &LocalityOffer) -> bool {
        is_nearby(offer.estimate.net, self.reach)
            && match offer.fitness {
                Fitness::Full if offer.takes_burst => true,
                Fitness::Full | Fitness::Returning => offer.cost < self.delay,
                fitness => fitness < Fitness::DueForTrial,
            }
    }

    /// Whether a cost and the distance of an estimate are as good as those of the cheapest locality.
    ///
    /// Costs are estimates, so they have a tolerance. Distances are exact and are compared
    /// separately, so that long requests do not make a far locality look equal.
    fn is_as_good(&self, cost: f64, estimate: &Estimate) -> bool {
        cost <= self.cost * (1.0 + TOLERANCE) + TOLERANCE_MS
            && is_nearby(estimate.net, self.net)
            && (self.leaves_zone || !estimate.leaves_zone)
    }

    /// Whether a target would receive requests if its service time were `part` times the rule's
    /// mean. A clearly nearer target always would, because that mean may be outdated.
    pub(super) fn would_use(&self, estimate: &Estimate, part: f64) -> bool {
        let hoped = estimate.usual_cost(part);
        let is_nearer = !is_nearby(self.net, estimate.net);
        is_nearby(estimate.net, self.reach)
            && (is_nearer || hoped < self.cost || self.is_as_good(hoped, estimate))
    }
}

impl Eligible<'_> {
    pub(super) fn by_latency(&self, selector: &Selector, rng: &mut impl Rng) -> Option<usize> {
        selector.earn(self.now);
        let streams = selector.streams();
        let localities = Localities::survey(self, selector, |all, factors| {
            self.by_load(all, factors, streams, rng)
        });
        if let Some(group) = &localities.group {
            group.combined.earn(self.now);
        }
        let cheapest = Cheapest::of(&localities);

        if let Some(trial) = localities.trial(&cheapest, rng) {
            return Some(trial);
        }
        if !self.is_retry
            && let Some(explored) = localities.explore(&cheapest, rng)
        {
            return Some(explored);
        }

        let mut in_use = localities.offers.iter().filter(|offer| cheapest.includes(offer));
        let first = in_use.next()?;
        // A choice among the replicas of one name may be for a client that is bound to that name.
        if !self.is_retry && !is_one_name(self.candidates) {
            localities.note_preference(first, &cheapest);
        }
        if in_use.next().is_none() {
            return Some(first.target);
        }

        let targets = localities.best_targets(|at| cheapest.includes(&localities.offers[at]));
        self.by_load(&targets, &localities.factors, streams, rng)
    }
}

impl Localities<'_> {
    /// Draws a target that is due for a trial, and is near or cheap enough to be useful.
    fn trial(&self, cheapest: &Cheapest, rng: &mut impl Rng) -> Option<usize> {
        let is_useful = |index: &usize| {
            let net = self.eligible.candidates[*index].cell.net_ms();
            let is_cheap = net + self.selector.mean_ms() <= 2.0 * cheapest.cost;
            is_nearby(net, cheapest.reach) && (is_cheap || is_nearby(net, cheapest.net))
        };

        let due = self.eligible.targets.iter().filter(|(_, it)| *it == Fitness::DueForTrial);
        draw(due.map(|(index, _)| *index).filter(is_useful), |_| 1.0, rng)
    }
}

/// The share by which a locality may cost more than the cheapest locality and still be treated as
/// equal. `TOLERANCE_MS` is allowed on top.
const TOLERANCE: f64 = 0.15;
const TOLERANCE_MS: f64 = 0.5;
