//! Finds nodes that lack CPU time. All targets seem slow to such a node, so the node is blamed
//! instead of the targets.

use std::collections::BTreeMap;

use tradewind_model::ids::{NodeId, RuleId};
use tradewind_model::moment::Moment;
use tradewind_model::reports::fault_locations::Dimension;

use crate::detector::second;
use crate::fault_locations::locator::SymptomLocation;
use crate::fleet::node_state::Severity;
use crate::fleet::problem::{ClauseRole, Finding, named};
use crate::fleet::problem_kind::ProblemKind;
use crate::traffic::fleet_traffic::FleetTraffic;

pub(super) const ADVICE: &str = "add cores to the node, raise its CPU limit, or add nodes";

/// Returns a cause such as `fra1 lacks CPU time` if the bad requests of a rule occur at starved
/// nodes.
pub(super) fn of_rule(
    traffic: &FleetTraffic,
    id: &RuleId,
    location: &SymptomLocation<'_>,
    now: Moment,
) -> Option<String> {
    // Do not blame the nodes if one path or target stands out, because a lack of CPU time hits all
    // alike.
    if location.path_or_host().is_some() || location.server().is_some() {
        return None;
    }

    let is_at_location = |node: &NodeId| {
        location.value(Dimension::Node).is_none_or(|it| it == node.as_str())
            && location
                .value(Dimension::Region)
                .is_none_or(|it| traffic.nodes.get(node).is_some_and(|row| row.last.region == it))
    };
    let origins =
        traffic.recent_origins(id, now).into_iter().filter(|(node, _)| is_at_location(node));
    let starved = if_prevailing(traffic, origins.map(|(node, it)| (node, it.requests)), now);
    (!starved.is_empty()).then(|| text(&starved))
}

/// Returns the starved nodes of each region in which they handle most requests, and therefore
/// dominate the measured latencies.
pub(super) fn by_region(traffic: &FleetTraffic, now: Moment) -> BTreeMap<&str, Vec<&NodeId>> {
    let mut regions: BTreeMap<&str, Vec<_>> = BTreeMap::new();
    for (node, last) in traffic.nodes(now) {
        regions.entry(&last.region).or_default().push((node, last.requests.answered + 1));
    }

    let starved =
        regions.into_iter().map(|(region, nodes)| (region, if_prevailing(traffic, nodes, now)));
    starved.filter(|(_, nodes)| !nodes.is_empty()).collect()
}

pub(super) fn finding(nodes: &[&NodeId]) -> Finding {
    Finding::new(Severity::Warning, ProblemKind::NodeLacksCpu, text(nodes), ADVICE)
        .with(
            ClauseRole::Evidence,
            ["a traffic thread is saturated or waiting for a core, which makes targets appear \
                slow"],
        )
        .with_nodes(nodes.iter().copied())
}

/// Returns the starved nodes among `nodes` if they handle at least half of the requests, and
/// otherwise no nodes.
fn if_prevailing<'a>(
    traffic: &FleetTraffic,
    nodes: impl IntoIterator<Item = (&'a NodeId, u64)>,
    now: Moment,
) -> Vec<&'a NodeId> {
    let is_starved =
        |node| traffic.nodes.get(node).is_some_and(|row| row.watch.lacks_cpu(second(now)));
    let (starved, others): (Vec<_>, Vec<_>) =
        nodes.into_iter().partition(|(node, _)| is_starved(*node));

    let requests =
        |nodes: &[(&NodeId, u64)]| nodes.iter().map(|(_, requests)| requests).sum::<u64>();
    if requests(&starved) < requests(&others) {
        return Vec::new();
    }
    starved.into_iter().map(|(node, _)| node).collect()
}

fn text(nodes: &[&NodeId]) -> String {
    let verb = if nodes.len() == 1 { "is" } else { "are" };
    format!(
        "{} {verb} short of CPU",
        named(&Vec::from_iter(nodes.iter().map(|it| it.as_str())), "nodes")
    )
}
