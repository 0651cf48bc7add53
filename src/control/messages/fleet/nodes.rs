//! The keys `nodes`, `regions` and `distances` of the fleet document.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tradewind_model::moment::{Moment, millis};
use tradewind_model::protocol::report_details::{DetourLink, NeighbourLink};
use tradewind_monitor::fleet::node_state::NodeState::{Behind, Gone, Live, ShutDown, Silent};
use tradewind_monitor::problems::detour_problems::detours_by_regions;
use tradewind_monitor::traffic::fleet_traffic::FleetTraffic;
use tradewind_rules::word::Word;

use super::document::nodes::ShownState::{self, Assessed};
use super::document::nodes::{
    Detour, Distance, FeedSource, LatencyEntry, Links, NeighbourEntry, NodeEntry, ProcessEntry,
    RegionEntry,
};
use super::facts::FleetFacts;
use super::refusals;
use super::stats::{is_failing, rate, rounded, rounded_ms, stats};

/// The largest number of nodes in a region for which the dashboard still draws each node
/// (`picture.js`).
const MAX_SMALL_REGION: usize = 12;

/// Returns the nodes to list, and the total number of nodes that match the selection.
pub(super) fn nodes(facts: &FleetFacts<'_>, regions: &[RegionEntry]) -> (Vec<NodeEntry>, usize) {
    let traffic: BTreeMap<&str, _> =
        facts.traffic.nodes(facts.now).map(|(node, it)| (node.as_str(), it)).collect();
    let small = regions.iter().filter(|region| region.nodes <= MAX_SMALL_REGION);
    let small: BTreeSet<&String> = small.map(|region| &region.name).collect();

    // Select the nodes. List those that need attention first, and prefer small regions.
    let is_selected =
        |row: &&NodeEntry| facts.selection.includes(row.name.as_str(), || search_text(row));
    let mut rows: Vec<&NodeEntry> = facts.nodes.iter().filter(is_selected).collect();
    rows.sort_by_key(|row| {
        let is_in_large_region = !small.contains(&row.region);
        let is_live = row.state == Assessed(Live);
        (!row.needs_attention, is_live, is_in_large_region, &row.region, &row.name)
    });

    // Add each node's traffic, and the details that the selection asks for.
    let entries = rows.iter().map(|row| {
        let is_absent =
            matches!(row.state.known(), Some(Assessed(Gone | ShutDown) | ShownState::Unknown));
        let is_there = !is_absent || row.fed_by.is_some();
        let heard = if is_there { traffic.get(&*row.name) } else { None };
        let names = || neighbours(row).iter().map(|link| link.name.clone()).collect();

        NodeEntry {
            requests_per_second: heard
                .map(|it| rate(it.requests.answered, it.window.as_secs_f64())),
            p99_ms: heard.map(|it| it.p99_ms.map(|ms| rounded(ms, 10.0))),
            failed_share: heard.map(|it| rounded(it.requests.failed_share(), 1e5)),
            failing: heard.is_some_and(|it| is_failing(it.requests.failed, it.requests.answered)),
            condition: condition(row),
            neighbours: small.contains(&row.region).then(names),
            links: if facts.selection.is_detailed() { links(row, facts) } else { None },
            addresses: if facts.selection.is_detailed() { row.addresses.clone() } else { None },
            ..NodeEntry::clone(row)
        }
    });

    (facts.selection.first_nodes(entries), rows.len())
}

fn condition(row: &NodeEntry) -> Word<ShownState> {
    let is_fed = row.feed == Some(FeedSource::Neighbour.into());
    match row.state.known() {
        Some(Assessed(Live | Behind | Silent | Gone)) if is_fed => ShownState::Fed.into(),
        Some(Assessed(Silent | Gone)) if row.group.is_some() => ShownState::Lost.into(),
        _ => row.state.clone(),
    }
}

/// Returns the text that a search for nodes matches. The region is in brackets, so that a search
/// can select exactly one region.
fn search_text(row: &NodeEntry) -> String {
    let NodeEntry { name, region, program_version, .. } = row;
    let group = row.group.as_deref().unwrap_or_default();
    format!("{name} [{region}] {group} {} {program_version}", condition(row)).to_lowercase()
}

