//! The keys `nodes`, `regions` and `distances` of the fleet document.

use std::collections::BTreeMap;
use std::time::Duration;

use tradewind_engine::traffic::fleet_traffic::FleetTraffic;
use tradewind_model::ids::NodeId;
use tradewind_model::moment::Moment;

use super::document::nodes::{Distance, NodeEntry, RegionEntry};
use super::facts::{FleetFacts, NodeRow};
use super::figures::{figures, rate, rounded};
use super::refusals;

/// Nodes that are listed.
pub(super) const NODES: usize = 200;

pub(super) fn nodes(facts: &FleetFacts<'_>) -> Vec<NodeEntry> {
    let traffic: BTreeMap<&NodeId, _> = facts.traffic.nodes(facts.now).collect();
    let wall_at = |moment| facts.wall_at(moment);
    let mut rows: Vec<&NodeRow> = facts.nodes.iter().collect();
    rows.sort_by_key(|row| (!row.needs_attention, row.state == "live", &row.region, &row.name));
    rows.truncate(NODES);
    let listed = rows.into_iter().map(|row| {
        let is_there = !matches!(row.state, "gone" | "shut_down" | "unknown");
        let heard = traffic.get(&row.name).filter(|_| is_there);
        NodeEntry {
            name: row.name.to_string(),
            region: row.region.clone(),
            state: row.state.to_owned(),
            draining: row.draining,
            detail: row.detail.clone(),
            next: row.next.clone(),
            revision: row.revision,
            program_version: row.program_version.clone(),
            last_message_at: row.last_message.map(wall_at),
            fed_by: row.fed_by.as_ref().map(|(neighbour, _)| neighbour.to_string()),
            confirmed: row.fed_by.as_ref().map(|(_, is_confirmed)| *is_confirmed),
            relay_address: row.relay_address.map(|address| address.to_string()),
            group: None,
            requests_per_second: heard
                .map(|it| rate(it.requests.answered, it.window.as_secs_f64())),
            p99_ms: heard.map(|it| it.p99_ms.map(|ms| rounded(ms, 10.0))),
        }
    });
    listed.collect()
}

pub(super) fn regions(
    facts: &FleetFacts<'_>,
    abandoned: &BTreeMap<String, u64>,
    seconds: f64,
) -> Vec<RegionEntry> {
    let mut nodes: BTreeMap<&str, [usize; 2]> = BTreeMap::new();
    for node in &facts.nodes {
        let [all, attention] = nodes.entry(&node.region).or_default();
        *all += 1;
        *attention += usize::from(node.needs_attention);
    }
    let known = &facts.overview.regions;
    let listed = nodes.into_iter().map(|(name, [nodes, attention])| {
        let (requests, latencies) = known.get(name).cloned().unwrap_or_default();
        let mut figures =
            figures(requests, abandoned.get(name).copied().unwrap_or(0), &latencies, seconds);
        refusals::add_share(&mut figures, facts.overview.refusals.regions.get(name));
        RegionEntry { name: name.to_owned(), nodes, attention, figures, ..RegionEntry::default() }
    });
    listed.collect()
}

/// The shortest round trip between each two regions.
pub(super) fn distances(traffic: &FleetTraffic, now: Moment) -> Vec<Distance> {
    let mut shortest: BTreeMap<(&str, &str), Duration> = BTreeMap::new();
    for (_, node) in traffic.nodes(now).filter(|(_, node)| !node.region.is_empty()) {
        for (to, rtt) in node.distances.iter().filter(|(to, _)| *to != node.region) {
            let held = shortest.entry((&node.region, to)).or_insert(*rtt);
            *held = (*held).min(*rtt);
        }
    }
    let listed = shortest.into_iter().map(|((from, to), rtt)| Distance {
        from: from.to_owned(),
        to: to.to_owned(),
        rtt_ms: rounded(rtt.as_secs_f64() * 1e3, 10.0),
    });
    listed.collect()
}
