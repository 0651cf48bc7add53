//! The latency policy: the cheapest targets share the requests, and a few explore the others.
//!
//! Costs are `estimate`'s. No lock, and no allocation below 33 targets.

use std::sync::Arc;

use rand::{Rng, RngExt};

use super::cell::Standing;
use super::draw::{better_of_two, draw};
use super::eligible::Eligible;
use super::estimate::durations::Profile;
use super::selector::{Selector, ShortList};

/// The cost and the round trip of the cheapest of some targets.
#[derive(Clone, Copy)]
pub(super) struct Cheapest {
    total: f64,
    net: f64,
}

/// How one target stands in one choice.
#[derive(Clone, Copy, Default)]
struct Score {
    index: usize,
    total: f64,
    net: f64,
    /// Its cost if it has recovered, and the least that is plausible.
    hoped: f64,
    least: f64,
    q: f64,
    half_open: bool,
    full: bool,
    is_new: bool,
    is_stalled: bool,
}

impl Cheapest {
    /// Of targets with these costs and round trips.
    pub(super) fn of(costs: impl Iterator<Item = (f64, f64)>) -> Cheapest {
        let cheapest = costs.min_by(|a, b| a.0.total_cmp(&b.0));
        let (total, net) = cheapest.unwrap_or((f64::INFINITY, f64::INFINITY));
        Cheapest { total, net }
    }

    /// Whether a target with this cost and round trip is as good. Service times are estimates, so a
    /// part of them is tolerated. Distances are exact: long requests do not make a far target equal.
    pub(super) fn equals(&self, (total, net): (f64, f64)) -> bool {
        total <= self.total * (1.0 + TOLERANCE) + TOLERANCE_MS && is_nearby(net, self.net)
    }
}

/// Whether a round trip is not notably longer than another one.
pub(super) fn is_nearby(net: f64, other: f64) -> bool {
    net <= other * (1.0 + TOLERANCE) + NEARBY_MS
}