/// Returns the neighbours that a node has reported. A stopped node has none, although its last
/// report is kept.
fn neighbours(row: &NodeEntry) -> &[NeighbourLink] {
    match &row.reported_links {
        Some((_, links)) if row.feed != Some(FeedSource::None.into()) => &links.neighbours,
        _ => &[],
    }
}

fn links(row: &NodeEntry, facts: &FleetFacts<'_>) -> Option<Links> {
    let (at, links) = row.reported_links.as_ref()?;

    let neighbours = links.neighbours.iter().map(|link| {
        let known = facts.nodes.iter().find(|other| other.name.as_str() == link.name);
        NeighbourEntry {
            name: link.name.clone(),
            kind: link.kind.clone(),
            rtt_ms: link.rtt.map(rounded_ms),
            region: known.map(|other| other.region.clone()),
            condition: known.map(condition),
        }
    });

    let targets = links.targets.iter().map(|link| LatencyEntry {
        url: link.url.clone(),
        latency_ms: rounded_ms(link.latency),
        age_ms: millis(link.age),
        source: link.source.clone(),
        handicap: link.handicap.clone(),
    });

    Some(Links {
        at: facts.wall_at(*at),
        neighbours: neighbours.collect(),
        targets: targets.collect(),
        more_targets: links.has_more_targets,
        process: links.process.map(|process| ProcessEntry {
            started_at: facts.wall_at(*at).saturating_sub(millis(process.uptime)),
            memory_bytes: process.memory,
            memory_limit_bytes: process.memory_limit,
            connections: process.connections,
        }),
    })
}

pub(super) fn regions(
    facts: &FleetFacts<'_>,
    abandoned: &BTreeMap<String, u64>,
    seconds: f64,
) -> Vec<RegionEntry> {
    let region_of: BTreeMap<&str, &String> =
        facts.nodes.iter().map(|node| (node.name.as_str(), &node.region)).collect();

    // Count the nodes of each region, their conditions, and their neighbours by region.
    let mut regions: BTreeMap<&str, RegionEntry> = BTreeMap::new();
    for node in &facts.nodes {
        let region = regions.entry(&node.region).or_default();
        region.nodes += 1;
        region.attention += usize::from(node.needs_attention);
        region.current += usize::from(node.revision >= Some(facts.position.revision.0));
        *region.conditions.entry(condition(node).to_string()).or_default() += 1;
        for other in neighbours(node).iter().filter_map(|link| region_of.get(&*link.name)) {
            *region.links.entry((*other).clone()).or_default() += 1;
        }
    }

    // Add the traffic of each region.
    let known = &facts.overview.regions;
    let reporting: BTreeSet<&str> =
        facts.traffic.nodes(facts.now).map(|(_, it)| it.region.as_str()).collect();

    let listed = regions.into_iter().map(|(name, region)| {
        let (requests, latencies) = known.get(name).cloned().unwrap_or_default();
        let mut stats =
            stats(requests, abandoned.get(name).copied().unwrap_or(0), &latencies, seconds);
        refusals::add_share(&mut stats, facts.overview.refusals.regions.get(name));
        stats.traffic_unknown =
            !reporting.contains(name) && region.conditions.keys().any(|it| it != ShutDown.as_str());
        RegionEntry { name: name.to_owned(), stats, ..region }
    });
    listed.collect()
}

/// Returns the shortest round-trip time for each pair of regions.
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
        rtt_ms: rounded_ms(rtt),
    });
    listed.collect()
}

/// Lists the detours through a third region that running nodes take, one for each pair of regions.
pub(super) fn detours(facts: &FleetFacts<'_>) -> Vec<Detour> {
    const MAX_DETOURS: usize = 100;
    let reporting: BTreeSet<_> =
        facts.traffic.nodes(facts.now).map(|(node, _)| node.as_str()).collect();
    let running = facts.nodes.iter().filter(|node| reporting.contains(&*node.name));
    let links = running.filter_map(|node| Some((&*node.region, &*node.reported_links.as_ref()?.1)));

    let detour = |((from, to), link): ((&str, &str), &DetourLink)| Detour {
        from: from.to_owned(),
        to: to.to_owned(),
        through: link.through.clone(),
    };
    detours_by_regions(links).into_iter().map(detour).take(MAX_DETOURS).collect()
}
