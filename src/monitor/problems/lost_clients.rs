//! Reports nodes and regions that lose their clients while other nodes do not, for example because
//! a firewall has closed a port.

pub mod ended_nodes;

use std::collections::{BTreeMap, BTreeSet};

use tradewind_model::ids::NodeId;
use tradewind_model::moment::Moment;

use crate::detector::{Incident, MIN_SILENCE, second};
use crate::fleet::node_state::Severity;
use crate::fleet::problem::{ClauseRole, Finding, NextStep, named};
use crate::fleet::problem_kind::ProblemKind;
use crate::traffic::fleet_traffic::FleetTraffic;
use crate::traffic::node_row::NodeRow;
use crate::traffic::window::STEP;

/// The share of its requests that a node must lose to be reported. It is below 1, because health
/// checks and open connections remain.
const LOST_SHARE: f64 = 0.75;
/// Clients are considered to have moved to other nodes if the fleet's traffic falls by less than
/// this share of their requests.
const MISSING_SHARE: f64 = 0.5;
/// The assumed growth of the fleet's traffic while a node loses its clients, as a fraction. Without
/// this allowance, growth would hide the loss at a small node.
const GROWTH_ALLOWANCE: f64 = 0.1;
/// The number of `STEP` intervals of traffic that are compared before and after a loss of clients.
const COMPARED_STEPS: usize = 6;

/// Returns the nodes that are meant to get no clients. `is_drained` receives a node and its region.
pub fn drained_nodes(
    traffic: &FleetTraffic,
    is_drained: impl Fn(&NodeId, &str) -> bool,
    now: Moment,
) -> BTreeSet<NodeId> {
    let drained = traffic
        .nodes(now)
        .filter(|(node, it)| it.not_ready.is_some() || is_drained(node, &it.region));
    drained.map(|(node, _)| node.clone()).collect()
}

/// Returns a problem for each region in which nodes have lost their clients. Ignores the `drained`
/// nodes.
pub fn lost_clients(
    traffic: &FleetTraffic,
    drained: &BTreeSet<NodeId>,
    now: Moment,
) -> Vec<Finding> {
    let second = second(now);

    // Sort the nodes into those that have lost clients for no known reason and those that keep
    // them.
    let mut regions: BTreeMap<&str, Vec<(&NodeId, Incident)>> = BTreeMap::new();
    let mut visited = Vec::new();
    for (node, NodeRow { last: summary, watch }) in traffic.node_rows(now) {
        if drained.contains(node) || !watch.is_reporting(summary.window, second) {
            continue;
        }

        let causes = [&watch.shed, &watch.unrouted, &watch.refused_connections, &watch.unusable];
        let is_explained = || causes.iter().any(|it| it.incident(second).is_some());
        match watch.request_rate.incident(second) {
            // Wait briefly before reporting. If all nodes lose their clients, some detect it a
            // little later than others.
            Some(loss)
                if loss.lost >= LOST_SHARE
                    && second >= loss.found + MIN_SILENCE / 2
                    && !is_explained() =>
            {
                regions.entry(&summary.region).or_default().push((node, loss));
            }
            Some(_) => {}
            None => visited.push((summary.region.as_str(), watch.request_rate.last_second())),
        }
    }

    // Report a loss only if other nodes have had clients since.
    regions.retain(|_, lost| visited.iter().any(|(_, last)| *last > lost[0].1.found));
    let missing = regions.values().flatten().map(|(_, loss)| loss.rate).sum::<f64>();

    let problem = |region: &str, lost: &[(&NodeId, Incident)]| {
        let is_whole_region = lost.len() > 1
            && !region.is_empty()
            && visited.iter().all(|(other, _)| *other != region);
        let has_moved = rate_change(traffic, lost[0].1.since, now)
            .map(|it| it.before * (1.0 + GROWTH_ALLOWANCE) - it.after < missing * MISSING_SHARE);
        loss_finding(region, lost, is_whole_region, has_moved)
    };

    regions
        .iter()
        .flat_map(|(region, lost)| Finding::each(lost, |some| problem(region, some)))
        .collect()
}

