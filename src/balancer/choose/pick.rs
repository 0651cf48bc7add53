//! Chooses one of a rule's targets for a request.
//!
//! A choice reads the targets' cells and the rule's selector, and uses the caller's random
//! generator. The caller then begins the attempt.

use rand::Rng;
use tradewind_model::moment::Moment;
use tradewind_model::reports::latency::Availability;
use tradewind_model::rule::sets::SetNumber;

pub use super::candidate::{Candidate, Criteria, LastResortScope, NoneReady};
use super::eligible::FEW_TARGETS;
use super::levels::Levels;
use super::narrow::BalanceChoice;
use crate::state::selector::Selector;

/// The result of choosing a target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Picked {
    /// The index of the chosen candidate.
    Target(usize),
    /// No target can receive the request.
    NoneReady(NoneReady),
}

/// The inputs of a choice besides the policy. The default suits a rule without levels and sticky
/// cookies.
#[derive(Clone, Copy, Debug, Default)]
pub struct Steering<'a> {
    /// The levels of the rule's targets, or `None` if all have the same level.
    pub levels: Option<&'a Levels>,
    /// Whether a cookie will keep the client on the chosen target.
    pub is_sticky: bool,
    /// The result of `choose_set`, which the first attempt follows while that set is available.
    pub set: Option<ChosenSet>,
}

/// The set of a request whose target is not chosen yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChosenSet {
    /// The number of the set within its rule.
    pub number: SetNumber,
    /// The round-robin turn that selected the set. It is reused for the target, because a second
    /// turn would distort the shares.
    pub(super) turn: u64,
}

/// Chooses a target. `tried` holds the indexes of the candidates to which this request was already
/// sent.
pub fn pick(
    criteria: Criteria<'_>,
    steering: Steering<'_>,
    candidates: &[Candidate<'_>],
    selector: &Selector,
    now: Moment,
    rng: &mut impl Rng,
    tried: &[usize],
) -> Picked {
    if let ([only], []) = (candidates, tried) {
        // A single target that is in service needs no choice and no bookkeeping.
        let availability = only.availability(now);
        if only.weight > 0 && matches!(availability, Availability::Ready | Availability::Unknown) {
            return Picked::Target(0);
        }
    }

    let choice = match BalanceChoice::new(criteria, steering.levels, candidates, tried, now) {
        Ok(choice) => choice,
        Err(none) => return Picked::NoneReady(none),
    };

    let (set, turn) = choice.select_set(steering.set.map(|set| set.turn), selector, rng);
    if choice.is_paying_for_trials() {
        selector.earn(now);
    }

    // A new sticky client does not overflow to a standby, which its next request would leave again.
    let is_sticky = steering.is_sticky;
    let chosen = match choice.overflow((set, turn), !is_sticky, selector, rng) {
        None => choice.narrow(set, is_sticky).by_policy(criteria, turn, selector, rng),
        Some(overflow) => overflow.choose(is_sticky, selector, rng),
    };
    chosen.map_or(Picked::NoneReady(NoneReady::AllTried), Picked::Target)
}

/// Chooses the set of a request ahead of its target, taking regions and priorities into account.
/// Returns `None` if the rule has only one set, or no target is available.
pub fn choose_set(
    criteria: Criteria<'_>,
    levels: Option<&Levels>,
    candidates: &[Candidate<'_>],
    selector: &Selector,
    now: Moment,
    rng: &mut impl Rng,
) -> Option<ChosenSet> {
    let choice = BalanceChoice::new(criteria, levels, candidates, &[], now).ok()?;
    if !choice.has_sets() {
        return None;
    }

    let turn = selector.turn();
    let (set, _) = choice.select_set(Some(turn), selector, rng);
    Some(ChosenSet { number: set?, turn })
}

/// Whether a request would now go to an earlier priority than that of the target at `index`, even
/// if only as a trial.
pub fn stops_before_priority(
    criteria: Criteria<'_>,
    levels: &Levels,
    candidates: &[Candidate<'_>],
    index: usize,
    now: Moment,
) -> bool {
    let is_before =
        |at: &usize| levels.of_target[*at].rank() < levels.of_target[index].priority.into();
    BalanceChoice::new(criteria, Some(levels), candidates, &[], now)
        .is_ok_and(|it| it.in_use.iter().all(is_before))
}

/// Returns the targets whose round trip the caller should measure with a new connection, after
/// `chosen` was picked by latency. The list is usually empty.
///
/// Without these measurements, a client's request would have to find out how far a target is, and a
/// target with pooled connections would keep its first measurement.
pub fn unmeasured<'c>(
    (count, candidate): (usize, impl Fn(usize) -> Candidate<'c>),
    chosen: usize,
    selector: &Selector,
    now: Moment,
) -> Vec<usize> {
    let is_survey_due = selector.history().surveyed.claim(SURVEY_INTERVAL_MS, now);
    if !is_survey_due {
        return Vec::new();
    }

    let is_due = |index: &usize| {
        let candidate @ Candidate { cell, weight, .. } = candidate(*index);
        // Skip the chosen target if this is its first request, which opens a connection anyway.
        let is_first = *index == chosen && !cell.is_sampled(now);
        let is_ready =
            matches!(candidate.availability(now), Availability::Ready | Availability::Unknown);
        weight > 0 && is_ready && !is_first && cell.address.distance.claim_measurement(now)
    };

    (0..count).filter(is_due).take(FEW_TARGETS).collect()
}

/// How often a rule checks whether the distances of its targets need measuring.
const SURVEY_INTERVAL_MS: f64 = 1_000.0;
