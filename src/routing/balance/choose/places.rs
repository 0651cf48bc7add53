//! Sorts the usable targets of one choice into places, and estimates what each place costs.
//!
//! A place costs what a request is expected to take at the target that would get it.

use std::sync::Arc;

use smallvec::SmallVec;

use super::by_load::SCANNED;
use super::eligible::Eligible;
use crate::balance::estimate::Estimate;
use crate::balance::estimate::distance::is_nearby;
use crate::balance::estimate::durations::Usual;
use crate::balance::estimate::place::Place;
use crate::balance::state::cell::Standing;
use crate::balance::state::selector::Selector;

/// Indexes of candidates.
pub(crate) type Targets = SmallVec<[usize; SCANNED]>;

/// Whether a target can take a request, the best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Availability {
    Open,
    /// It has as many requests as its slow start allows.
    Full,
    Hanging,
    /// It may get one request, as its trial after an ejection.
    HalfOpen,
}

/// A usable target.
#[derive(Clone, Copy)]
pub(crate) struct Member {
    pub(crate) index: usize,
    /// The index of its place's offer.
    pub(crate) offer: usize,
    pub(crate) availability: Availability,
    /// Whether it waits for its first request.
    pub(crate) is_new: bool,
}

/// One place in one choice.
pub(crate) struct Offer {
    pub(crate) place: Arc<Place>,
    /// That of its best targets. The others get no ordinary requests.
    pub(crate) availability: Availability,
    /// The target that would get the request, with its estimate and its cost.
    pub(crate) target: usize,
    pub(crate) estimate: Estimate,
    pub(crate) cost: f64,
}

/// The places of one choice.
pub(crate) struct Places<'a> {
    pub(crate) eligible: &'a Eligible<'a>,
    pub(crate) usual: Usual,
    pub(crate) members: SmallVec<[Member; SCANNED]>,
    pub(crate) offers: SmallVec<[Offer; USUAL_PLACES]>,
}

impl<'a> Places<'a> {
    pub(crate) fn new(eligible: &'a Eligible<'a>, selector: &Selector) -> Places<'a> {
        let members = SmallVec::with_capacity(eligible.candidates.len());
        Places { eligible, usual: selector.usual(), members, offers: SmallVec::new() }
    }

    /// Finds the places and their costs. `choose` takes one of the best targets of a place.
    pub(crate) fn survey(
        &mut self,
        usable: impl Iterator<Item = usize>,
        selector: &Selector,
        mut choose: impl FnMut(&[usize]) -> Option<usize>,
    ) {
        let Eligible { candidates, now, .. } = *self.eligible;
        let mut known = selector.places();
        for index in usable {
            let candidate = &candidates[index];
            let location = candidate.cell.location(candidate.set.map(|set| set.0));
            if let Some(place) = known.iter().find(|place| place.location.includes(&location)) {
                self.add(index, place);
            } else {
                self.add(index, &selector.add_place(location, now));
                known = selector.places();
            }
        }
        for at in 0..self.offers.len() {
            let best = self.best_targets(|offer| offer == at);
            let target = choose(&best).unwrap_or(self.offers[at].target);
            let estimate = self.estimate(target, at);
            let offer = &mut self.offers[at];
            (offer.target, offer.estimate, offer.cost) = (target, estimate, estimate.cost().total);
        }
    }

    fn add(&mut self, index: usize, place: &Arc<Place>) {
        let (cell, now) = (self.eligible.candidates[index].cell, self.eligible.now);
        cell.address.seen_at(place, now);
        let standing = cell.standing(now);
        let availability = match standing {
            Standing::HalfOpen if !self.eligible.ignores_ejection() => Availability::HalfOpen,
            _ if cell.hangs(now) => Availability::Hanging,
            Standing::Unknown if !cell.is_free() => Availability::Full,
            _ if cell.is_full() => Availability::Full,
            _ => Availability::Open,
        };
        let found = self.offers.iter().position(|offer| Arc::ptr_eq(&offer.place, place));
        let offer = found.unwrap_or_else(|| {
            place.seen.store(now);
            let (place, estimate) = (place.clone(), Estimate::USUAL);
            self.offers.push(Offer { place, availability, target: index, estimate, cost: 0.0 });
            self.offers.len() - 1
        });
        let best = &mut self.offers[offer].availability;
        *best = availability.min(*best);
        let is_new = standing == Standing::Unknown && availability == Availability::Open;
        self.members.push(Member { index, offer, availability, is_new });
    }

    /// The targets that get the ordinary requests of the offers with these indexes.
    pub(crate) fn best_targets(&self, is_wanted: impl Fn(usize) -> bool) -> Targets {
        let offers = &self.offers[..];
        let is_best = |member: &&Member| {
            is_wanted(member.offer) && member.availability == offers[member.offer].availability
        };
        self.members.iter().filter(is_best).map(|member| member.index).collect()
    }

    /// The estimate for a target of the offer with this index.
    pub(crate) fn estimate(&self, index: usize, offer: usize) -> Estimate {
        let (cell, now) = (self.eligible.candidates[index].cell, self.eligible.now);
        let place = &self.offers[offer].place;
        let mut estimate = cell.estimate(Some(place), &self.usual, now);
        // The errors of one target are no reason to leave its healthy siblings.
        let own = cell.errors(now).likely;
        if own > 0.0 {
            estimate.errors = own.min(self.excess_errors(place));
        }
        estimate
    }

    /// The share of a place's requests that would not go wrong elsewhere. Clients can cause refusals,
    /// so these never send traffic farther away.
    fn excess_errors(&self, place: &Place) -> f64 {
        let now = self.eligible.now;
        let (mut failures, mut refusals) = (1.0f64, 1.0f64);
        for other in self.offers.iter().map(|offer| &offer.place) {
            failures = failures.min(2.0 * other.failures.share(now).likely + TOLERATED_FAILURES);
            if is_nearby(other.location.net.into(), place.location.net.into()) {
                refusals = refusals.min(other.refusals.share(now).likely + TOLERATED_REFUSALS);
            }
        }
        (place.failures.share(now).certain - failures).max(0.0)
            + (place.refusals.share(now).certain - refusals).max(0.0)
    }
}

/// A choice among so many places allocates nothing.
const USUAL_PLACES: usize = 6;
/// A place may fail twice as often as the best one, and for this share of its requests besides.
const TOLERATED_FAILURES: f64 = 0.03;
/// A place may refuse this share of its requests more than a nearer one.
const TOLERATED_REFUSALS: f64 = 0.2;
