//! The released `Candidate`, and the functions that take one. Each call copies the candidates.

use rand::Rng;
use tradewind_model::moment::Moment;
use tradewind_model::rule::{Balance, Outlier};

use super::cell::TargetCell;
use super::selector::Selector;
use crate::balance::explain::Explained;
use crate::balance::levels::Levels;
use crate::balance::pick::{ChosenSet, Criteria, Picked, Steering};
use crate::balance::{self, SetNumber};

/// One target of a rule.
#[derive(Clone, Copy, Debug)]
pub struct Candidate<'a> {
    /// Its numbers.
    pub cell: &'a TargetCell,
    /// Its share; 0 means no traffic.
    pub weight: u32,
    /// The set that it shares its traffic in; none where its rule has one.
    pub set: Option<SetNumber>,
    /// The same at every node, for its address.
    pub identity: u64,
    /// Whether the rule's own check says that it is down.
    pub down: bool,
}

/// Chooses a target; `tried` are those that this request was sent to before.
pub fn pick(
    criteria: Criteria<'_>,
    candidates: &[Candidate<'_>],
    selector: &Selector,
    now: Moment,
    rng: &mut impl Rng,
    tried: &[usize],
) -> Picked {
    pick_steered(criteria, Steering::default(), candidates, selector, now, rng, tried)
}

/// The same for a rule with levels or a sticky cookie, and for a request whose set is chosen.
pub fn pick_steered(
    criteria: Criteria<'_>,
    steering: Steering<'_>,
    candidates: &[Candidate<'_>],
    selector: &Selector,
    now: Moment,
    rng: &mut impl Rng,
    tried: &[usize],
) -> Picked {
    let all = convert_all(candidates);
    let picked = balance::pick::pick(criteria, steering, &all, &selector.inner, now, rng, tried);
    if let (Balance::Latency, Picked::Target(index)) = (criteria.balance, picked) {
        candidates.iter().for_each(|candidate| candidate.cell.remember(selector, candidate.set));
        selector.chose(all[index].cell.own_estimate(now).cost().q);
    }
    picked
}

/// Chooses the set of a request before its target, after regions and priorities. None where the rule
/// has one set, or no target is available.
pub fn choose_set(
    criteria: Criteria<'_>,
    levels: Option<&Levels>,
    candidates: &[Candidate<'_>],
    selector: &Selector,
    now: Moment,
    rng: &mut impl Rng,
) -> Option<ChosenSet> {
    balance::pick::choose_set(criteria, levels, &convert_all(candidates), &selector.inner, now, rng)
}

/// Whether a request would now go to a priority before that of this target, if only as a trial.
pub fn stops_before_priority(
    criteria: Criteria<'_>,
    levels: &Levels,
    candidates: &[Candidate<'_>],
    index: usize,
    now: Moment,
) -> bool {
    balance::pick::stops_before_priority(criteria, levels, &convert_all(candidates), index, now)
}

/// The targets whose distance the caller shall measure with a connection, after `chosen` was picked
/// by latency. Mostly there are none.
pub fn unmeasured(
    candidates: &[Candidate<'_>],
    chosen: usize,
    selector: &Selector,
    now: Moment,
) -> Vec<usize> {
    let all = (candidates.len(), |index: usize| convert(candidates[index]));
    balance::pick::unmeasured(all, chosen, false, &selector.inner, now)
}

/// The same for a rule with levels or a sticky cookie, whose unknown targets may get no request.
pub fn unmeasured_steered(
    candidates: &[Candidate<'_>],
    chosen: usize,
    selector: &Selector,
    now: Moment,
) -> Vec<usize> {
    let all = (candidates.len(), |index: usize| convert(candidates[index]));
    balance::pick::unmeasured(all, chosen, true, &selector.inner, now)
}

/// Each target as it stands.
pub fn explain(
    criteria: Criteria<'_>,
    candidates: &[Candidate<'_>],
    selector: &Selector,
    now: Moment,
) -> Vec<Explained> {
    explain_levels(criteria, None, candidates, selector, now)
}

/// The same for a rule that may have levels.
pub fn explain_levels(
    criteria: Criteria<'_>,
    levels: Option<&Levels>,
    candidates: &[Candidate<'_>],
    selector: &Selector,
    now: Moment,
) -> Vec<Explained> {
    let all = convert_all(candidates);
    balance::explain::explain(criteria, levels, &all, &selector.inner, now).targets
}

/// Whether a client that is bound to a target, by a cookie or by an authenticated connection, stays
/// there. That takes precedence over sets, steps and the policy, but it opens no standby.
pub fn keeps_client<'c>(
    levels: Option<&Levels>,
    index: usize,
    count: usize,
    candidate: impl Fn(usize) -> Candidate<'c>,
    outlier: &Outlier,
    now: Moment,
) -> bool {
    balance::levels::keeps_client(levels, index, count, |at| convert(candidate(at)), outlier, now)
}

fn convert_all<'a>(candidates: &[Candidate<'a>]) -> Vec<balance::pick::Candidate<'a>> {
    candidates.iter().copied().map(convert).collect()
}

fn convert(candidate: Candidate<'_>) -> balance::pick::Candidate<'_> {
    let Candidate { cell, weight, set, identity, down } = candidate;
    balance::pick::Candidate {
        weight,
        set,
        identity,
        down,
        // Callers have no other way to ask for the bound.
        has_load_bound: true,
        ..balance::pick::Candidate::new(&cell.inner)
    }
}
