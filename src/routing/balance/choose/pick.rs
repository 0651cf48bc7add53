//! Chooses a target among a rule's.
//!
//! Reads cells and a selector, draws from the randomness handed in, and says which. Starting the
//! attempt is the caller's.

use rand::Rng;
use tradewind_model::moment::Moment;

pub use super::candidate::{Candidate, Criteria, NoneReady, Scope};
use super::levels::Levels;
use super::narrow::Choice;
use crate::balance::state::cell::Standing;
use crate::balance::state::selector::{Selector, SetNumber};

/// The choice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Picked {
    /// This one of the candidates.
    Target(usize),
    /// None may be sent to.
    NoneReady(NoneReady),
}

/// What a choice goes by besides the policy. The default suits a rule without levels and cookies.
#[derive(Clone, Copy, Debug, Default)]
pub struct Steering<'a> {
    /// The levels of the rule's targets, where they differ.
    pub levels: Option<&'a Levels>,
    /// Whether a cookie will keep the visitor on the chosen target.
    pub is_sticky: bool,
    /// The result of `choose_set`, which the first attempt follows while that set is available.
    pub set: Option<ChosenSet>,
}

/// The set of a request whose target is not chosen yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChosenSet {
    /// Its number.
    pub number: SetNumber,
    /// The turn that led to it. Taking another one for the target would distort the shares.
    pub(super) turn: u64,
}

/// Chooses a target; `tried` are those that this request was sent to before.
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
        // Nothing to choose, and nothing to learn from having chosen.
        let standing = only.standing(now);
        if only.weight > 0 && matches!(standing, Standing::Ready | Standing::Unknown) {
            return Picked::Target(0);
        }
    }
    let choice = match Choice::new(criteria, steering.levels, candidates, tried, now) {
        Ok(choice) => choice,
        Err(none) => return Picked::NoneReady(none),
    };
    let (set, turn) = choice.set(steering.set.map(|set| set.turn), selector, rng);
    if choice.is_paying_for_trials() {
        selector.earn(now);
    }
    let chosen = choice.narrow(set, steering.is_sticky).by_policy(criteria, turn, selector, rng);
    chosen.map_or(Picked::NoneReady(NoneReady::AllTried), Picked::Target)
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
    let choice = Choice::new(criteria, levels, candidates, &[], now).ok()?;
    let turn = choice.has_sets().then(|| selector.turn())?;
    Some(ChosenSet { number: choice.set(Some(turn), selector, rng).0?, turn })
}

/// Whether a request would now go to a priority before that of this target, if only as a trial.
pub fn stops_before_priority(
    criteria: Criteria<'_>,
    levels: &Levels,
    candidates: &[Candidate<'_>],
    index: usize,
    now: Moment,
) -> bool {
    let is_before =
        |at: &usize| levels.of_target[*at].rank() < levels.of_target[index].priority.into();
    Choice::new(criteria, Some(levels), candidates, &[], now)
        .is_ok_and(|it| it.in_use.iter().all(is_before))
}

/// The targets whose distance the caller shall measure with a connection, after `chosen` was picked
/// by latency. Mostly there are none. A target without requests would otherwise keep its guessed
/// distance, and one with kept connections its first.
///
/// Unknown targets get a request instead, unless the rule `is_steered` by levels or a sticky cookie.
pub fn unmeasured<'c>(
    (count, candidate): (usize, impl Fn(usize) -> Candidate<'c>),
    chosen: usize,
    is_steered: bool,
    selector: &Selector,
    now: Moment,
) -> Vec<usize> {
    if !selector.history().surveyed.claim(SURVEY_INTERVAL_MS, now) {
        return Vec::new();
    }
    let is_due = |index: &usize| {
        let candidate @ Candidate { cell, weight, .. } = candidate(*index);
        // The first request to a target opens a connection itself.
        let is_first = *index == chosen && !cell.is_sampled(now);
        let standing = candidate.standing(now);
        let is_ready = standing == Standing::Ready || is_steered && standing == Standing::Unknown;
        weight > 0 && is_ready && !is_first && cell.address.distance.claim_measurement(now)
    };
    (0..count).filter(is_due).take(MAX_MEASURED).collect()
}

/// Time between two looks at the distances of a rule's targets.
const SURVEY_INTERVAL_MS: f64 = 1_000.0;
/// Connections that a rule opens at once only to measure distances.
const MAX_MEASURED: usize = 8;
