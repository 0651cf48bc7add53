//! The neighbours of this node and its latencies to targets, for its page in the dashboard.
//!
//! Cost: it reads the busy rules and at most `MAX_VISITED` targets, however many there are.

use std::collections::BTreeSet;
use std::time::Duration;

use tradewind_balancer::penalty_reason::PenaltyReason;
use tradewind_model::moment::Moment;
use tradewind_model::protocol::report_details::{
    DetourLink, MAX_LINKS, NeighbourLink, NodeLinks, ProcessStats, TargetLink,
};
use tradewind_model::reports::latency::LatencySource;
use tradewind_model::reports::summary::TrafficSummary;
use tradewind_proxy::routes::sites::Routes;

use crate::view::NodeView;

const MAX_VISITED: usize = 1_000;

/// Collects the node's neighbours, targets and detours. The targets of the rules in `summary` come
/// first.
pub(super) fn links(
    view: &NodeView,
    routes: &Routes,
    summary: &TrafficSummary,
    mut detours: Vec<DetourLink>,
    process: ProcessStats,
    now: Moment,
) -> NodeLinks {
    let neighbours = view.neighbours.iter().take(MAX_LINKS).map(|neighbour| {
        let card = &neighbour.card;
        let name = card.node.as_ref().map_or_else(|| card.address.to_string(), ToString::to_string);
        NeighbourLink { name, kind: neighbour.kind.as_str().to_owned(), rtt: neighbour.rtt }
    });

    // Visit each target once, starting with the busy rules.
    let busy = summary.traffic().filter_map(|(id, _)| routes.route(id));
    let rules = busy.chain(routes.routes().take(MAX_VISITED)).map(|route| &route.payload);
    let used = rules.flat_map(|rule| rule.upstreams.iter().map(move |it| (rule, &it.known)));
    let mut seen = BTreeSet::new();
    let distinct = used.take(MAX_VISITED).filter(|(_, known)| seen.insert(&known.endpoint.address));

    // Describe each target's latency and health.
    let mut targets = distinct.map(|(rule, known)| {
        let url = known.endpoint.address.to_string();
        // A target that has never answered has no readings.
        let row = known.cell.readings(now).map(|readings| readings.row(url.clone()));
        let latency =
            row.as_ref().and_then(|it| Duration::try_from_secs_f64(it.latency_ms / 1e3).ok());

        let cells = rule.cells();
        let cell = cells.of(&known.cell);
        let penalty = PenaltyReason::of_target(cell, now).map(|it| it.to_string());
        let failure = cell.is_failing().then(|| "the last attempt failed".to_owned());

        TargetLink {
            url,
            latency: latency.unwrap_or_default(),
            age: Duration::from_millis(row.as_ref().map_or(0, |it| it.age_ms)),
            source: row.map_or(LatencySource::Default, |it| it.source).as_str().to_owned(),
            handicap: penalty.or(failure).unwrap_or_default(),
        }
    });

    detours.truncate(MAX_LINKS);
    NodeLinks {
        detours,
        process: Some(process),
        warnings: Vec::new(),
        neighbours: neighbours.collect(),
        targets: targets.by_ref().take(MAX_LINKS).collect(),
        has_more_targets: targets.next().is_some(),
    }
}
