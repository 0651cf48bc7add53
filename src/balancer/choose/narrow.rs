//! Narrows the targets of a rule to those that its policy chooses from.
//!
//! Narrowing first takes the lowest priority that has a target for the request, then a set by
//! weight (`sets`), and then the first step that has a target of this set. A later level is used
//! only while every earlier level has no target for the request, or less available weight than
//! `spillBelow`.
//!
//! Ejections are counted over all levels together. Even if they exceed `maxEjected`, a level with
//! only ejected targets gives way to a later level that has an available target.
//!
//! A host name is counted as one target (`names`). Replicas are counted separately only if the name
//! is the rule's sole target, so that `maxEjected` protects the last replicas from overload.

use std::cmp::Reverse;

use smallvec::SmallVec;
use tradewind_model::moment::Moment;
use tradewind_model::rule::sets::SetNumber;
use tradewind_model::rule::{Balance, Outlier};

use super::candidate::{Candidate, Criteria, LastResortScope, NoneReady};
use super::eligible::{Eligible, FEW_TARGETS, Targets};
use super::fitness::Fitness;
use super::levels::{Level, Levels, Weights, is_available};
use super::names::{is_one_name, replicas_of, representatives};

/// The state of one choice of a target, after the priorities in use have been determined.
#[derive(Clone)]
pub(crate) struct BalanceChoice<'a> {
    pub(super) criteria: Criteria<'a>,
    pub(super) candidates: &'a [Candidate<'a>],
    pub(super) levels: Option<&'a Levels>,
    /// The targets to which the request was already sent.
    pub(super) tried: &'a [usize],
    pub(super) now: Moment,
    pub(super) fitness: SmallVec<Fitness, FEW_TARGETS>,
    /// The candidates that are counted as targets: one for each host name.
    pub(super) counted: Targets,
    /// The counted candidates that have a weight and whose priority is in use.
    pub(super) in_use: Targets,
    /// Whether `in_use` spans several priorities.
    pub(super) spills: bool,
}

