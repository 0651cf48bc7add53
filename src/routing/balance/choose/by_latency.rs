//! The latency policy: the cheapest places share the requests, and a few requests explore the others.
//!
//! `places` has the costs, and `by_load` chooses the target. No lock, and no allocation below 33 targets.

use rand::Rng;

use super::draw::draw;
use super::eligible::Eligible;
use super::places::{Availability, Member, Offer, Places};
use crate::balance::estimate::Estimate;
use crate::balance::estimate::distance::is_nearby;
use crate::balance::estimate::shared::ms_between;
use crate::balance::state::selector::Selector;

/// What a place has to match to get ordinary requests.
#[derive(Clone, Copy)]
pub(crate) struct Cheapest {
    cost: f64,
    net: f64,
    /// The worst availability that gets requests, apart from hanging places.
    availability: Availability,
    /// Targets that are notably farther than this get no requests at all.
    reach: f64,
}

impl Cheapest {
    pub(crate) fn of(places: &Places<'_>) -> Cheapest {
        let offers = places.offers.iter().filter(|it| it.availability < Availability::HalfOpen);
        let by_cost = |a: &&Offer, b: &&Offer| a.cost.total_cmp(&b.cost);
        // Only a first request finds out an unknown distance.
        let placed =
            offers.clone().filter(|it| places.eligible.stays_near && it.estimate.net > 0.0);
        let reach = placed.min_by(by_cost).map_or(f64::INFINITY, |offer| offer.estimate.net);
        let offers = offers.filter(|offer| is_nearby(offer.estimate.net, reach));
        // If every target is at its cap, caps are ignored: only limits may refuse.
        let availability = offers.clone().map(|offer| offer.availability).min();
        let availability = availability.unwrap_or(Availability::Open);
        let none = Cheapest { cost: f64::INFINITY, net: f64::INFINITY, availability, reach };
        let cheapest = offers.filter(|offer| none.admits(offer)).min_by(by_cost);
        cheapest.map_or(none, |it| Cheapest { cost: it.cost, net: it.estimate.net, ..none })
    }

    /// Whether a place gets ordinary requests.
    pub(crate) fn includes(&self, offer: &Offer) -> bool {
        self.admits(offer) && self.equals(offer.cost, offer.estimate.net)
    }

    /// A hang is part of the cost, so a hanging place need not be ruled out.
    fn admits(&self, offer: &Offer) -> bool {
        self.reaches(offer.estimate.net)
            && [self.availability, Availability::Hanging].contains(&offer.availability)
    }

    fn reaches(&self, net: f64) -> bool {
        is_nearby(net, self.reach)
    }

    /// Whether this cost and round trip are as good. Service times are estimates, so a part of them is
    /// tolerated. Distances are exact: long requests do not make a far place equal.
    fn equals(&self, cost: f64, net: f64) -> bool {
        cost <= self.cost * (1.0 + TOLERANCE) + TOLERANCE_MS && is_nearby(net, self.net)
    }

    /// Whether a target would get requests if it has recovered.
    fn is_threatened_by(&self, estimate: &Estimate) -> bool {
        let hoped = estimate.hoped_cost();
        self.reaches(estimate.net) && (hoped < self.cost || self.equals(hoped, estimate.net))
    }
}

impl Eligible<'_> {
    pub(crate) fn by_latency(&self, selector: &Selector, rng: &mut impl Rng) -> Option<usize> {
        selector.earn(self.now);
        let mut places = Places::new(self, selector);
        let usual = places.usual;
        places.survey(self.usable(), selector, |targets| self.by_load(targets, &usual, rng));
        let cheapest = Cheapest::of(&places);
        if let Some(first) = places.first_request_or_trial(&cheapest, rng) {
            return Some(first);
        }
        if self.tried.is_empty()
            && selector.has_token()
            && let Some(explored) = places.explore(&cheapest, selector, rng)
        {
            return Some(explored);
        }
        let mut in_use = places.offers.iter().filter(|offer| cheapest.includes(offer));
        for offer in in_use.clone().filter(|offer| offer.estimate.is_stalled()) {
            places.tolerate(offer, selector);
        }
        let first = in_use.next()?;
        if in_use.next().is_none() {
            return Some(first.target);
        }
        self.by_load(&places.best_targets(|at| cheapest.includes(&places.offers[at])), &usual, rng)
    }
}

