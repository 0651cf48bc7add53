//! The state of each relay of a fleet, from its own stream and from what other nodes report about it.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use tradewind_model::ids::NodeId;
use tradewind_model::moment::Moment;
use tradewind_model::words;

use super::relay_regions::relay_address;
use crate::fleet::followers::{Follower, Followers};
use crate::fleet::problem::named;
use crate::traffic::fleet_traffic::FleetTraffic;

words! {
    /// The state of a relay, ordered from best to worst.
    pub enum RelayCondition {
        /// No node reports a problem with the relay.
        Live = "live",
        /// The relay is being taken out of service.
        Draining = "draining",
        /// The relay has shut down, or has lost its orchestrator.
        Gone = "gone",
        /// The relay is connected to an orchestrator, but some nodes cannot connect to the relay.
        Unreachable = "unreachable",
    }
}

/// The identity and state of one relay.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RelayOverview {
    /// The name of the relay.
    pub node: NodeId,
    /// The region into which the relay forwards requests.
    pub region: String,
    /// The relay's `--relay-listen` address.
    pub address: SocketAddr,
    /// The state of the relay.
    pub state: RelayCondition,
    /// An explanation of the state for operators. Empty if nothing is wrong.
    pub detail: String,
}

/// All relays, the worst first.
pub fn relay_overviews(
    followers: &Followers,
    traffic: &FleetTraffic,
    now: Moment,
) -> Vec<RelayOverview> {
    let mut missed_by: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (node, summary) in traffic.nodes(now) {
        for relay in summary.relay_problems.iter().flat_map(|problem| &problem.unreachable) {
            missed_by.entry(&relay.node).or_default().push(node.as_str());
        }
    }

    let overview = |relay: &Follower| {
        let address = relay_address(relay)?;
        let node = relay.hello.node.clone();
        let region = relay.hello.region.clone();
        let (state, detail) = condition(relay, missed_by.get(node.as_str()));
        Some(RelayOverview { node, region, address, state, detail })
    };

    let mut relays: Vec<RelayOverview> = followers.iter().filter_map(overview).collect();
    relays.sort_by_key(|relay| (std::cmp::Reverse(relay.state), relay.region.clone()));
    relays
}

/// Counts, for each region, the nodes that need the region's targets but cannot reach them over any
/// relay.
pub fn cut_off_nodes(traffic: &FleetTraffic, now: Moment) -> BTreeMap<&str, usize> {
    let mut counts = BTreeMap::new();
    let problems = traffic.nodes(now).flat_map(|(_, summary)| &summary.relay_problems);
    for problem in problems.filter(|problem| problem.fault.blocks_requests()) {
        *counts.entry(problem.region.as_str()).or_default() += 1;
    }
    counts
}

fn condition(relay: &Follower, missed_by: Option<&Vec<&str>>) -> (RelayCondition, String) {
    if relay.shut_down {
        (RelayCondition::Gone, "the relay has shut down".to_owned())
    } else if relay.stream.is_none() {
        (RelayCondition::Gone, "the relay is not connected to an orchestrator".to_owned())
    } else if let Some(nodes) = missed_by {
        (
            RelayCondition::Unreachable,
            format!("{} cannot connect to the relay", named(nodes, "nodes")),
        )
    } else if relay.report.as_ref().is_some_and(|report| report.draining) {
        (RelayCondition::Draining, "nodes prefer other relays in the region".to_owned())
    } else {
        (RelayCondition::Live, String::new())
    }
}
