//! Chooses a target among a rule's.
//!
//! Reads cells and a selector, draws from the randomness handed in, and says which. Starting the
//! attempt is the caller's. No lock, and for a rule without levels no allocation below 33 targets.

use rand::Rng;
use tradewind_model::moment::Moment;
use tradewind_model::rule::Balance;

pub use super::candidate::{Candidate, Criteria, NoneReady};
use super::draw::{better_of_two, draw};
use super::eligible::Eligible;
use super::hash;
use super::level_choice::LevelChoice;
use super::levels::Levels;
use super::sets::{Position, Sets};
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
    turn: u64,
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
    let turn = steering.set.map(|set| set.turn);
    let sets = Sets { criteria, candidates, now, tried, turn };
    let Some(levels) = steering.levels else {
        return without_levels(sets, steering.is_sticky, selector, rng);
    };
    let found = LevelChoice::new(levels, sets).and_then(|choice| {
        let (set, turn) = choice.set(selector, rng)?;
        Ok((choice.narrow(set), turn, choice.has_ejected_target()))
    });
    let (narrowed, turn, has_ejected_target) = match found {
        Ok(found) => found,
        Err(none) => return Picked::NoneReady(none),
    };
    if has_ejected_target && !matches!(criteria.balance, Balance::Latency) {
        // Paid trials are at most a few seconds apart, so a standby does not serve for long after
        // an outage. The latency policy earns by itself.
        selector.earn(now);
    }
    if let Some(trial) = narrowed.trial {
        return Picked::Target(trial);
    }
    let eligible = Eligible { stays_near: steering.is_sticky, ..narrowed.eligible(now, tried) };
    eligible.by_policy(criteria, turn, selector, rng)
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
    let sets = Sets { criteria, candidates, now, tried: &[], turn: None };
    if !sets.exist() {
        return None;
    }
    let turn = selector.turn();
    let sets = Sets { turn: Some(turn), ..sets };
    let number = match levels {
        Some(levels) => LevelChoice::new(levels, sets).ok()?.set(selector, rng).ok()?.0,
        None => sets.choose(selector, rng).ok()?.0.set,
    };
    Some(ChosenSet { number: number?, turn })
}

