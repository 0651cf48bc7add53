//! The keys `targets`, `flows` and `regionFlows` of the fleet document.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use tradewind_engine::problems::target_problems::faults;
use tradewind_engine::traffic::overview::{Overview, TargetOverview, TargetState};
use tradewind_model::reports::traffic::{Attempts, share};
use tradewind_model::rule::TargetAddress;

use super::document::traffic::{Flow, RegionFlow, TargetEntry};
use super::facts::FleetFacts;
use super::figures::{quantile_ms, rate, rounded};

/// Targets that are listed.
const TARGETS: usize = 300;

/// The targets in the document: flows and rules name them by their place.
pub(super) struct Targets<'a> {
    chosen: Vec<(&'a TargetAddress, &'a TargetOverview)>,
    pub(super) places: BTreeMap<&'a TargetAddress, usize>,
}

impl<'a> Targets<'a> {
    /// Those in trouble and the busiest, by region.
    pub(super) fn choose(overview: &'a Overview) -> Targets<'a> {
        let mut chosen: Vec<_> = overview.targets.iter().collect();
        if chosen.len() > TARGETS {
            let is_fine = |target: &TargetOverview| target.state < TargetState::Draining;
            chosen.sort_by_key(|(_, of)| (is_fine(of), Reverse(of.attempts.total())));
            chosen.truncate(TARGETS);
        }
        chosen.sort_by_key(|(address, of)| (&of.region, *address));
        let numbered = chosen.iter().enumerate();
        let places = numbered.map(|(place, (address, _))| (*address, place)).collect();
        Targets { chosen, places }
    }

    pub(super) fn listed(&self, facts: &FleetFacts<'_>, seconds: f64) -> Vec<TargetEntry> {
        let faults = faults(facts.overview, facts.traffic, facts.rules, facts.now);
        let listed = self.chosen.iter().map(|(address, of)| TargetEntry {
            url: address.to_string(),
            region: of.region.clone(),
            rules: of.rules,
            requests_per_second: rate(of.attempts.total(), seconds),
            state: of.state.as_str().to_owned(),
            detail: of.state.detail(),
            fault: faults.get(address).map(|fault| fault.text.clone()),
            since: faults.get(address).and_then(|fault| fault.since).map(|at| facts.wall_at(at)),
        });
        listed.collect()
    }
}

pub(super) fn flows(overview: &Overview, targets: &Targets<'_>, seconds: f64) -> Vec<Flow> {
    let mut totals: BTreeMap<&str, u64> = BTreeMap::new();
    for ((region, _), (attempts, _)) in &overview.flows {
        *totals.entry(region).or_default() += attempts.total();
    }
    let listed = overview.flows.iter().filter_map(|((region, address), (attempts, latencies))| {
        let target = *targets.places.get(address)?;
        let total = totals.get(region.as_str()).copied().unwrap_or_default();
        Some(Flow {
            region: region.clone(),
            target,
            share: rounded(share(attempts.total(), total), 1e4),
            requests_per_second: rate(attempts.total(), seconds),
            failed_share: rounded(share(attempts.unsuccessful(), attempts.total()), 1e4),
            latency_ms: quantile_ms(latencies, 0.5),
            p99_ms: quantile_ms(latencies, 0.99),
        })
    });
    listed.collect()
}

/// These also cover the targets that are not listed.
pub(super) fn region_flows(overview: &Overview, seconds: f64) -> Vec<RegionFlow> {
    let mut sums: BTreeMap<(&str, &str), Attempts> = BTreeMap::new();
    for ((from, address), (attempts, _)) in &overview.flows {
        if let Some(target) = overview.targets.get(address) {
            sums.entry((from, &target.region)).or_default().add(*attempts);
        }
    }
    let listed = sums.into_iter().map(|((from, to), attempts)| RegionFlow {
        from: from.to_owned(),
        to: to.to_owned(),
        requests_per_second: rate(attempts.total(), seconds),
        failed_share: rounded(share(attempts.unsuccessful(), attempts.total()), 1e4),
    });
    listed.collect()
}