/// Describes the loss at some nodes of one region. `has_moved` says whether the clients seem to
/// have moved to other nodes, and is `None` if that is unknown.
fn loss_finding(
    region: &str,
    lost: &[(&NodeId, Incident)],
    is_whole_region: bool,
    has_moved: Option<bool>,
) -> Finding {
    let loss = lost[0].1;
    let rate: f64 = lost.iter().map(|(_, loss)| loss.rate).sum();

    let mut subject = named(&Vec::from_iter(lost.iter().map(|(node, _)| node.as_str())), "nodes");
    if is_whole_region {
        subject = format!("region {region}");
    }
    let others = if has_moved == Some(true) {
        "the clients appear to have moved to other nodes"
    } else {
        "other nodes are still receiving traffic"
    };

    let text = format!("{subject}: client traffic of {rate:.1} requests/s has stopped arriving");
    let next = NextStep::advise(
        "check the firewall in front of the client ports, the load balancer and DNS",
        "tradewind top",
    );

    // Warn only if the clients are certainly missing from the whole fleet.
    let is_certain = loss.is_certain && has_moved == Some(false);
    let severity = if is_certain { Severity::Warning } else { Severity::Notice };
    let mut found = Finding::new(severity, ProblemKind::ClientsLost, text, next)
        .with(ClauseRole::Evidence, [others]);
    found.affected = if is_certain { rate } else { 0.0 };
    found.region = (!region.is_empty()).then(|| region.to_owned());
    found.with_nodes(lost.iter().map(|(node, _)| *node)).with_since(loss.began())
}

/// The fleet's requests per second around some moment.
struct RateChange {
    before: f64,
    after: f64,
    /// The standard deviation of the difference, as the variation before the moment suggests.
    noise: f64,
}

/// Compares the fleet's traffic before and after the second `since`.
fn rate_change(traffic: &FleetTraffic, since: u64, now: Moment) -> Option<RateChange> {
    let rate = |requests: u64| requests as f64 / STEP.as_secs_f64();
    let rates: Vec<f64> = traffic
        .hour(now)
        .iter()
        .map(|step| step.map_or(0.0, |it| rate(it.requests.answered)))
        .collect();
    let steps_ago = second(now) / STEP.as_secs() - since / STEP.as_secs();
    let at = rates.len().checked_sub(steps_ago as usize)?;

    // The very first step is skipped, because it is incomplete.
    let earlier = rates.get(at.saturating_sub(COMPARED_STEPS).max(1)..at)?;
    let later = rates.get(at + 1..rates.len().min(at + 1 + COMPARED_STEPS))?;
    let mean =
        |steps: &[f64]| (!steps.is_empty()).then(|| steps.iter().sum::<f64>() / steps.len() as f64);
    let (before, after) = (mean(earlier)?, mean(later)?);

    let squares: f64 = earlier.iter().map(|rate| (rate - before).powi(2)).sum();
    let variance = squares / (earlier.len() - 1).max(1) as f64;
    let noise = (variance / earlier.len() as f64 + variance / later.len() as f64).sqrt();
    Some(RateChange { before, after, noise })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tradewind_model::reports::summary::TrafficSummary;
    use tradewind_model::reports::traffic::Requests;
    use tradewind_model::samples::s;

    use super::*;

    /// After 100 s with 30 requests a second each, two nodes report these numbers.
    fn severities(after: [Option<u64>; 2], is_drained: bool) -> Vec<Severity> {
        let mut traffic = FleetTraffic::default();
        for second in 0..140 {
            for (name, later) in ["fra", "iad"].into_iter().zip(after) {
                let Some(answered) = (if second < 100 { Some(30) } else { later }) else {
                    continue;
                };
                let summary = TrafficSummary {
                    window: Duration::from_secs(1),
                    total: Requests { answered, failed: 0 },
                    ..Default::default()
                };
                traffic.add_summary(&NodeId::parse(name).unwrap(), name, &summary, s(second));
            }
        }
        lost_clients(&traffic, &drained_nodes(&traffic, |_, _| is_drained, s(140)), s(140))
            .iter()
            .map(|it| it.severity)
            .collect()
    }

    #[test]
    fn warns_about_unexplained_traffic_loss_at_one_node() {
        assert_eq!(severities([Some(30), Some(1)], false), [Severity::Warning]);
        assert_eq!(
            severities([Some(48), Some(0)], false),
            [Severity::Warning],
            "the others have grown"
        );
        assert_eq!(severities([Some(60), Some(0)], false), [Severity::Notice], "they have moved");
        assert_eq!(severities([Some(30), Some(0)], true), [], "it is drained");
        assert_eq!(severities([Some(0), Some(0)], false), [], "they have left everywhere");
        assert_eq!(severities([Some(30), None], false), [], "only its reports are missing");
    }
}
