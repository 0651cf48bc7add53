//! Makes the part of the fleet document that orchestrators and nodes have in common.
//!
//! Fields that the writing process does not know are absent. Invariant: the number of entries is
//! bounded, whatever the size of the fleet. `nodesTotal` and `rulesTotal` give the full counts.

use tradewind_model::moment::millis;
use tradewind_monitor::fleet::node_state::Severity;
use tradewind_proto::convert::Field;

use super::document::FleetDocument;
use super::document::problems::ProblemEntry;
use super::document::traffic::TrafficStats;
use super::facts::FleetFacts;
use super::history::history;
use super::selection::MAX_LISTED;
use super::stats::stats;
use super::targets::{ListedTargets, flows, region_flows, region_targets};
use super::{cache, nodes, refusals, rules, tenants};

pub fn fleet_document(facts: FleetFacts<'_>) -> FleetDocument {
    let FleetFacts { overview, traffic, now, problems, position, .. } = facts;
    let seconds = overview.covered.as_secs_f64();
    let targets = ListedTargets::choose(&facts, seconds);
    let errors = problems.iter().filter(|problem| problem.severity == Severity::Error);

    // Sum the traffic of the fleet. Leave it empty if no node has reported any.
    let unanswered = traffic.recent_unanswered(now);
    let abandoned = unanswered.regions.values().sum();
    let mut totals = stats(overview.requests, abandoned, &overview.latencies, seconds);
    refusals::add_share(&mut totals, Some(&overview.refusals.total));
    if traffic.nodes(now).next().is_none() {
        totals = TrafficStats::default();
    }

    let regions = nodes::regions(&facts, &unanswered.regions, seconds);
    let (nodes, nodes_total) = nodes::nodes(&facts, &regions);

    let document = FleetDocument {
        version: 1,
        at: facts.wall.0,
        position: position.to_wire(),
        window_ms: millis(overview.covered),
        traffic: TrafficStats {
            traffic_unknown: !regions.is_empty()
                && regions.iter().all(|it| it.stats.traffic_unknown),
            ..totals
        },
        healthy: Some(errors.count() == 0),
        problems: problems
            .iter()
            .take(MAX_LISTED)
            .map(|one| ProblemEntry::of(one, |at| facts.wall_at(at)))
            .collect(),
        regions,
        region_flows: region_flows(overview, seconds),
        region_targets: region_targets(overview, seconds),
        flows: flows(overview, &targets, seconds),
        distances: nodes::distances(traffic, now),
        detours: nodes::detours(&facts),
        nodes,
        nodes_total,
        rules: rules::rules(&facts, &targets, &unanswered, seconds),
        rules_total: facts.rules_total,
        targets_total: targets.total,
        targets: targets.entries,
        history: history(&facts),
        refusals: refusals::reasons(&overview.refusals, seconds),
        tenants: tenants::tenants(traffic.tenant_usage(now)),
        cache: cache::cache(traffic, now, seconds),
        cluster: facts.cluster,
        source: facts.source,
        changes: facts.changes,
        ..FleetDocument::default()
    };

    FleetDocument { traffic_tone: Some(refusals::traffic_tone(&document).to_owned()), ..document }
}

#[cfg(test)]
#[path = "tests/writer.rs"]
mod tests;