impl Places<'_> {
    /// A stalled place is still the best. If another one has just become about as slow, the cause is
    /// common to them, such as a database, and the rule learns anew what is usual.
    fn tolerate(&self, best: &Offer, selector: &Selector) {
        let now = self.eligible.now;
        best.place.tolerated.store(now);
        let stall = |offer: &Offer| offer.place.recent.slowdown(offer.estimate.net, now);
        let most = SIMILAR_STALL * stall(best);
        let similar = self.offers.iter().filter(|offer| stall(offer) > 1.0 && stall(offer) <= most);
        // A cheaper place may only be in its slow start.
        let is_best = self.offers.iter().all(|offer| offer.cost >= best.cost);
        // A place that was well while another one already stalled has a cause of its own.
        let onset = similar.clone().map(|it| it.place.recent.stalled_since()).min().unwrap_or(now);
        let is_common = similar
            .clone()
            .all(|it| ms_between(onset, it.place.recent.last_quick()) <= SAME_ONSET_MS);
        let is_shared = is_common && similar.clone().count() > 1 && self.is_slow_everywhere();
        if is_best && is_shared && best.place.recent.has_response() {
            similar.for_each(|offer| offer.place.forget_times(now));
            selector.forget_times();
        }
    }

    /// Whether no place has answered quickly for a while. An overload that spills over also stalls several
    /// places together, but each is quick whenever its queue has drained.
    fn is_slow_everywhere(&self) -> bool {
        let least_ms = COMMON_STALL_MS + COMMON_STALL_MEDIANS * self.usual.head;
        self.offers.iter().all(|Offer { place, .. }| {
            let since = place.recent.last_quick().max(place.created.load());
            ms_between(since, self.eligible.now) > least_ms
        })
    }

    /// An unknown target, or one whose trial after an ejection would matter.
    fn first_request_or_trial(&self, cheapest: &Cheapest, rng: &mut impl Rng) -> Option<usize> {
        let net = |member: &Member| self.eligible.candidates[member.index].cell.net_ms();
        let is_due = |it: &&Member| it.is_new && !(self.eligible.stays_near && net(it) > 0.0);
        let new = self.members.iter().filter(is_due).map(|member| member.index);
        let matters = |member: &&Member| {
            member.availability == Availability::HalfOpen
                && cheapest.reaches(net(member))
                && (net(member) + self.usual.whole <= 2.0 * cheapest.cost
                    || is_nearby(net(member), cheapest.net))
        };
        draw(new, |_| 1.0, rng).or_else(|| Some(self.members.iter().find(matters)?.index))
    }

    /// An unused target that may be better than its estimate, if the rule can pay for the request.
    fn explore(
        &self,
        cheapest: &Cheapest,
        selector: &Selector,
        rng: &mut impl Rng,
    ) -> Option<usize> {
        let Eligible { candidates, now, .. } = *self.eligible;
        let is_due = |last_request_ms: f64, last_quick, longest_ms| {
            // Short at first, as most stalls are.
            let interval = (ms_between(last_quick, now) / 4.0).clamp(MIN_INTERVAL_MS, longest_ms);
            let interval = interval.max(self.usual.head / 4.0);
            last_request_ms >= interval.max(selector.exploration_pause_ms())
        };
        let unused = (0..self.offers.len()).filter(|at| {
            let offer @ Offer { place, .. } = &self.offers[*at];
            !cheapest.includes(offer)
                && is_due(place.measured.age_ms(now), place.recent.last_quick(), MAX_INTERVAL_MS)
        });
        let stuck = self.stuck(cheapest).filter(|index| {
            let cell = candidates[*index].cell;
            let is_missed = !is_nearby(cheapest.net, cell.net_ms());
            let longest_ms = if is_missed { MAX_INTERVAL_MS } else { MAX_SPARE_INTERVAL_MS };
            is_due(cell.health().asked.age_ms(now), cell.health().quick.load(), longest_ms)
        });
        let promising = unused.clone().map(|at| &self.offers[at]);
        let promising = promising.filter(|offer| cheapest.is_threatened_by(&offer.estimate));
        let promising = promising.map(|offer| offer.target).chain(stuck);
        let index = if let Some(index) = draw(promising, |_| 1.0, rng) {
            selector.spend().then_some(index)?
        } else {
            // Only requests show whether a farther place is faster by more than its distance.
            let possible = unused.filter(|at| {
                let Offer { place, estimate, .. } = &self.offers[*at];
                estimate.least_cost() < cheapest.cost
                    && cheapest.reaches(estimate.net)
                    && (!place.is_backing_off(now) || place.has_slower_rival(cheapest.cost))
            });
            let offer = &self.offers[draw(possible, |_| 1.0, rng)?];
            selector.spend_spare().then(|| offer.place.back_off(cheapest.cost))?;
            offer.target
        };
        let offer = self.offers.iter().find(|offer| offer.target == index);
        let cell = candidates[index].cell;
        cell.explore(&cell.estimate(offer.map(|offer| &*offer.place), &self.usual, now), now);
        Some(index)
    }

    /// The targets that would be in use but for requests that they do not answer: those that hang beside
    /// working siblings, and those whose trial is under way.
    fn stuck(&self, cheapest: &Cheapest) -> impl Iterator<Item = usize> {
        let Eligible { candidates, stays_near, .. } = *self.eligible;
        let hanging = self.members.iter().filter(|member| {
            member.availability == Availability::Hanging
                && self.offers[member.offer].availability < Availability::Hanging
        });
        let has_unusable = self.members.len() < candidates.len() && !stays_near;
        let on_trial = (0..candidates.len()).take_while(move |_| has_unusable);
        let on_trial = on_trial.filter(move |index| {
            !candidates[*index].cell.is_free() && self.eligible.is_tried_out(*index)
        });
        hanging.map(|member| member.index).chain(on_trial).filter(move |index| {
            let net = candidates[*index].cell.net_ms();
            cheapest.is_threatened_by(&Estimate { net, usual: self.usual, ..Estimate::USUAL })
                || is_nearby(net, cheapest.net)
        })
    }
}

/// The least time between the last request and an exploration.
const MIN_INTERVAL_MS: f64 = 100.0;
/// What that grows to, unless the rule's requests take much longer.
const MAX_INTERVAL_MS: f64 = 2_000.0;
/// The same for a target whose requests others serve from as near.
const MAX_SPARE_INTERVAL_MS: f64 = 15_000.0;
/// Stalls that differ by at most this factor may have the same cause.
const SIMILAR_STALL: f64 = 2.5;
/// They must also have begun within this time.
const SAME_ONSET_MS: f64 = 3_000.0;
/// And they must have lasted for this time, plus so many of the rule's median service times.
const COMMON_STALL_MS: f64 = 1_000.0;
const COMMON_STALL_MEDIANS: f64 = 20.0;
/// Places that cost at most this share more than the cheapest, plus `TOLERANCE_MS`, are as good.
const TOLERANCE: f64 = 0.15;
const TOLERANCE_MS: f64 = 0.5;
