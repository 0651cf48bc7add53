//! Explains the choice between targets at this moment: costs, and the part of the requests that each
//! target gets.
//!
//! Chooses no target and changes nothing.

use tradewind_model::moment::Moment;
use tradewind_model::rule::Balance;

use super::by_latency::Cheapest;
use super::cell::Standing;
use super::eligible::Eligible;
use super::estimate::Cost;
use super::level_choice::LevelChoice;
use super::levels::Levels;
use super::pick::{Candidate, Criteria};
use super::selector::Selector;
use super::sets::Sets;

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
    let profile = selector.profile();
    let compares_costs = matches!(criteria.balance, Balance::Latency) && candidates.len() > 1;
    let explained = |candidate: &Candidate<'_>| {
        let estimate = candidate.cell.estimate(&profile, now);
        // Other rules collect no evidence, so the mean says more about their targets.
        let mean_cost = || candidate.cell.snapshot(now).cost(&selector.typical());
        Explained {
            standing: candidate.standing(now),
            share: 0.0,
            cost: if compares_costs { estimate.cost() } else { mean_cost() },
            net_ms: estimate.net,
            in_flight: candidate.cell.in_flight(),
        }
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
        let preferred = preferred(criteria.balance, &eligible, &all);
        let weight = |index: &usize| f64::from(candidates[*index].weight);
        let total: f64 = preferred.iter().map(weight).sum();
        preferred.iter().for_each(|index| all[*index].share = share * weight(index) / total);
    }
    all
}

/// Whom the policy sends to as a rule, in proportion to their weights.
fn preferred(balance: &Balance, eligible: &Eligible<'_>, all: &[Explained]) -> Vec<usize> {
    let usable: Vec<usize> = eligible.usable().collect();
    if matches!(balance, Balance::First) {
        return usable.into_iter().take(1).collect();
    }
    let by_latency = matches!(balance, Balance::Latency);
    let gets_one = |index: &usize| match all[*index].standing {
        Standing::HalfOpen => true,
        Standing::Unknown => by_latency,
        _ => false,
    };
    let known: Vec<usize> = usable.iter().copied().filter(|index| !gets_one(index)).collect();
    let mut preferred = if known.is_empty() { usable } else { known };
    if by_latency {
        let cost = |index: &usize| (all[*index].cost.total, all[*index].net_ms);
        let cheapest = Cheapest::of(preferred.iter().map(cost));
        preferred.retain(|index| cheapest.equals(cost(index)));
    }
    preferred
}
