//! Traffic splitting: chooses the set of targets that receives a request.
//!
//! The share of a set is the sum of its targets' weights. The balance policy then chooses a target
//! within the set. Requests are assigned by a counter that all traffic threads share, not by chance
//! or load, so the shares hold at any concurrency and latency.
//!
//! The share of a set without an available target is divided proportionally among the other sets.
//! Rules with one set, and rules with the policy `first`, skip this step.

use std::collections::BTreeMap;

use rand::{Rng, RngExt};
use smallvec::SmallVec;
use tradewind_model::rule::Balance;
use tradewind_model::rule::sets::SetNumber;

use super::candidate::Candidate;
use super::eligible::Targets;
use super::fitness::Fitness;
use super::hash::{self, HashClaim};
use super::names::is_one_name;
use super::narrow::{BalanceChoice, is_panic};
use crate::state::selector::Selector;

/// A value that selects one of several targets, in proportion to their weights.
#[derive(Clone, Copy, Debug)]
pub(crate) enum SharePosition {
    /// The request's round-robin position, as a fraction of 2^64.
    Turn(u64),
    /// The request's hash key, which always selects the same target.
    Key(u64),
}

impl SharePosition {
    /// Returns the target at this position, and the position within that target's share.
    ///
    /// If the target is unavailable, the returned position selects a substitute, again in
    /// proportion to the weights.
    pub(crate) fn find(
        self,
        candidates: &[Candidate<'_>],
        among: impl Iterator<Item = usize> + Clone,
    ) -> Option<Turn> {
        let fraction = match self {
            SharePosition::Turn(fraction) => fraction,
            SharePosition::Key(key) => {
                return owner_of_key(candidates, &among.collect::<Targets>(), key)
                    .map(|index| (index, self));
            }
        };

        let weight = |index: usize| u128::from(candidates[index].weight);
        let total: u128 = among.clone().map(weight).sum();
        let mut left = u128::from(fraction) * total;
        for index in among {
            let share = weight(index) << 64;
            if left < share {
                return Some((index, SharePosition::Turn((left / weight(index)) as u64)));
            }
            left -= share;
        }

        None
    }
}

/// Returns a target of the set to which `key` hashes. A pool is hashed as a whole, so its keys do
/// not depend on which members it has.
fn owner_of_key(candidates: &[Candidate<'_>], among: &[usize], key: u64) -> Option<usize> {
    let pool = |index: &usize| candidates[*index].pool_identity;
    let claim = |members: &[usize]| HashClaim {
        identity: pool(&members[0]).unwrap_or(candidates[members[0]].identity),
        weight: members.iter().map(|index| f64::from(candidates[*index].weight)).sum(),
    };

    let claimants = among.chunk_by(|a, b| pool(a).is_some() && pool(a) == pool(b));
    hash::owner(claimants, claim, key).map(|members| members[0])
}

/// The index of the target whose turn it is, and the request's position within that target's share.
pub(crate) type Turn = (usize, SharePosition);

impl BalanceChoice<'_> {
    /// Whether a set must be chosen: the rule has several sets, and its policy is not `first`.
    pub(super) fn has_sets(&self) -> bool {
        let has_set = self.candidates.first().is_some_and(|one| one.set.is_some());
        has_set && !matches!(self.criteria.balance, Balance::First)
    }

    /// Chooses the request's set, and also returns the target at the request's position. `turn` is
    /// the request's round-robin turn, if it has already taken one.
    pub(super) fn select_set(
        &self,
        turn: Option<u64>,
        selector: &Selector,
        rng: &mut impl Rng,
    ) -> (Option<SetNumber>, Option<Turn>) {
        if !self.has_sets() {
            return (None, None);
        }
        if is_one_name(self.candidates) {
            // Do not advance the rule's round robin. It rotates between host names, and all
            // candidates are replicas of one name.
            return (self.candidates[0].set, None);
        }

        // Find the request's position among the weights. A retry stays in its set if that is
        // available.
        let is_available = self.set_availability();
        let in_use = self.in_use.iter().copied();
        let position = match (self.criteria.hash_key(), self.tried.last()) {
            (_, Some(last)) if is_available(last) => return (self.candidates[*last].set, None),
            (Some(key), _) => SharePosition::Key(key),
            (None, None) => SharePosition::Turn(
                turn.unwrap_or_else(|| selector.turn()).wrapping_mul(GOLDEN_RATIO),
            ),
            // Draw at random for a retry. If it advanced the rotation, the next request would skip
            // a position.
            (None, Some(_)) => SharePosition::Turn(rng.random()),
        };

        // Find the target at that position. If its set is unavailable, choose among the other sets
        // by weight.
        let turn = position.find(self.candidates, in_use.clone()).and_then(|(index, rest)| {
            let other = || rest.find(self.candidates, in_use.filter(&is_available));
            if is_available(&index) { Some((index, rest)) } else { other() }
        });

        (turn.and_then(|(index, _)| self.candidates[index].set), turn)
    }

    /// The available sets, each with its current share of the requests.
    pub(crate) fn shares(&self) -> BTreeMap<Option<SetNumber>, f64> {
        let takes = self.set_availability();
        let mut shares = BTreeMap::new();
        let taking = self.in_use.iter().filter(|at| takes(at)).map(|at| &self.candidates[*at]);
        for Candidate { set, weight, .. } in taking {
            let set = if self.has_sets() { *set } else { None };
            *shares.entry(set).or_default() += f64::from(*weight);
        }

        let total: f64 = shares.values().sum();
        shares.into_iter().map(|(set, weight)| (set, weight / total)).collect()
    }

    /// Returns a predicate for whether a target's set is available. A set is available if no other
    /// set has a fitter target, or if ejections are ignored.
    fn set_availability(&self) -> impl Fn(&usize) -> bool {
        let tiers = self.best_of_sets(self.in_use.iter().map(|index| (*index, self.tier(*index))));
        let best = tiers.iter().copied().min().unwrap_or(Fitness::Down);
        let is_panic = self.tried.is_empty() && self.in_panic();
        let worst = if is_panic { best.max(Fitness::Ejected) } else { best };
        move |index| tiers.get(self.slot(*index)).is_some_and(|tier| *tier <= worst)
    }

    /// Whether so many sets, by weight, are ejected or down that the rest could not bear their
    /// traffic.
    ///
    /// This is never true while only one set is out, so that a failing release is not put back into
    /// use.
    fn in_panic(&self) -> bool {
        let members = self.members(None);
        let best = self.best_of_sets(members.clone().map(|index| (index, self.fitness[index])));
        let lost = members.clone().filter(|index| best[self.slot(*index)] >= Fitness::Ejected);
        let mut sets = lost.clone().map(|index| self.slot(index));
        let weight = |index: usize| f64::from(self.candidates[index].weight);
        let share = || lost.map(weight).sum::<f64>() / members.map(weight).sum::<f64>();

        sets.next().is_some_and(|first| sets.any(|other| other != first))
            && is_panic(share(), self.criteria.outlier)
    }

    /// The best fitness of each set, by its `slot`.
    fn best_of_sets(&self, all: impl Iterator<Item = (usize, Fitness)>) -> SmallVec<Fitness, 16> {
        let mut best = SmallVec::new();
        for (slot, fitness) in all.map(|(index, fitness)| (self.slot(index), fitness)) {
            best.resize(best.len().max(slot + 1), Fitness::Down);
            best[slot] = fitness.min(best[slot]);
        }
        best
    }

    fn slot(&self, index: usize) -> usize {
        self.candidates[index].set.map_or(0, |SetNumber(number)| number.get().into())
    }
}

/// 2^64 divided by the golden ratio.
///
/// Even a few of its multiples spread evenly over the range (Knuth, The Art of Computer
/// Programming, section 6.4). They never repeat, so if a client sends the same sequence of requests
/// again and again, each of them reaches every set.
pub(super) const GOLDEN_RATIO: u64 = 0x9e37_79b9_7f4a_7c15;
