//! Narrows the targets of a rule with levels to those that the policy chooses from.
//!
//! The order: the lowest priority that has a target for the request, then the set by weight, then
//! the first step that has a target of this set. Invariant: a later level is used only while each
//! earlier one has no target for the request, or less available weight than `spillBelow`.
//!
//! Ejections are counted over all levels together. However many there are, a level with only ejected
//! targets gives way to a later one that has an available target.

use std::ops::RangeInclusive;
use std::time::Duration;

use rand::Rng;
use tradewind_model::limits::REGION_STEPS;
use tradewind_model::moment::Moment;
use tradewind_model::rule::Balance;

use super::candidate::{Candidate, Criteria, NoneReady};
use super::eligible::Eligible;
use super::levels::{Levels, RANKS, Weights, is_available};
use super::sets::{Sets, Turn};
use crate::balance::state::cell::Standing;
use crate::balance::state::ejection::KeptOut;
use crate::balance::state::selector::{Selector, SetNumber};

/// For how long after an ejection a later level takes what the slow start holds back. Later on, a
/// standby must not get requests because of a burst.
const SLOW_START_OVERFLOW: Duration = Duration::from_secs(3);

/// How well a target suits a request, the best first. Only the best that there is counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Fitness {
    /// It is available, or free for a trial after an ejection.
    Free,
    /// It has just returned, and has as many requests as its slow start allows.
    Full,
    /// One of the above, but it is leaving.
    Leaving,
    /// Its trial is under way, or the request is a retry, which is not used for trials.
    OnTrial,
    Ejected,
    /// It has had this request.
    Tried,
    /// It fails its check, or has no weight.
    Unusable,
}

/// One choice among the targets of a rule with levels.
pub(crate) struct LevelChoice<'a> {
    levels: &'a Levels,
    /// All targets, and what the request says.
    whole: Sets<'a>,
    fitness: Vec<Fitness>,
    /// The best fitness of any target.
    best: Fitness,
    /// The priorities in use.
    ranks: RangeInclusive<usize>,
}

/// The targets of one set that the policy may choose from.
pub(crate) struct Narrowed<'a> {
    /// All others have weight 0.
    candidates: Vec<Candidate<'a>>,
    set: Option<SetNumber>,
    kept_out: KeptOut,
    again: bool,
    /// The target that gets the request as its trial, whatever the policy would choose.
    pub(crate) trial: Option<usize>,
}

impl<'a> LevelChoice<'a> {
    /// Finds the priorities in use.
    pub(crate) fn new(levels: &'a Levels, whole: Sets<'a>) -> Result<Self, NoneReady> {
        let all = 0..whole.candidates.len();
        let fitness: Vec<Fitness> = all.clone().map(|at| fitness(levels, &whole, at)).collect();
        let best = fitness.iter().copied().min().unwrap_or(Fitness::Unusable);
        let mut choice = LevelChoice { levels, whole, fitness, best, ranks: 0..=0 };
        let by_rank = all.map(|index| (index, levels.of_target[index].rank()));
        let ranks = choice.in_use::<RANKS>(by_rank, best).filter(|_| best < Fitness::Unusable);
        choice.ranks = ranks.ok_or(NoneReady::AllDown)?;
        Ok(choice)
    }

    /// Whether a target is out of service, so that trials decide when requests return to it.
    pub(crate) fn has_ejected_target(&self) -> bool {
        self.fitness.iter().any(|it| matches!(it, Fitness::OnTrial | Fitness::Ejected))
    }

    /// Whether all priorities in use come before that of this target.
    pub(crate) fn stops_before_priority(&self, index: usize) -> bool {
        *self.ranks.end() < usize::from(self.levels.of_target[index].priority)
    }

    /// The set that has the request, and the target at the request's position.
    pub(crate) fn set(
        &self,
        selector: &Selector,
        rng: &mut impl Rng,
    ) -> Result<(Option<SetNumber>, Option<Turn>), NoneReady> {
        if !self.whole.exist() {
            return Ok((None, None));
        }
        let candidates = self.for_sets();
        let sets = Sets { candidates: &candidates, ..self.whole };
        sets.choose(selector, rng).map(|(eligible, turn)| (eligible.set, turn))
    }

    /// The sets in use, each with its share of the requests as things stand.
    pub(crate) fn shares(&self) -> Vec<(Option<SetNumber>, f64)> {
        if !self.whole.exist() {
            return vec![(None, 1.0)];
        }
        let candidates = self.for_sets();
        let sets = Sets { candidates: &candidates, ..self.whole };
        sets.shares().into_iter().map(|(eligible, share)| (eligible.set, share)).collect()
    }

