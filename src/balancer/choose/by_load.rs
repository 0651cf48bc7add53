//! Chooses among the targets of a locality: the one with the least load for its weight.
//!
//! A request that waits for its response head adds a load of 1 to 4, depending on its age. An open
//! body or tunnel adds 1. A late request still adds load for a while after it was abandoned,
//! because most applications finish it.
//!
//! The load of a clearly slow target includes the new request and is multiplied by its slowness, so
//! it is used only while the others are busy. Among equally loaded targets, a slower one has a smaller
//! chance. A target with clearly more errors than the others looks idle only because errors are
//! quick, so it receives a fixed fraction of its usual share instead.

use rand::{Rng, RngExt};
use smallvec::SmallVec;

use super::draw::draw;
use super::eligible::{Eligible, FEW_TARGETS};
use super::speeds::SlowFactors;
use crate::estimate::errors::ErrorShare;
use crate::estimate::slowness::TOLERATED_SLOWNESS;

/// The load of one target at the time of a choice, divided by the target's weight.
#[derive(Clone, Copy)]
struct TargetLoad {
    index: usize,
    load: f64,
    /// The open uploads, response bodies and tunnels, unless `load` already includes them.
    transfers: f64,
    errors: ErrorShare,
}

impl Eligible<'_> {
    /// Chooses the least loaded of `targets`. With `streams`, open bodies weigh as much as waiting
    /// requests.
    pub(crate) fn by_load(
        &self,
        targets: &[usize],
        factors: &SlowFactors,
        streams: bool,
        rng: &mut impl Rng,
    ) -> Option<usize> {
        if targets.len() < 2 {
            return targets.first().copied();
        }

        // Set aside the targets that have clearly more errors than the others.
        let loads: SmallVec<TargetLoad, FEW_TARGETS> =
            targets.iter().map(|index| self.loaded(*index, factors.of(*index), streams)).collect();
        let errors: f64 = loads.iter().map(|one| one.errors.likely).sum();
        let is_suspect = |one: &&TargetLoad| is_suspect(one.errors, errors, loads.len());
        let trusted = loads.iter().filter(|one| !is_suspect(one));

        let mut best = self.least(trusted.clone(), rng)?;
        if best.transfers > 0.0 {
            // Let open transfers decide only between the two least loaded targets. If they decided
            // among all, a new target would get every request while the others hold many idle
            // WebSockets.
            let second = self.least(trusted.filter(|one| one.index != best.index), rng);
            let is_better = |it: &&TargetLoad| it.load + it.transfers < best.load + best.transfers;
            best = second.filter(is_better).unwrap_or(best);
        }

        // A target with many errors still receives a few requests, so that it can recover.
        if loads.iter().any(|one| is_suspect(&one)) {
            let drawn = &loads[draw(0..loads.len(), |at| self.weight(loads[at].index), rng)?];
            if is_suspect(&drawn) && rng.random_bool(drawn.chance_beside(best)) {
                best = drawn;
            }
        }

        Some(best.index)
    }

    /// Returns the less loaded of two targets. `other` cannot win if it has clearly more errors,
    /// since quick errors make it look idle.
    pub(super) fn less_loaded(&self, one: usize, other: usize) -> usize {
        let load = |at: usize| f64::from(self.candidates[at].cell.open()) / self.weight(at);
        if load(other) >= load(one) {
            return one;
        }

        let errors = self.candidates[other].cell.errors(self.now);
        let sum = errors.likely + self.candidates[one].cell.errors(self.now).likely;
        if is_suspect(errors, sum, 2) { one } else { other }
    }

    fn loaded(&self, index: usize, factor: f64, streams: bool) -> TargetLoad {
        let cell = self.candidates[index].cell;
        let weight = self.weight(index);
        let mut load = f64::from(cell.address.health.waiting());
        let mut transfers = f64::from(cell.transfers());

        if load > 0.0 {
            load += cell.address.ages.extra_load(cell.net_ms(), self.now);
        }
        if self.now < cell.address.health.occupied.load() {
            load += GIVEN_UP_LOAD;
        }
        if streams {
            load += std::mem::take(&mut transfers);
        }
        load += (load + 1.0) * (factor - 1.0);

        let errors = cell.errors(self.now);
        TargetLoad { index, load: load / weight, transfers: transfers / weight, errors }
    }

    /// Draws one of the least loaded targets, by weight and speed.
    fn least<'l>(
        &self,
        among: impl Iterator<Item = &'l TargetLoad> + Clone,
        rng: &mut impl Rng,
    ) -> Option<&'l TargetLoad> {
        let least = among.clone().map(|one| one.load).fold(f64::INFINITY, f64::min);
        let mut equals = among.filter(|one| one.load <= least);
        let indexes = equals.clone().map(|one| one.index);

        let slowness = |index: usize| self.candidates[index].cell.address.slowness.mean();
        let fastest = indexes.clone().map(slowness).fold(f64::INFINITY, f64::min);
        let chance = |index: usize| {
            let slower = slowness(index) - fastest - TOLERATED_SLOWNESS;
            self.weight(index) * (1.0 - slower).clamp(MIN_CHANCE, 1.0)
        };

        let drawn = draw(indexes, chance, rng)?;
        equals.find(|one| one.index == drawn)
    }
}

impl TargetLoad {
    /// The fraction of its usual share that a target with errors receives. It is larger if `best`
    /// is busier and this target still serves many requests, because its capacity is then needed.
    fn chance_beside(&self, best: &TargetLoad) -> f64 {
        let needed = if best.load > self.load { 1.0 - self.errors.likely.powi(2) } else { 0.0 };
        needed.clamp(MIN_CHANCE, 1.0)
    }
}

/// Whether a target has clearly more errors than the others. `sum` is the total of the error shares
/// of all `count` targets, including this one.
fn is_suspect(own: ErrorShare, sum: f64, count: usize) -> bool {
    own.certain > TOLERATED_ERRORS
        && count > 1
        && own.certain > (sum - own.likely) / (count - 1) as f64 + TOLERATED_ERRORS
}

/// The load of an abandoned request: more than a new request, and less than an old request that is
/// known to be in progress.
const GIVEN_UP_LOAD: f64 = 2.0;
/// A new or failing target keeps this part of its chance, so that it can warm up or recover.
pub(super) const MIN_CHANCE: f64 = 0.2;
/// The difference in error rates up to which a target keeps its full share.
const TOLERATED_ERRORS: f64 = 0.05;
