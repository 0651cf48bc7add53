//! The demo's regions, distances, addresses and rules.

use std::net::SocketAddr;
use std::time::Duration;

use tradewind_client::failure::CommandFailure;

use super::clients::READY_PATH;
use crate::lab::distances::SimulatedDistances;
use crate::lab::ports::free_ports;

/// A site with compression, a password and a rate limit. The demo in containers uses the same site.
const SITE: &str = include_str!("../../../../docs/examples/demo-site.yaml");
/// The beginning of a rule with a cache. Its targets are appended later, and are all in the last
/// region, far from most nodes.
const NEWS_RULE: &str = "- id: news
  data:
    match: { any: [{ path: { prefix: /news } }] }
    filters: [{ cache: {} }]
    targets:
";
/// The beginning of a rule whose targets are in the last region, and are reached over that region's
/// relay.
const ORDERS_RULE: &str = "- id: orders
  data:
    match: { any: [{ path: { prefix: /orders } }] }
    targets:
";
/// The beginning of a rule with all targets, of which those outside the first region replay writes.
const CART_RULE: &str = "- id: cart
  data:
    match: { any: [{ path: { prefix: /cart } }] }
    filters: [{ replay: { rules: { primary: cart-primary } } }]
    targets:
";
/// The beginning of the rule that gets those writes. Its targets are in the first region.
const CART_PRIMARY_RULE: &str = "- id: cart-primary
  data:
    internal: { from: [cart] }
    targets:
";
pub(super) const REGIONS: [&str; 3] = ["fra", "iad", "sin"];
/// The round-trip times between the regions, in milliseconds.
const RTT: [(&str, &str, u64); 3] = [("fra", "iad", 88), ("fra", "sin", 160), ("iad", "sin", 220)];
pub(super) const NODES_PER_REGION: usize = 3;
pub(super) const TARGETS_PER_REGION: usize = 2;
const NODES: usize = REGIONS.len() * NODES_PER_REGION;
const TARGETS: usize = REGIONS.len() * TARGETS_PER_REGION;

/// The listen addresses of the demo.
pub(super) struct DemoAddresses {
    pub(super) grpc: SocketAddr,
    pub(super) http: SocketAddr,
    /// Where each node reaches the orchestrator.
    pub(super) gates: Vec<SocketAddr>,
    pub(super) traffic: Vec<SocketAddr>,
    pub(super) peers: Vec<SocketAddr>,
    pub(super) targets: Vec<SocketAddr>,
    /// The relay address of each region, which belongs to the region's first node.
    pub(super) relays: Vec<SocketAddr>,
}

impl DemoAddresses {
    /// The ports that the documentation names.
    pub(super) fn usual() -> DemoAddresses {
        let ports =
            (7400..).take(2 + NODES).chain((8081..).take(NODES)).chain((7501..).take(NODES));
        let all: Vec<SocketAddr> = ports
            .chain((9001..).take(TARGETS))
            .chain((7601..).take(REGIONS.len()))
            .map(|port| SocketAddr::from(([127, 0, 0, 1], port)))
            .collect();
        DemoAddresses::at(&all)
    }

    /// Free ports, so that a check does not collide with a running demo.
    pub(super) fn anywhere() -> Result<DemoAddresses, CommandFailure> {
        Ok(DemoAddresses::at(&free_ports::<{ 2 + 3 * NODES + TARGETS + REGIONS.len() }>()?))
    }

    fn at(all: &[SocketAddr]) -> DemoAddresses {
        let (gates, others) = all[2..].split_at(NODES);
        let (nodes, targets) = others.split_at(2 * NODES);
        let (traffic, peers) = nodes.split_at(NODES);
        let (targets, relays) = targets.split_at(TARGETS);

        DemoAddresses {
            grpc: all[0],
            http: all[1],
            gates: gates.to_vec(),
            traffic: traffic.to_vec(),
            peers: peers.to_vec(),
            targets: targets.to_vec(),
            relays: relays.to_vec(),
        }
    }

    pub(super) fn distances(&self) -> SimulatedDistances {
        let mut distances = SimulatedDistances::default();
        for (a, b, ms) in RTT {
            distances.set(a, b, Duration::from_millis(ms));
        }

        for (all, each) in [(&self.targets, TARGETS_PER_REGION), (&self.peers, NODES_PER_REGION)] {
            for (index, at) in all.iter().enumerate() {
                distances.set_region(&at.to_string(), REGIONS[index / each]);
            }
        }
        for at in self.gates.iter().chain([&self.grpc]) {
            distances.set_region(&at.to_string(), REGIONS[0]);
        }

        distances
    }

    pub(super) fn rules(&self) -> String {
        let last_region = TARGETS - TARGETS_PER_REGION..TARGETS;
        let mut text = String::new();
        for (rule, targets, via) in [
            ("- id: demo\n  data:\n    targets:\n", 0..TARGETS, ""),
            (NEWS_RULE, last_region.clone(), ""),
            (ORDERS_RULE, last_region, ", via: region"),
            (CART_RULE, 0..TARGETS, ""),
            (CART_PRIMARY_RULE, 0..TARGETS_PER_REGION, ""),
        ] {
            text.push_str(rule);
            for index in targets {
                let (at, region) = (self.targets[index], REGIONS[index / TARGETS_PER_REGION]);
                text.push_str(&format!(
                    "      - {{ url: \"http://{at}\", region: {region}{via} }}\n"
                ));
            }
        }

        let matching = format!("{{ any: [{{ path: {{ exact: {READY_PATH} }} }}] }}");
        text.push_str(&format!("- id: ready\n  data: {{ match: {matching}, ready: {{}} }}\n"));
        text + SITE
    }
}

/// Returns the indexes of all nodes, sorted by distance from the node `home`. Each node of a region
/// prefers a different node of the next region, which spreads the load.
pub(super) fn by_distance_from(home: usize) -> Vec<usize> {
    let own = REGIONS[home / NODES_PER_REGION];
    let mut nodes: Vec<usize> = (0..NODES).collect();
    nodes.sort_by_key(|index| {
        let other = REGIONS[index / NODES_PER_REGION];
        let pair = RTT.iter().find(|(a, b, _)| [(*a, *b), (*b, *a)].contains(&(own, other)));
        (pair.map_or(0, |(.., ms)| *ms), (index + NODES - home) % NODES_PER_REGION)
    });
    nodes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn demo_clients_try_nearest_region_first() {
        assert_eq!(by_distance_from(0), [0, 1, 2, 3, 4, 5, 6, 7, 8]);
        assert_eq!(by_distance_from(7), [7, 8, 6, 1, 2, 0, 4, 5, 3]);
    }
}