    /// The targets of a set in the steps that are in use.
    pub(crate) fn narrow(&self, set: Option<SetNumber>) -> Narrowed<'a> {
        let Sets { criteria, candidates: all, now, tried, .. } = self.whole;
        let level = |index: usize| self.levels.of_target[index];
        let members = (0..all.len()).filter(|index| all[*index].counts_in(set));
        let members = members.filter(|index| self.ranks.contains(&level(*index).rank()));
        let best = members.clone().map(|index| self.fitness[index]).min().unwrap_or(self.best);
        let mut candidates: Vec<_> = all.iter().map(|it| Candidate { weight: 0, ..*it }).collect();
        let mut is_spilling = self.ranks.start() < self.ranks.end();
        for rank in self.ranks.clone() {
            let of_rank = members.clone().filter(|index| level(*index).rank() == rank);
            let by_step = of_rank.map(|index| (index, usize::from(level(index).step)));
            let Some(steps) = self.in_use::<REGION_STEPS>(by_step.clone(), best) else { continue };
            is_spilling |= steps.start() < steps.end();
            for (index, _) in by_step.filter(|(_, step)| steps.contains(step)) {
                // A retry goes to the best that is left, however many targets are ejected.
                if tried.is_empty() || self.fitness[index] <= best.max(Fitness::Full) {
                    candidates[index].weight = all[index].weight;
                }
            }
        }
        let kept_out = if best >= Fitness::Ejected {
            KeptOut::None
        } else {
            let over_all_levels = Eligible::look(criteria.outlier, all, set, now, tried);
            over_all_levels.map_or(KeptOut::All, |eligible| eligible.kept_out)
        };
        // Beside a later level, the policy might never prefer a target that is on trial.
        let mut open = members.filter(|index| candidates[*index].weight > 0);
        let is_well = |index: usize| is_available(&all[index], criteria.outlier, now);
        let needs_trial = is_spilling && !has_key(criteria) || !open.clone().any(is_well);
        let is_due = |index: &usize| self.fitness[*index] == Fitness::Free && !is_well(*index);
        let trial = if needs_trial { open.find(is_due) } else { None };
        Narrowed { candidates, set, kept_out, again: best == Fitness::Tried, trial }
    }

    /// The candidates from which the set is chosen. A set has the weight of all its targets with a
    /// priority in use, and counts as available if one of them can take the request.
    fn for_sets(&self) -> Vec<Candidate<'a>> {
        let is_panic = self.whole.tried.is_empty() && self.whole.in_panic();
        let candidate = |(index, candidate): (usize, &Candidate<'a>)| {
            let fitness = self.fitness[index];
            let takes = fitness == self.best || is_panic && fitness == Fitness::Ejected;
            let is_in_use = self.ranks.contains(&self.levels.of_target[index].rank());
            let weight = if is_in_use { candidate.weight } else { 0 };
            Candidate { weight, down: !takes, ..*candidate }
        };
        self.whole.candidates.iter().enumerate().map(candidate).collect()
    }

    /// Of targets with their levels, numbered below `N`: the first level with a target of this
    /// fitness, and those that it spills into.
    fn in_use<const N: usize>(
        &self,
        targets: impl Iterator<Item = (usize, usize)> + Clone,
        best: Fitness,
    ) -> Option<RangeInclusive<usize>> {
        let Sets { criteria, candidates, now, .. } = self.whole;
        let suitable = targets.clone().filter(|(index, _)| self.fitness[*index] == best);
        let first = suitable.map(|(_, level)| level).min()?;
        let spill_below = self.levels.spill_below;
        if spill_below <= 0.0 || best > Fitness::Full {
            return Some(first..=first);
        }
        let mut weights = [Weights::default(); N];
        for (index, level) in targets.filter(|(index, _)| !self.levels.of_target[*index].leaving) {
            let candidate = &candidates[index];
            let is_available = is_available(candidate, criteria.outlier, now);
            weights[level.min(N - 1)].add(candidate.weight, is_available);
        }
        let mut last = first;
        for level in (first..N).filter(|level| weights[*level].all > 0) {
            last = level;
            if !weights[level].spills(spill_below) {
                break;
            }
        }
        Some(first..=last)
    }
}

impl Narrowed<'_> {
    pub(crate) fn eligible<'s>(&'s self, now: Moment, tried: &'s [usize]) -> Eligible<'s> {
        let Narrowed { set, kept_out, again, .. } = *self;
        Eligible {
            candidates: &self.candidates,
            tried,
            now,
            set,
            kept_out,
            again,
            stays_near: false,
        }
    }
}

fn fitness(levels: &Levels, whole: &Sets<'_>, index: usize) -> Fitness {
    let Sets { criteria, candidates, now, tried, .. } = *whole;
    let candidate = &candidates[index];
    let cell = candidate.cell;
    let fitness = match candidate.standing(now) {
        Standing::Down => Fitness::Unusable,
        _ if candidate.weight == 0 => Fitness::Unusable,
        _ if tried.contains(&index) => Fitness::Tried,
        _ if criteria.outlier.max_ejected <= 0.0 => Fitness::Free,
        Standing::Ejected => Fitness::Ejected,
        Standing::HalfOpen if tried.is_empty() && cell.is_free() => Fitness::Free,
        Standing::HalfOpen => Fitness::OnTrial,
        Standing::Ready | Standing::Unknown => {
            let is_returning =
                cell.healths().any(|it| it.ejection.has_ended_within(SLOW_START_OVERFLOW, now));
            // A client that has a target of its own goes there in any case.
            let is_full = is_returning && cell.is_full() && !has_key(criteria);
            if is_full { Fitness::Full } else { Fitness::Free }
        }
    };
    if levels.of_target[index].leaving { fitness.max(Fitness::Leaving) } else { fitness }
}

fn has_key(criteria: Criteria<'_>) -> bool {
    criteria.key.is_some() && matches!(criteria.balance, Balance::Hash(_))
}
