//! The overlay holds together: near neighbours alone make islands, a few random ones join them.

use std::collections::BTreeSet;

use tradewind_model::protocol::peer::NeighbourKind;
use tradewind_replication::config::Topology;
use tradewind_test_support::sized;

use super::seed;
use super::simulation::{Options, SECOND, SimulatedFleet, address, index_of};

/// Nodes that can be reached from the first over chosen neighbours, in either direction.
fn island_of_first(sim: &SimulatedFleet) -> usize {
    let mut links: Vec<BTreeSet<usize>> = vec![BTreeSet::new(); sim.nodes.len()];
    for (index, engine) in sim.alive() {
        for neighbour in engine.neighbours() {
            if neighbour.kind != NeighbourKind::Inbound {
                let other = index_of(neighbour.card.address);
                links[index].insert(other);
                links[other].insert(index);
            }
        }
    }
    let mut seen = BTreeSet::from([0]);
    let mut edge = vec![0];
    while let Some(index) = edge.pop() {
        for other in &links[index] {
            if seen.insert(*other) {
                edge.push(*other);
            }
        }
    }
    seen.len()
}

fn settled(nodes: usize, near: usize, far: usize, usual: u64) -> SimulatedFleet {
    let options =
        Options { nodes, cities: nodes / 25, near, far, orchestrators: 0, ..Options::default() };
    let mut sim = SimulatedFleet::new(options, seed(usual));
    sim.start_all();
    sim.run(SECOND * 60);
    sim
}

#[test]
#[ignore = "nightly: needs an optimised build"]
fn nightly_overlay_splits_without_distant_neighbours() {
    let sim = settled(200, 5, 0, 21);
    let size = island_of_first(&sim);
    assert!(size < 200, "the fault that far neighbours exist for: {size} of 200 in one island");
}

#[test]
fn distant_neighbours_keep_large_fleet_connected() {
    let nodes = sized(75, 200);
    let sim = settled(nodes, 5, 2, 21);

    assert_eq!(island_of_first(&sim), nodes);

    let mut near_local = 0u32;
    let mut near_all = 0u32;
    for (index, engine) in sim.alive() {
        let neighbours = engine.neighbours();
        assert!(neighbours.len() <= tradewind_model::limits::NEIGHBOURS, "in-degree is capped");
        for neighbour in neighbours.iter().filter(|n| n.kind == NeighbourKind::Near) {
            near_all += 1;
            let other = index_of(neighbour.card.address);
            near_local += u32::from(sim.nodes[other].city == sim.nodes[index].city);
        }
        let far = neighbours.iter().filter(|n| n.kind == NeighbourKind::Far);
        assert!(far.count() >= 1, "n{index} has far neighbours");
    }

    assert!(near_all as usize >= nodes * 4, "near neighbours were found: {near_all}");
    let share = f64::from(near_local) / f64::from(near_all);
    assert!(share > 0.9, "near ones are in the same city: {share:.2}");
}

#[test]
#[ignore = "slow"]
fn orchestrator_connects_isolated_regions() {
    const CITIES: usize = 3;
    // In a large region all slots are taken, so the link waits for the next far neighbour.
    for (nodes, seconds) in [(6, 30), (30, 165)] {
        let options = Options { nodes, cities: CITIES, ..Options::default() };
        let mut sim = SimulatedFleet::new(options, seed(23));
        sim.nodes.iter_mut().for_each(|node| node.config.seeds = vec![address(node.city)]);
        sim.set_authority(false);
        sim.start_all();
        sim.run(SECOND * 5);
        assert_eq!(island_of_first(&sim), nodes / CITIES, "each seed knows only its region");
        sim.set_authority(true);
        sim.run(SECOND * seconds);
        assert_eq!(island_of_first(&sim), nodes);
    }
}

#[test]
fn fixed_topology_uses_only_configured_neighbours() {
    let options = Options { nodes: 6, ..Options::default() };
    let mut sim = SimulatedFleet::new(options, seed(22));
    for (index, node) in sim.nodes.iter_mut().enumerate() {
        let next = address((index + 1) % 6);
        let last = address((index + 5) % 6);
        node.config.topology = Topology::Fixed(vec![next, last]);
    }
    sim.start_all();
    sim.run(SECOND * 30);
    for (_, engine) in sim.alive() {
        let neighbours = engine.neighbours();
        assert_eq!(neighbours.len(), 2);
        assert!(neighbours.iter().all(|neighbour| neighbour.kind == NeighbourKind::Fixed));
    }
}
