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
    /// The target's live latency, load and health.
    pub cell: &'a TargetCell,
    /// The target's relative share of the traffic. With 0, it receives none.
    pub weight: u32,
    /// The target's set in a traffic split, or `None` if the rule has only one set.
    pub set: Option<SetNumber>,
    /// A hash of the target's address, which is equal at every node.
    pub identity: u64,
    /// Whether the target fails this rule's health check.
    pub down: bool,
}

/// Chooses a target. `tried` has the indexes of the candidates that this request has already tried.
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

/// Like `pick`, but also respects levels, a sticky cookie, or a set that was already chosen.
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
        for candidate in candidates {
            candidate.cell.remember(selector, candidate.set);
        }
        selector.chose(all[index].cell.own_estimate(now).cost().q);
    }

    picked
}

/// Chooses a request's set of targets, after applying regions and priorities. Returns `None` if the
/// rule has only one set, or no target is available.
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

/// Whether a request would now go to a more preferred priority than that of the target at `index`,
/// if only as a trial.
pub fn stops_before_priority(
    criteria: Criteria<'_>,
    levels: &Levels,
    candidates: &[Candidate<'_>],
    index: usize,
    now: Moment,
) -> bool {
    balance::pick::stops_before_priority(criteria, levels, &convert_all(candidates), index, now)
}

/// The targets whose round trip the caller should measure by connecting, after `chosen` was picked
/// by latency. The list is usually empty.
pub fn unmeasured(
    candidates: &[Candidate<'_>],
    chosen: usize,
    selector: &Selector,
    now: Moment,
) -> Vec<usize> {
    let all = (candidates.len(), |index: usize| convert(candidates[index]));
    balance::pick::unmeasured(all, chosen, &selector.inner, now)
}

/// The same as `unmeasured`, which also suits a rule with levels or a sticky cookie.
pub fn unmeasured_steered(
    candidates: &[Candidate<'_>],
    chosen: usize,
    selector: &Selector,
    now: Moment,
) -> Vec<usize> {
    unmeasured(candidates, chosen, selector, now)
}

/// Describes how target selection currently rates each candidate.
pub fn explain(
    criteria: Criteria<'_>,
    candidates: &[Candidate<'_>],
    selector: &Selector,
    now: Moment,
) -> Vec<Explained> {
    explain_levels(criteria, None, candidates, selector, now)
}

/// Like `explain`, for a rule that may have levels.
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

/// Whether a client stays at the target to which a cookie or an authenticated connection binds it.
/// The binding takes precedence over sets, steps and the policy, but does not activate a standby
/// target.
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
        // The load bound is always on, because the released API has no way to enable it.
        has_load_bound: true,
        ..balance::pick::Candidate::new(&cell.inner)
    }
}