/// Whether a request would now go to a priority before that of this target, if only as a trial.
pub fn stops_before_priority(
    criteria: Criteria<'_>,
    levels: &Levels,
    candidates: &[Candidate<'_>],
    index: usize,
    now: Moment,
) -> bool {
    let sets = Sets { criteria, candidates, now, tried: &[], turn: None };
    LevelChoice::new(levels, sets).is_ok_and(|choice| choice.stops_before_priority(index))
}

#[inline]
fn without_levels(
    sets: Sets<'_>,
    stays_near: bool,
    selector: &Selector,
    rng: &mut impl Rng,
) -> Picked {
    let Sets { criteria, candidates, now, tried, .. } = sets;
    let found = if sets.exist() {
        sets.choose(selector, rng)
    } else {
        Eligible::look(criteria.outlier, candidates, None, now, tried).map(|all| (all, None))
    };
    match found {
        Ok((eligible, turn)) => {
            Eligible { stays_near, ..eligible }.by_policy(criteria, turn, selector, rng)
        }
        Err(none) => Picked::NoneReady(none),
    }
}

/// The targets whose distance the caller shall measure with a connection, after `chosen` was picked
/// by latency. Mostly there are none. A target without requests would otherwise keep its guessed
/// distance, and one with kept connections its first.
pub fn unmeasured(
    candidates: &[Candidate<'_>],
    chosen: usize,
    selector: &Selector,
    now: Moment,
) -> Vec<usize> {
    due_for_measurement(candidates, chosen, selector, now, &[Standing::Ready])
}

/// The same for a rule with levels or a sticky cookie, whose unknown targets may get no request.
pub fn unmeasured_steered(
    candidates: &[Candidate<'_>],
    chosen: usize,
    selector: &Selector,
    now: Moment,
) -> Vec<usize> {
    due_for_measurement(candidates, chosen, selector, now, &[Standing::Ready, Standing::Unknown])
}

#[inline]
fn due_for_measurement(
    candidates: &[Candidate<'_>],
    chosen: usize,
    selector: &Selector,
    now: Moment,
    standings: &[Standing],
) -> Vec<usize> {
    if !selector.claim_survey(now) {
        return Vec::new();
    }
    let is_due = |index: &usize| {
        let Candidate { cell, weight, .. } = candidates[*index];
        // The first request to a target opens a connection itself, and an unknown target gets one.
        let is_first = *index == chosen && !cell.is_sampled(now);
        let is_ready = standings.contains(&candidates[*index].standing(now));
        weight > 0 && is_ready && !is_first && cell.address.distance.claim_measurement(now)
    };
    (0..candidates.len()).filter(is_due).take(MAX_MEASURED).collect()
}

impl Eligible<'_> {
    #[inline]
    fn by_policy(
        &self,
        criteria: Criteria<'_>,
        turn: Option<(usize, Position)>,
        selector: &Selector,
        rng: &mut impl Rng,
    ) -> Picked {
        let chosen = match (criteria.balance, criteria.key) {
            (Balance::Latency, _) => self.by_latency(selector, rng),
            (Balance::RoundRobin, _) => {
                self.with_slow_start(self.in_turn(turn, selector, rng), rng)
            }
            (Balance::First, _) => self.usable().next(),
            (Balance::Hash(_), Some(key)) => hash::choose(self.candidates, self.usable(), key),
            (Balance::LeastRequests | Balance::Hash(_), _) => {
                self.with_slow_start(self.least_requests(rng), rng)
            }
        };
        chosen.map_or(Picked::NoneReady(NoneReady::AllTried), Picked::Target)
    }

    /// `turn` is where the request's turn fell if that was for the choice of a set.
    fn in_turn(
        &self,
        turn: Option<(usize, Position)>,
        selector: &Selector,
        rng: &mut impl Rng,
    ) -> Option<usize> {
        if !self.tried.is_empty() {
            // The turn of a repeat would be missed by the request after it.
            return draw(self.usable(), |index| self.weight(index), rng);
        }
        if let Some((index, rest)) = turn {
            let itself = self.usable().find(|usable| *usable == index);
            let other = || rest.find(self.candidates, self.usable()).map(|(index, _)| index);
            return itself.or_else(other);
        }
        let total: u64 = self.usable().map(|index| u64::from(self.candidates[index].weight)).sum();
        if total == 0 {
            return None;
        }
        // A step that shares no factor with the total visits every slot once a round, spread out.
        let step = spread_step(total);
        let slot = selector.turn().wrapping_mul(step) % total;
        let mut passed = 0;
        let chosen = self.usable().find(|index| {
            passed += u64::from(self.candidates[*index].weight);
            slot < passed
        });
        // Another thread may have taken the one that is on trial meanwhile, and its slots.
        chosen.or_else(|| self.usable().next())
    }

    /// The chosen target, or another one while that has as many requests as its slow start allows.
    /// The latency policy sees to that itself; `first` and `hash` mean the target that they name.
    fn with_slow_start(&self, chosen: Option<usize>, rng: &mut impl Rng) -> Option<usize> {
        let is_full = |index: &usize| self.candidates[*index].cell.is_full();
        chosen.filter(is_full).map_or(chosen, |_| {
            let others = self.usable().filter(|index| !is_full(index));
            draw(others, |index| self.weight(index), rng).or(chosen)
        })
    }

    fn least_requests(&self, rng: &mut impl Rng) -> Option<usize> {
        let load =
            |index: usize| f64::from(self.candidates[index].cell.open()) / self.weight(index);
        better_of_two(self.usable(), |index| self.weight(index), load, rng)
    }
}

/// A number near 0.618 of the total that shares no factor with it.
fn spread_step(total: u64) -> u64 {
    let begin = (total.saturating_mul(618) / 1000).max(1);
    (begin..).find(|step| gcd(*step, total) == 1).unwrap_or(1)
}

fn gcd(a: u64, b: u64) -> u64 {
    if b == 0 { a } else { gcd(b, a % b) }
}

/// Connections that a rule opens at once only to measure distances.
const MAX_MEASURED: usize = 8;
