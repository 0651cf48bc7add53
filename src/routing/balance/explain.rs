//! Explains the choice between targets at this moment: costs, and the part of the requests that each
//! target gets.
//!
//! Chooses no target and changes nothing.

use tradewind_model::moment::Moment;
use tradewind_model::rule::Balance;

use super::choose::by_latency::Cheapest;
use super::choose::eligible::Eligible;
use super::choose::level_choice::LevelChoice;
use super::choose::levels::Levels;
use super::choose::pick::{Candidate, Criteria};
use super::choose::places::Places;
use super::choose::sets::Sets;
use super::estimate::Cost;
use super::state::cell::Standing;
use super::state::selector::Selector;

/// A target as it stands.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Explained {
    /// Whether it may be sent to.
    pub standing: Standing,
    /// The part of the requests that it gets while all stays as it is, from 0.0 to 1.0. Those that
    /// only decide a trial, or find something out, are left out.
    pub share: f64,
    /// What it would cost, and why.
    pub cost: Cost,
    /// The part of the latency that is the wire.
    pub net_ms: f64,
    /// Attempts without a response head.
    pub in_flight: u32,
}

/// Each target as it stands. `levels` are those of the rule, where its targets differ in them.
pub fn explain(
    criteria: Criteria<'_>,
    levels: Option<&Levels>,
    candidates: &[Candidate<'_>],
    selector: &Selector,
    now: Moment,
) -> Vec<Explained> {
    let compares_costs = matches!(criteria.balance, Balance::Latency) && candidates.len() > 1;
    let explained = |candidate: &Candidate<'_>| {
        let cell = candidate.cell;
        let cost = if compares_costs {
            let place = selector.place(&cell.location(candidate.set.map(|set| set.0)));
            cell.estimate(place.as_deref(), &selector.usual(), now).cost()
        } else {
            cell.estimate_by_mean(now).cost()
        };
        let (standing, net_ms) = (candidate.standing(now), cell.net_ms());
        Explained { standing, share: 0.0, cost, net_ms, in_flight: cell.in_flight() }
    };
    let mut all: Vec<Explained> = candidates.iter().map(explained).collect();
    let sets = Sets { criteria, candidates, now, tried: &[], turn: None };
    let mut narrowed = Vec::new();
    let sets = if let Some(levels) = levels {
        if let Ok(choice) = LevelChoice::new(levels, sets) {
            let shares = choice.shares().into_iter();
            narrowed.extend(shares.map(|(set, share)| (choice.narrow(set), share)));
        }
        narrowed.iter().map(|(targets, share)| (targets.eligible(now, &[]), *share)).collect()
    } else if sets.exist() {
        sets.shares()
    } else {
        let whole = Eligible::look(criteria.outlier, candidates, None, now, &[]);
        whole.into_iter().map(|eligible| (eligible, 1.0)).collect()
    };
    for (eligible, share) in sets {
        let chances = if compares_costs {
            by_latency(&eligible, selector, &mut all)
        } else {
            let count = if *criteria.balance == Balance::First { 1 } else { usize::MAX };
            let preferred = proven(eligible.usable().take(count), &[Standing::HalfOpen], &all);
            preferred.into_iter().map(|index| (index, eligible.weight(index))).collect()
        };
        let total: f64 = chances.iter().map(|(_, chance)| chance).sum();
        chances.into_iter().for_each(|(index, chance)| all[index].share = share * chance / total);
    }
    all
}

/// The targets of the cheapest places with their chances. Adds the cost of errors to `all`.
fn by_latency(
    eligible: &Eligible<'_>,
    selector: &Selector,
    all: &mut [Explained],
) -> Vec<(usize, f64)> {
    let proven = proven(eligible.usable(), &[Standing::HalfOpen, Standing::Unknown], all);
    let mut places = Places::new(eligible, selector);
    let errors_and_load = |index: &usize| {
        let cell = eligible.candidates[*index].cell;
        (cell.errors(eligible.now).certain > 0.0, cell.open())
    };
    let idlest = |targets: &[usize]| targets.iter().copied().min_by_key(errors_and_load);
    places.survey(proven.iter().copied(), selector, idlest);
    for member in &places.members {
        all[member.index].cost = places.estimate(member.index, member.offer).cost();
    }
    let cheapest = Cheapest::of(&places);
    let in_use = places.best_targets(|at| cheapest.includes(&places.offers[at]));
    let in_use = if in_use.is_empty() { &proven[..] } else { &in_use[..] };
    in_use.iter().copied().zip(eligible.chances(in_use)).collect()
}

/// The targets without those that get only one request for now, unless there are no others.
fn proven(
    usable: impl Iterator<Item = usize>,
    unproven: &[Standing],
    all: &[Explained],
) -> Vec<usize> {
    let (others, proven): (Vec<_>, Vec<_>) =
        usable.partition(|index| unproven.contains(&all[*index].standing));
    if proven.is_empty() { others } else { proven }
}
