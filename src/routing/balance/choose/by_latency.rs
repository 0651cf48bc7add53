//! The latency policy: the cheapest places (groups of equally distant targets) share the requests,
//! and a few requests explore the other places.
//!
//! `places` computes the costs, and `by_load` chooses the target.

use rand::Rng;

use super::draw::draw;
use super::eligible::Eligible;
use super::fitness::Fitness;
use super::places::{PlaceOffer, Places};
use crate::balance::estimate::Estimate;
use crate::balance::estimate::distance::is_nearby;
use crate::balance::estimate::shared::SharedMoment;
use crate::balance::state::selector::Selector;

/// The cost and round trip of the cheapest place. Other places must come close to both to receive
/// ordinary requests.
#[derive(Clone, Copy)]
pub(crate) struct Cheapest {
    cost: f64,
    net: f64,
    /// The extra time beyond its usual cost at the cheapest place whose fitness is `Open`. A place
    /// at its slow start limit receives further requests only if its whole cost is below this
    /// delay.
    delay: f64,
    /// The longest acceptable round trip. Targets that are notably farther receive no requests at
    /// all.
    reach: f64,
}

impl Cheapest {
    pub(crate) fn of(places: &Places<'_>) -> Cheapest {
        let offers = places.offers.iter().filter(|it| it.fitness < Fitness::DueForTrial);
        let by_cost = |a: &&PlaceOffer, b: &&PlaceOffer| a.cost.total_cmp(&b.cost);

        // If the choice must stay near, limit the reach to the round trip of the cheapest place.
        // Ignore places whose round trip is still 0, because only a first request measures it.
        let placed =
            offers.clone().filter(|it| places.eligible.stays_near && it.estimate.net > 0.0);
        let reach = placed.min_by(by_cost).map_or(f64::INFINITY, |offer| offer.estimate.net);
        let offers = offers.filter(|offer| is_nearby(offer.estimate.net, reach));

        let open = offers.clone().filter(|offer| offer.fitness == Fitness::Open).min_by(by_cost);
        let delay = open.map_or(f64::INFINITY, |it| it.cost - it.estimate.usual_cost(1.0));

        let none = Cheapest { cost: f64::INFINITY, net: f64::INFINITY, delay, reach };
        let cheapest = offers.filter(|offer| none.admits(offer)).min_by(by_cost);
        cheapest.map_or(none, |it| Cheapest { cost: it.cost, net: it.estimate.net, ..none })
    }

    /// Whether a place is near and cheap enough to receive ordinary requests, and not only
    /// explorations.
    pub(crate) fn includes(&self, offer: &PlaceOffer) -> bool {
        self.admits(offer) && self.is_as_good(offer.cost, offer.estimate.net)
    }

    /// Whether a place is within reach and can take a request. A hanging place is admitted too,
    /// because the hang already raises its cost.
    fn admits(&self, offer: &PlaceOffer) -> bool {
        is_nearby(offer.estimate.net, self.reach)
            && match offer.fitness {
                Fitness::Full | Fitness::Returning => offer.cost < self.delay,
                fitness => fitness < Fitness::DueForTrial,
            }
    }

    /// Whether a cost and a round trip are as good as those of the cheapest place.
    ///
    /// Costs are estimates, so they have a tolerance. Distances are exact and are compared
    /// separately, so that long requests do not make a far place look equal.
    fn is_as_good(&self, cost: f64, net: f64) -> bool {
        cost <= self.cost * (1.0 + TOLERANCE) + TOLERANCE_MS && is_nearby(net, self.net)
    }

    /// Whether a target would receive requests if its service time were `part` times the rule's
    /// mean.
    fn would_use(&self, estimate: &Estimate, part: f64) -> bool {
        let hoped = estimate.usual_cost(part);
        is_nearby(estimate.net, self.reach)
            && (hoped < self.cost || self.is_as_good(hoped, estimate.net))
    }
}

impl Eligible<'_> {
    pub(super) fn by_latency(&self, selector: &Selector, rng: &mut impl Rng) -> Option<usize> {
        selector.earn(self.now);
        let streams = selector.streams();
        let places = Places::survey(self, selector, |all| self.by_load(all, streams, rng));
        let cheapest = Cheapest::of(&places);

        if let Some(first) = places.first_request_or_trial(&cheapest, rng) {
            return Some(first);
        }

        // Explore an unused target, but leave enough budget for one trial of an ejected target.
        if !self.is_retry
            && selector.can_spend(1.0)
            && let Some(explored) = places.explore(&cheapest, rng)
        {
            return Some(explored);
        }

        let mut in_use = places.offers.iter().filter(|offer| cheapest.includes(offer));
        let first = in_use.next()?;
        if in_use.next().is_none() {
            return Some(first.target);
        }

        self.by_load(&places.best_targets(|at| cheapest.includes(&places.offers[at])), streams, rng)
    }
}