impl Eligible<'_> {
    pub(super) fn by_latency(&self, selector: &Selector, rng: &mut impl Rng) -> Option<usize> {
        selector.earn(self.now);
        let profile = selector.profile();
        let count = self.count();
        if count <= SCANNED {
            let mut scores = [Score::default(); SCANNED];
            let mut count = 0;
            for index in self.usable() {
                scores[count] = self.score(index, &profile);
                count += 1;
            }
            return self.choose(&mut scores[..count], selector, rng);
        }
        let list = selector.short_list(self.set, count, self.now);
        let list = list.unwrap_or_else(|| self.shorten(selector, rng));
        let listed = list.indexes.iter().filter(|index| self.allows(**index));
        let mut scores: Vec<Score> = listed.map(|index| self.score(*index, &profile)).collect();
        if scores.is_empty() {
            scores.extend(self.usable().map(|index| self.score(index, &profile)));
        }
        self.choose(&mut scores, selector, rng)
    }

    fn score(&self, index: usize, profile: &Profile) -> Score {
        let cell = self.candidates[index].cell;
        cell.evidence();
        let estimate = cell.estimate(profile, self.now);
        let cost = estimate.cost();
        let standing = self.candidates[index].standing(self.now);
        let is_unknown = standing == Standing::Unknown;
        let full = if is_unknown { !cell.is_free() } else { cell.is_full() };
        let is_placed = self.stays_near && estimate.net > 0.0;
        Score {
            index,
            total: cost.total,
            net: estimate.net,
            hoped: estimate.hoped_cost(),
            least: estimate.least_cost(),
            q: cost.q,
            half_open: standing == Standing::HalfOpen && !self.ignores_ejection(),
            full,
            is_stalled: estimate.is_stalled(),
            is_new: is_unknown && !full && !estimate.is_stalled() && !is_placed,
        }
    }

    fn choose(
        &self,
        scores: &mut [Score],
        selector: &Selector,
        rng: &mut impl Rng,
    ) -> Option<usize> {
        let scores = if self.stays_near { near(scores) } else { &*scores };
        // Unknown targets are tried first, one request each.
        let new = scores.iter().filter(|score| score.is_new).map(|score| score.index);
        if let Some(new) = draw(new, |_| 1.0, rng) {
            return Some(new);
        }
        // If every one is at its cap, caps are ignored: only limits may refuse.
        let capped = scores.iter().all(|score| score.full || score.half_open);
        let is_open = |score: &Score| (capped || !score.full) && !score.half_open;
        let open = scores.iter().filter(|score| is_open(score));
        let cheapest = Cheapest::of(open.map(|score| (score.total, score.net)));
        // A trial after an ejection is made only where it would matter.
        let matters = |score: &Score| score.hoped <= 2.0 * cheapest.total;
        if let Some(trial) = scores.iter().find(|score| score.half_open && matters(score)) {
            return Some(trial.index);
        }
        let fits = |score: &Score| is_open(score) && cheapest.equals((score.total, score.net));
        if self.tried.is_empty() && selector.has_token() {
            let unused = scores.iter().filter(|score| !fits(score)).copied();
            if let Some(explored) = self.explore(unused, cheapest, selector, rng) {
                return Some(explored);
            }
        }
        let weight = |at: usize| self.weight(scores[at].index);
        let among = (0..scores.len()).filter(|at| fits(&scores[*at]));
        let chosen = better_of_two(among, weight, |at| scores[at].q / weight(at), rng)?;
        let Score { index, q, is_stalled, .. } = scores[chosen];
        selector.chose(q);
        if is_stalled {
            self.candidates[index].cell.evidence().tolerate(self.now);
        }
        Some(index)
    }

    /// One of the unused targets that may be better than its estimate, if the rule can pay for it.
    fn explore(
        &self,
        unused: impl Iterator<Item = Score> + Clone,
        cheapest: Cheapest,
        selector: &Selector,
        rng: &mut impl Rng,
    ) -> Option<usize> {
        let profile = selector.profile();
        let is_due =
            |index: &usize| self.candidates[*index].cell.is_worth_exploring(selector, self.now);
        let promising = unused.clone().filter(|score| {
            cheapest.equals((score.hoped, score.net)) || score.hoped < cheapest.total
        });
        // A trial that takes long is replaced by another one.
        let on_trial = (0..self.candidates.len()).filter(|index| {
            let cell = self.candidates[*index].cell;
            !self.stays_near
                && !cell.is_free()
                && self.is_tried_out(*index)
                && cell.estimate(&profile, self.now).hoped_cost() <= cheapest.total
        });
        let promising = promising.map(|score| score.index).chain(on_trial).filter(is_due);
        let index = if let Some(index) = draw(promising, |_| 1.0, rng) {
            selector.spend().then_some(index)?
        } else {
            // Only requests show whether a farther target is faster by more than its distance.
            let possible = unused.filter(|score| score.least < cheapest.total);
            let index = draw(possible.map(|score| score.index).filter(is_due), |_| 1.0, rng)?;
            selector.spend_spare().then_some(index)?
        };
        let cell = self.candidates[index].cell;
        cell.explore(&cell.estimate(&profile, self.now), self.now);
        Some(index)
    }

    /// The best of a long list and two others, for the next moments. Unknown targets are the best.
    fn shorten(&self, selector: &Selector, rng: &mut impl Rng) -> Arc<ShortList> {
        let profile = selector.profile();
        let ranked = |index: usize| {
            let score = self.score(index, &profile);
            // Without the random part, the same few of many equal targets would get all requests.
            let tolerated = (score.total * TOLERANCE + TOLERANCE_MS).min(NEARBY_MS);
            let rank = score.total + rng.random_range(0.0..tolerated);
            (!score.is_new, score.full, rank, index)
        };
        let mut all: Vec<(bool, bool, f64, usize)> = self.usable().map(ranked).collect();
        all.sort_by(|a, b| (a.0, a.1).cmp(&(b.0, b.1)).then(a.2.total_cmp(&b.2)));
        let mut indexes: Vec<usize> = all.iter().take(SHORT).map(|one| one.3).collect();
        for _ in 0..OTHERS {
            if all.len() > SHORT {
                indexes.push(all[rng.random_range(SHORT..all.len())].3);
            }
        }
        indexes.dedup();
        let (made, set, of) = (self.now, self.set, self.count());
        selector.set_short_list(ShortList { made, set, of, indexes })
    }
}

/// Moves the targets that are about as near as the cheapest one to the front, and returns them.
/// Those of unknown distance are among them, as only a first request finds that out.
fn near(scores: &mut [Score]) -> &[Score] {
    let is_placed = |score: &&Score| !score.half_open && score.net > 0.0;
    let placed = scores.iter().filter(is_placed);
    let cheapest = Cheapest::of(placed.map(|score| (score.total, score.net)));
    let mut count = 0;
    for at in 0..scores.len() {
        if is_nearby(scores[at].net, cheapest.net) {
            scores.swap(count, at);
            count += 1;
        }
    }
    &scores[..count]
}

/// Targets that cost at most this share more than the cheapest, plus `TOLERANCE_MS`, are as good.
const TOLERANCE: f64 = 0.15;
const TOLERANCE_MS: f64 = 0.5;
/// A target may be this much farther than the cheapest: another zone of the same region is.
const NEARBY_MS: f64 = 10.0;
/// With more targets than this a short list is scanned.
const SCANNED: usize = 32;
/// How many of the best are in it.
const SHORT: usize = 16;
/// And how many random others.
const OTHERS: usize = 2;