impl<'a> BalanceChoice<'a> {
    /// Rates the candidates, and finds the priorities that may receive the request.
    pub(crate) fn new(
        criteria: Criteria<'a>,
        levels: Option<&'a Levels>,
        candidates: &'a [Candidate<'a>],
        tried: &'a [usize],
        now: Moment,
    ) -> Result<BalanceChoice<'a>, NoneReady> {
        // Record when each replica was first a candidate.
        for replica in candidates.iter().filter(|it| it.name.is_some()) {
            replica.cell.address.joined.replace(Moment::START, now);
        }

        // Rate all candidates, and reduce each host name to its best replica.
        let rate = |(at, candidate)| Fitness::of(candidate, &criteria, (at, tried), now);
        let mut fitness: SmallVec<_, _> = candidates.iter().enumerate().map(rate).collect();
        let is_one_name = is_one_name(candidates);
        let counted = if is_one_name {
            (0..candidates.len()).collect()
        } else {
            representatives(candidates, &mut fitness, now)
        };

        let in_use = Targets::new();
        let choice = BalanceChoice {
            criteria,
            candidates,
            levels,
            tried,
            now,
            fitness,
            counted,
            in_use,
            spills: false,
        };

        // Give up if no target has a weight and passes its health check.
        let mut in_use: Targets = choice.members(None).collect();
        let best = choice.best(&in_use).ok_or(NoneReady::NoWeight)?;
        if best == Fitness::Down {
            return Err(NoneReady::AllDown);
        }

        // Keep the first usable priority, and any priorities that it spills into.
        let spills = choice.keep_first_levels(&mut in_use, best, Level::rank);
        let scope = if is_one_name { LastResortScope::Name } else { LastResortScope::Priority };
        choice.skip_last_resorts(&mut in_use, best, scope);
        Ok(BalanceChoice { in_use, spills, ..choice })
    }

    /// Narrows the choice to the targets of `set` in the region steps that are in use.
    pub(crate) fn narrow(&self, set: Option<SetNumber>, stays_near: bool) -> Eligible<'a> {
        self.narrow_among(self.members_in_use(set), set, stays_near)
    }

    /// Like `narrow`, for `members` that may include targets to which `set` overflows.
    pub(super) fn narrow_among(
        &self,
        mut members: Targets,
        set: Option<SetNumber>,
        stays_near: bool,
    ) -> Eligible<'a> {
        let BalanceChoice { candidates, now, .. } = *self;
        let at_capacity = self.skip_full(&mut members);
        let best = self.best(&members).unwrap_or(Fitness::Down);

        // Within each priority, keep the first usable region step, and any steps that it spills
        // into.
        let mut spills = self.spills;
        if self.levels.is_some() {
            members.sort_by_key(|index| self.level(*index).rank());
            let ranks = members.chunk_by(|a, b| self.level(*a).rank() == self.level(*b).rank());
            let steps = ranks.map(Targets::from).flat_map(|mut of_rank| {
                spills |= self.keep_first_levels(&mut of_rank, best, |level| level.step.into());
                of_rank
            });
            members = steps.collect();
        }

        let with = |fitness| members.iter().copied().filter(move |at| self.fitness[*at] == fitness);

        // Force a due trial if no target is in service, or if a later level is in use. The policy
        // might otherwise never choose the target that needs the trial.
        let is_alone = || members.iter().all(|index| self.fitness[*index] >= Fitness::DueForTrial);
        let needs_trial = || spills && self.criteria.hash_key().is_none() || is_alone();
        let trial = match with(Fitness::DueForTrial).next() {
            Some(due) if needs_trial() => Some(due),
            _ => None,
        };

        // Decide which ejections to ignore.
        let is_retry = !self.tried.is_empty();
        let readmitted = if is_retry { Targets::new() } else { self.readmitted(set) };
        // If the best target is ejected, also admit targets that were already tried, because they
        // are at least as good.
        let worst = if best == Fitness::Ejected { Fitness::Tried } else { best };

        let on_trial = with(Fitness::OnTrial).collect();
        let mut eligible = Eligible {
            candidates,
            now,
            trial,
            on_trial,
            at_capacity,
            is_retry,
            stays_near,
            ..Eligible::default()
        };

        // Add each target that is fit enough, with its replicas.
        for index in &members {
            match (self.fitness[*index], readmitted.contains(index)) {
                (_, true) => self.admit(*index, worst.max(Fitness::Ejected), &mut eligible),
                (Fitness::DueForTrial, _) => eligible.targets.push((*index, Fitness::DueForTrial)),
                (fitness, _) if fitness < Fitness::DueForTrial => {
                    self.admit(*index, Fitness::DueForTrial, &mut eligible);
                }
                _ => self.admit(*index, worst, &mut eligible),
            }
        }

        eligible
    }

    /// The targets of `set` whose priority is in use, without needless last resorts.
    pub(super) fn members_in_use(&self, set: Option<SetNumber>) -> Targets {
        let mut members = self.in_use.clone();
        members.retain(|index| self.candidates[*index].counts_in(set));
        let best = self.best(&members).unwrap_or(Fitness::Down);
        self.skip_last_resorts(&mut members, best, LastResortScope::Set);
        members
    }

    /// Adds a target, or the replicas that it represents, to `eligible` if their fitness is `worst`
    /// or better.
    ///
    /// If `worst` is an out-of-service fitness, the added targets are treated as if they were in
    /// service.
    fn admit(&self, index: usize, worst: Fitness, eligible: &mut Eligible<'_>) {
        let BalanceChoice { candidates, now, .. } = *self;
        if self.fitness[index] > worst {
            return;
        }

        let represents = self.counted.len() < candidates.len();
        let replicas = if represents { replicas_of(candidates, index) } else { index..index + 1 };
        let before = eligible.targets.len();
        for at in replicas.clone().filter(|at| self.fitness[*at] <= worst) {
            if worst > Fitness::DueForTrial {
                eligible.targets.push((at, Fitness::in_service(candidates[at].cell, now)));
            } else if candidates[at].last_resort <= candidates[index].last_resort {
                eligible.targets.push((at, self.fitness[at]));
            }
        }

        if replicas.len() > 1 {
            eligible.replica_counts.resize(candidates.len(), 1);
            eligible.replica_counts[replicas].fill((eligible.targets.len() - before) as u16);
        }
    }

    /// Removes the last resorts of this scope from `targets`, if another target is available.
    pub(super) fn skip_last_resorts(
        &self,
        targets: &mut Targets,
        best: Fitness,
        scope: LastResortScope,
    ) {
        let is_usual = |index: &usize| self.candidates[*index].last_resort < Some(scope);
        if targets.iter().any(|at| is_usual(at) && self.tier(*at) <= best.max(Fitness::Returning)) {
            targets.retain(|index| is_usual(index));
        }
    }

    /// Whether this request must add to the exploration budget, so that the rule can pay for
    /// trials.
    ///
    /// Traffic returns from a later level only after an ejected target passes a trial. Trials that
    /// the budget pays for are at most a few seconds apart. The latency policy is exempt, because
    /// it fills the budget by itself.
    pub(super) fn is_paying_for_trials(&self) -> bool {
        let is_out = |it: &Fitness| matches!(it, Fitness::OnTrial | Fitness::Ejected);
        self.levels.is_some()
            && *self.criteria.balance != Balance::Latency
            && self.counted.iter().any(|index| is_out(&self.fitness[*index]))
    }

    /// The indexes of the targets in `set` whose weight is above 0. `None` selects all sets.
    pub(super) fn members(&self, set: Option<SetNumber>) -> impl Iterator<Item = usize> + Clone {
        self.counted.iter().copied().filter(move |index| self.candidates[*index].counts_in(set))
    }

    /// The fitness of a target for the choice of a set or level, which treats a busy target as
    /// available.
    pub(super) fn tier(&self, index: usize) -> Fitness {
        let tier = match self.fitness[index] {
            // A request with a hash key goes to its target even during a slow start.
            Fitness::Returning if self.criteria.hash_key().is_none() => Fitness::Returning,
            fitness if fitness <= Fitness::DueForTrial => Fitness::Open,
            fitness => fitness,
        };
        if self.level(index).leaving { tier.max(Fitness::Leaving) } else { tier }
    }

    pub(super) fn best(&self, targets: &[usize]) -> Option<Fitness> {
        targets.iter().map(|index| self.tier(*index)).min()
    }

    pub(super) fn level(&self, index: usize) -> Level {
        self.levels.map_or(Level::default(), |levels| levels.of_target[index])
    }

    /// Reduces `targets` to the first level that has a target as fit as `best`. If too little of
    /// that level's weight is available (`spillBelow`), later levels are kept too. Returns whether
    /// any were kept.
    fn keep_first_levels(
        &self,
        targets: &mut Targets,
        best: Fitness,
        of: fn(Level) -> usize,
    ) -> bool {
        let Some(Levels { spill_below, .. }) = self.levels else { return false };

        // Find the first level with a suitable target.
        let level = |index: &usize| of(self.level(*index));
        let suitable = targets.iter().filter(|index| self.tier(**index) == best);
        let first = suitable.map(level).min().unwrap_or(usize::MAX);

        // A level spills if too little of its weight is available. Leaving targets are ignored.
        let staying = targets.iter().filter(|index| !self.level(**index).leaving);
        let spills = |from: usize| {
            let mut weights = Weights::default();
            for index in staying.clone().filter(|index| level(index) == from) {
                let candidate = &self.candidates[*index];
                let is_available = is_available(candidate, self.criteria.outlier, self.now);
                weights.add(candidate.weight, is_available);
            }
            weights.spills(*spill_below)
        };

        // Add further levels until one does not spill.
        let mut last = first;
        while *spill_below > 0.0
            && best <= Fitness::Returning
            && spills(last)
            && let Some(next) = staying.clone().map(level).filter(|next| *next > last).min()
        {
            last = next;
        }

        targets.retain(|index| (first..=last).contains(&level(index)));
        first < last
    }

    /// Returns the targets whose ejection is ignored, because more are ejected than the rule
    /// allows. The targets with the longest pauses stay out, unless the others could not bear the
    /// load.
    fn readmitted(&self, set: Option<SetNumber>) -> Targets {
        let members = self.members(set);
        let outlier = self.criteria.outlier;
        let with = |wanted: fn(Fitness) -> bool| {
            members.clone().filter(move |index| wanted(self.fitness[*index]))
        };

        let mut ejected: Targets = with(|it| it == Fitness::Ejected).collect();
        // Within a set, targets are readmitted only to relieve its healthy targets. If it has none,
        // other sets take over.
        if ejected.is_empty() || set.is_some() && with(|it| it <= Fitness::Hanging).count() == 0 {
            return Targets::new();
        }

        let all = members.clone().count() as f64;
        if is_panic(with(|it| it >= Fitness::Ejected).count() as f64 / all, outlier) {
            return with(|it| (Fitness::DueForTrial..Fitness::Down).contains(&it)).collect();
        }

        // Compute how many targets may stay ejected. Shares are configured in hundredths of a
        // percent, so a product just below a whole number is a rounding error, which 1e-6 corrects.
        let most = ((outlier.max_ejected * all + 1e-6) as usize).max(1);
        ejected.sort_by_key(|index| Reverse(self.candidates[*index].pause(self.now)));
        ejected.into_iter().skip(most).collect()
    }
}

/// Whether all ejections are ignored (panic mode). This is so when the `share` of targets out of
/// service exceeds both one half and `maxEjected`.
pub(super) fn is_panic(share: f64, outlier: &Outlier) -> bool {
    share > outlier.max_ejected.max(0.5)
}