impl Places<'_> {
    /// Draws a target that is still unknown, or that is due for a trial and is near or cheap enough
    /// to be useful.
    fn first_request_or_trial(&self, cheapest: &Cheapest, rng: &mut impl Rng) -> Option<usize> {
        let Eligible { candidates, now, stays_near, .. } = *self.eligible;
        let is_due = |(index, fitness): &&(usize, Fitness)| {
            let cell = candidates[*index].cell;
            let net = cell.net_ms();
            match fitness {
                Fitness::Open => !(cell.is_known(now) || stays_near && net > 0.0),
                Fitness::DueForTrial => {
                    let is_cheap = net + self.selector.mean_ms() <= 2.0 * cheapest.cost;
                    is_nearby(net, cheapest.reach) && (is_cheap || is_nearby(net, cheapest.net))
                }
                _ => false,
            }
        };

        draw(self.eligible.targets.iter().filter(is_due).map(|(index, _)| *index), |_| 1.0, rng)
    }

    /// Chooses an unused target that may be better than its estimate, if the rule's exploration
    /// budget allows it.
    fn explore(&self, cheapest: &Cheapest, rng: &mut impl Rng) -> Option<usize> {
        let Eligible { candidates, now, .. } = self.eligible;
        let rule = self.selector;

        // Most faults are brief, so the pause between explorations starts short and grows.
        let is_due = |asked: &SharedMoment, worked: &SharedMoment, longest_ms| {
            let pause = (worked.age_ms(*now) / 4.0).clamp(MIN_PAUSE_MS, longest_ms);
            asked.age_ms(*now) >= pause.max(rule.exploration_pause_ms())
        };

        // Find the unused places and the stuck targets whose pause is over.
        let unused = self.offers.iter().filter(|offer @ PlaceOffer { place, .. }| {
            !cheapest.includes(offer) && is_due(&place.history.newest, &place.worked, MAX_PAUSE_MS)
        });
        let stuck = self.stuck(cheapest).filter(|index| {
            let cell = candidates[*index].cell;
            let is_missed = !is_nearby(cheapest.net, cell.net_ms());
            let longest_ms = if is_missed { MAX_PAUSE_MS } else { MAX_SPARE_PAUSE_MS };
            is_due(&cell.health().asked, &cell.health().worked, longest_ms)
        });

        // Prefer a target that would be in use if it were as fast as the rule's mean.
        let promising = unused.clone().filter(|offer| cheapest.would_use(&offer.estimate, 1.0));
        let index = match draw(promising.map(|offer| offer.target).chain(stuck), |_| 1.0, rng) {
            Some(index) => {
                let is_paid = rule.spend(1.0);
                if !is_paid {
                    return None;
                }
                index
            }
            None => {
                // Otherwise try a place that could win only by being unusually fast, at growing
                // intervals. Only a request can show whether its speed makes up for its distance.
                let PlaceOffer { place, target, .. } = unused.into_iter().find(|it| {
                    cheapest.would_use(&it.estimate, BEST_CASE_FRACTION)
                        && it.place.history.newest.age_ms(*now) >= it.place.backoff_ms.load()
                })?;

                let longer = (place.backoff_ms.load() * 3.0).clamp(MIN_BACKOFF_MS, MAX_BACKOFF_MS);
                let is_paid = rule.spend(3.0);
                if !is_paid {
                    return None;
                }
                place.backoff_ms.store(longer);
                *target
            }
        };

        // Mark the request as an exploration.
        let offer = self.offers.iter().find(|offer| offer.target == index);
        let cell = candidates[index].cell;
        cell.explore(&offer.map_or_else(|| cell.own_estimate(*now), |it| it.estimate), *now);
        Some(index)
    }

    /// Returns the targets that are unused only because they have unanswered requests. Such a
    /// target either hangs while others of its place work, or has a trial in progress.
    fn stuck(&self, cheapest: &Cheapest) -> impl Iterator<Item = usize> {
        let Eligible { candidates, on_trial, stays_near, .. } = self.eligible;
        let hanging = self.members().filter(|(_, fitness, at)| {
            *fitness == Fitness::Hanging && self.offers[*at].fitness < Fitness::Hanging
        });
        let on_trial: &[usize] = if *stays_near { &[] } else { on_trial };

        hanging.map(|(index, ..)| index).chain(on_trial.iter().copied()).filter(move |index| {
            let net = candidates[*index].cell.net_ms();
            let usual = self.selector.mean_ms();
            cheapest.would_use(&Estimate { net, usual, ..Estimate::default() }, 1.0)
                || is_nearby(net, cheapest.net)
        })
    }
}

/// The shortest pause between the last request to a target or place and its exploration.
const MIN_PAUSE_MS: f64 = 100.0;
/// The limit to which the pause before an exploration grows.
const MAX_PAUSE_MS: f64 = 2_000.0;
/// The longest pause before a stuck target is explored, if equally near targets have taken over its
/// requests. It replaces `MAX_PAUSE_MS`.
const MAX_SPARE_PAUSE_MS: f64 = 15_000.0;
/// The best case for an unknown place: its service time as a fraction of the rule's mean.
const BEST_CASE_FRACTION: f64 = 0.25;
/// The first pause between explorations of a place that shows no sign of being better. The pause
/// triples each time, up to `MAX_BACKOFF_MS`.
const MIN_BACKOFF_MS: f64 = 10_000.0;
const MAX_BACKOFF_MS: f64 = 600_000.0;
/// The share by which a place may cost more than the cheapest place and still be treated as equal.
/// `TOLERANCE_MS` is allowed on top.
const TOLERANCE: f64 = 0.15;
const TOLERANCE_MS: f64 = 0.5;
