//! Explains the choice between targets: what each locality and target costs at this moment, and the
//! part of the requests that it gets.
//!
//! Chooses no target and changes no estimate.

use tradewind_model::moment::Moment;
use tradewind_model::reports::latency::Availability;
use tradewind_model::rule::Balance;

use super::choose::by_latency::Cheapest;
use super::choose::eligible::{Eligible, answering};
use super::choose::levels::Levels;
use super::choose::localities::Localities;
use super::choose::narrow::BalanceChoice;
use super::choose::pick::{Candidate, Criteria};
use super::estimate::Cost;
use super::state::selector::Selector;

/// The current costs and traffic shares of a rule's targets and localities.
#[derive(Clone, Debug, PartialEq)]
pub struct BalanceExplanation {
    /// The targets, in the rule's order.
    pub targets: Vec<Explained>,
    /// The localities of the eligible targets. Empty unless the rule chooses among several targets
    /// by latency.
    pub places: Vec<ExplainedLocality>,
}

/// The current cost and traffic share of a locality.
#[derive(Clone, Debug, PartialEq)]
pub struct ExplainedLocality {
    /// The indexes of the locality's targets.
    pub targets: Vec<usize>,
    /// The sum of the targets' shares.
    pub share: f64,
    /// The cost of the next request at this locality.
    pub cost: Cost,
    /// The open requests at the target that would receive the next request.
    pub open_requests: u32,
    /// Whether the service time is a default, because the locality has had too few requests lately.
    pub is_time_assumed: bool,
    /// Whether the round trip is a default or a hint.
    pub is_distance_assumed: bool,
    /// Whether the targets are those in the node's zone.
    pub is_own_zone: bool,
}

/// The current state, cost and traffic share of a target.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Explained {
    /// Whether the target may receive requests.
    pub availability: Availability,
    /// The target's share of the requests, from 0.0 to 1.0. It is 0 while the target is not in use.
    ///
    /// Under the latency policy, this is the recently measured share, or the expected share if
    /// there were no requests.
    pub share: f64,
    /// The cost of a request at the target, with its components.
    pub cost: Cost,
    /// The network round trip.
    pub net_ms: f64,
    /// Attempts without a response head.
    pub in_flight: u32,
    /// Whether only other nodes have measured the target's speed.
    pub is_from_peers: bool,
}

/// Explains the current state of each target. `levels` is `None` if all targets of the rule have
/// the same level.
pub fn explain(
    criteria: Criteria<'_>,
    levels: Option<&Levels>,
    candidates: &[Candidate<'_>],
    selector: &Selector,
    now: Moment,
) -> BalanceExplanation {
    // Describe each target, at first without a share.
    let explained = |candidate @ Candidate { cell, .. }: &Candidate<'_>| {
        let availability = candidate.availability(now);
        let net_ms = cell.net_ms();
        let cost = cell.own_estimate(now).cost();
        let (in_flight, is_from_peers) = (cell.in_flight(), cell.is_from_peers());
        Explained { availability, share: 0.0, cost, net_ms, in_flight, is_from_peers }
    };
    let targets = candidates.iter().map(explained).collect();
    let mut explanation = BalanceExplanation { targets, places: Vec::new() };

    // Leave out the targets on trial by passing them as already tried. A trial is a single request,
    // and not a share of the traffic.
    let is_on_trial =
        |index: &usize| explanation.targets[*index].availability == Availability::HalfOpen;
    let on_trial: Vec<usize> = (0..candidates.len()).filter(is_on_trial).collect();
    let Ok(choice) = BalanceChoice::new(criteria, levels, candidates, &on_trial, now) else {
        return explanation;
    };

    // Divide the share of each set among its targets: by locality under the latency policy, and
    // otherwise by weight.
    for (set, share) in choice.shares() {
        let eligible = choice.narrow(set, false);
        if *criteria.balance == Balance::Latency && candidates.len() > 1 {
            explanation.add_localities(&eligible, selector, share);
            continue;
        }

        let is_first = *criteria.balance == Balance::First;
        let used = answering(if is_first { eligible.first_name() } else { &eligible.targets });
        let used = used.iter().map(|(index, _)| *index);
        let total: f64 = used.clone().map(|index| eligible.weight(index)).sum();
        for index in used {
            explanation.targets[index].share = share * eligible.weight(index) / total;
        }
    }

    explanation
}

impl BalanceExplanation {
    /// Adds the localities of a set that receives `share` of the traffic.
    ///
    /// The share of each target blends its recent requests with its expected share, which weighs as
    /// much as one request.
    fn add_localities(&mut self, eligible: &Eligible<'_>, selector: &Selector, share: f64) {
        let now = eligible.now;
        let cell = |index: usize| eligible.candidates[index].cell;
        let localities = Localities::survey(eligible, selector, |all, factors| {
            all.iter().copied().min_by_key(|&index| {
                (cell(index).errors(now).certain > 0.0, factors.of(index) > 1.0, cell(index).open())
            })
        });

        // Find the targets that would receive the next request.
        let cheapest = Cheapest::of(&localities);
        let mut in_use = localities.best_targets(|at| cheapest.includes(&localities.offers[at]));
        in_use.retain(|index| localities.factors.of(*index) == 1.0);
        if in_use.is_empty() {
            in_use = eligible.usable().collect();
        }

        // Compute their expected shares from their weights.
        let total: f64 = in_use.iter().map(|index| eligible.weight(*index)).sum();
        let mut expected = vec![0.0; self.targets.len()];
        for index in &in_use {
            expected[*index] = eligible.weight(*index) / total;
        }

        // Describe each locality, blending the expected shares with its recent requests.
        let requests: f64 =
            localities.offers.iter().map(|it| it.locality.requests.count(now)).sum();
        for (at, offer) in localities.offers.iter().enumerate() {
            let members = localities.members().filter(|(.., offer)| *offer == at);
            let targets: Vec<usize> = members.map(|(index, ..)| index).collect();

            // Divide the locality's requests among its targets, in proportion to their own counts.
            // Those counts cannot be used directly, because they include other rules.
            let count = |index: &usize| cell(*index).address.requests.count(now);
            let count_sum = targets.iter().map(count).sum::<f64>().max(f64::MIN_POSITIVE);
            for index in &targets {
                let received = offer.locality.requests.count(now) * (count(index) / count_sum);
                self.targets[*index].share =
                    share * (received + expected[*index]) / (requests + 1.0);
                self.targets[*index].cost = localities.estimate(*index, at).cost();
            }

            self.places.push(ExplainedLocality {
                share: targets.iter().map(|index| self.targets[*index].share).sum(),
                cost: offer.estimate.cost(),
                open_requests: offer.estimate.in_flight,
                is_time_assumed: offer.estimate.is_assumed,
                is_distance_assumed: cell(offer.target).address.distance.measured().is_none(),
                is_own_zone: offer.locality.location.is_own_zone,
                targets,
            });
        }
    }
}
