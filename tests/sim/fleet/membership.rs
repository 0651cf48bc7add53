//! Overrides are kept when names and keys of the cluster's members change.

use tradewind_model::ids::{NodeId, RuleId, Version};
use tradewind_replication::effects::OverrideWrite;

use super::authority::Authority;
use super::seed;
use super::simulation::{MS, Options, SECOND, SimulatedFleet, address, override_write};

fn fleet(nodes: usize, usual: u64) -> SimulatedFleet {
    let options = Options { nodes, ..Options::default() };
    let mut sim = SimulatedFleet::new(options, seed(usual));
    sim.put("a", "1");
    sim.start_all();
    sim.run(SECOND * 5);
    sim
}

/// Version and body of a rule in the orchestrator's ledger.
fn adopted(sim: &SimulatedFleet, id: &str) -> (u64, String) {
    let record = sim.authority.ledger().record(&RuleId::parse(id).unwrap()).unwrap();
    let body = record.body.data().unwrap();
    (record.version.get(), String::from_utf8(body.to_vec()).unwrap())
}

/// Whether the ledger holds all overrides.
fn is_adopted(sim: &SimulatedFleet) -> bool {
    let mut nodes = sim.alive();
    sim.all_equal() && nodes.all(|(_, engine)| engine.rule_set().overrides.is_empty())
}

/// What a node serves for a rule.
fn serves(sim: &SimulatedFleet, node: usize, id: &str) -> Option<String> {
    let set = sim.nodes[node].engine.as_ref().unwrap().rule_set();
    let serving = set.serving(&RuleId::parse(id).unwrap())?;
    Some(String::from_utf8(serving.data.to_vec()).unwrap())
}

fn all_serve(sim: &SimulatedFleet, id: &str, body: &str) -> bool {
    (0..sim.nodes.len()).all(|node| serves(sim, node, id).as_deref() == Some(body))
}

/// Starts a node with other settings. What it held before does not bind it.
fn start_again(sim: &mut SimulatedFleet, node: usize) {
    if sim.nodes[node].engine.is_some() {
        sim.crash(node);
    }
    sim.start(node);
    sim.checks.wiped(node);
}

#[test]
fn override_from_renamed_node_spreads_and_is_adopted() {
    let mut sim = fleet(8, 61);
    sim.set_authority(false);
    sim.run(SECOND * 5);
    sim.crash(3);
    sim.nodes[3].config.node = NodeId::parse("renamed").unwrap();
    sim.start(3);
    sim.run(SECOND);

    let ticket = sim.write_at(3, vec![override_write("a", "renamed")]);
    let spread = sim.run_until(SECOND * 10, |sim| sim.all_have("a", 2));
    assert!(sim.answers[&ticket].is_ok(), "{:?}", sim.answers[&ticket]);
    assert!(spread.is_some(), "the write stays at its node");

    sim.set_authority(true);
    assert!(sim.run_until(SECOND * 30, is_adopted).is_some());
    assert_eq!(adopted(&sim, "a"), (2, "renamed".to_string()));
}

#[test]
fn rule_can_be_overridden_thousand_times_without_orchestrator() {
    let mut sim = fleet(5, 62);
    sim.set_authority(false);
    sim.run(SECOND * 5);
    for edit in 0..1_100 {
        let ticket = sim.write_at(2, vec![override_write("a", &edit.to_string())]);
        sim.run(MS * 20);
        assert!(sim.answers[&ticket].is_ok(), "edit {edit}: {:?}", sim.answers[&ticket]);
    }
    assert!(sim.run_until(SECOND * 10, |sim| sim.all_have("a", 1_101)).is_some());
    sim.set_authority(true);
    assert!(sim.run_until(SECOND * 30, is_adopted).is_some());
    assert_eq!(adopted(&sim, "a"), (1_101, "1099".to_string()));
}

#[test]
fn nodes_keep_serving_old_rules_after_cluster_key_loss() {
    let mut sim = fleet(6, 63);
    for edit in 2..=5 {
        sim.put("a", &edit.to_string());
    }
    assert!(sim.run_until(SECOND * 5, |sim| all_serve(sim, "a", "5")).is_some());
    // Until the disks have the last edit.
    sim.run(SECOND);

    sim.set_authority(false);
    sim.authority = Authority::new(2);
    sim.authority.up = false;
    sim.checks.restored();
    for node in 0..6 {
        sim.nodes[node].config.trusted = vec![sim.authority.key.public()];
        start_again(&mut sim, node);
    }
    sim.run(SECOND * 3);
    assert!(all_serve(&sim, "a", "5"), "without an orchestrator");

    sim.checks.head(sim.authority.ledger().head());
    sim.set_authority(true);
    sim.run(SECOND * 10);
    assert!(all_serve(&sim, "a", "5"), "with an orchestrator that has no rules");

    start_again(&mut sim, 2);
    sim.run(SECOND * 2);
    assert!(all_serve(&sim, "a", "5"), "after another start");

    (0..6).for_each(|node| sim.checks.wiped(node));
    let short = sim.put("a", "new");
    assert!(sim.run_until(SECOND * 10, |sim| sim.all_at(short)).is_some());
    assert!(all_serve(&sim, "a", "new"));

    sim.run(SECOND * 5);
    sim.set_authority(false);
    (0..6).for_each(|node| start_again(&mut sim, node));
    sim.run(SECOND);
    assert!(all_serve(&sim, "a", "new"), "from disk");
}

/// A fleet of four nodes, and two that have had no orchestrator: the first wrote rules.
fn fleet_with_standalone_nodes(usual: u64) -> SimulatedFleet {
    let options = Options { nodes: 6, ..Options::default() };
    let mut sim = SimulatedFleet::new(options, seed(usual));
    for (index, node) in sim.nodes.iter_mut().enumerate() {
        let fleet = index < 4;
        node.config.seeds = vec![address(if fleet { 0 } else { 4 })];
        if !fleet {
            node.config.trusted.clear();
            node.config.orchestrators.clear();
        }
    }
    sim.put("a", "fleet");
    sim.start_all();
    sim.run(SECOND * 5);
    let version = Version::new(50);
    let a = OverrideWrite { version, ..override_write("a", "stranger") };
    let ticket = sim.write_at(4, vec![a, override_write("try", "stranger")]);
    sim.run(SECOND * 5);
    assert!(sim.answers[&ticket].is_ok(), "{:?}", sim.answers[&ticket]);
    assert_eq!(serves(&sim, 5, "a").as_deref(), Some("stranger"), "they are peers");
    sim
}

#[test]
fn standalone_node_cannot_change_fleet_rules_by_gossip() {
    let mut sim = fleet_with_standalone_nodes(64);
    sim.nodes[4].config.seeds = vec![address(0)];
    start_again(&mut sim, 4);
    // Its peer learns of the fleet from it.
    sim.checks.wiped(5);
    sim.run(SECOND * 20);
    assert!(all_serve(&sim, "a", "fleet"), "by gossip");
    assert_eq!(serves(&sim, 4, "try"), None);
    let kept = sim.nodes[4].engine.as_ref().unwrap().stored_state().authored.len();
    assert_eq!(kept, 2, "the author can hand them in later");
}

#[test]
fn joining_node_contributes_only_its_own_overrides() {
    let mut sim = fleet_with_standalone_nodes(65);
    sim.write_at(5, vec![override_write("mine", "own")]);
    sim.run(SECOND * 2);
    sim.crash(4);
    sim.nodes[5].config.orchestrators = vec!["http://orchestrator-0:7400".to_string()];
    start_again(&mut sim, 5);
    sim.run(SECOND * 20);
    for node in [0, 1, 2, 3, 5] {
        assert_eq!(serves(&sim, node, "a").as_deref(), Some("fleet"), "n{node}");
        assert_eq!(serves(&sim, node, "try"), None, "n{node}");
        assert_eq!(serves(&sim, node, "mine").as_deref(), Some("own"), "n{node}");
    }
}

#[test]
fn nodes_without_seeds_discover_neighbours_through_orchestrator() {
    let options = Options { nodes: 40, ..Options::default() };
    let mut sim = SimulatedFleet::new(options, seed(66));
    sim.nodes.iter_mut().for_each(|node| node.config.seeds.clear());
    sim.put("a", "1");
    sim.start_all();
    sim.run(SECOND * 20);
    sim.set_authority(false);
    sim.run(SECOND * 2);
    sim.write_at(7, vec![override_write("a", "by hand")]);
    let spread = sim.run_until(SECOND * 5, |sim| all_serve(sim, "a", "by hand"));
    assert!(spread.is_some(), "the fleet is not connected");
}

#[test]
fn nodes_remember_neighbours_after_restart_without_seeds() {
    let mut sim = fleet(6, 64);
    sim.run(SECOND * 15);

    sim.set_authority(false);
    (0..6).for_each(|node| sim.crash(node));
    sim.nodes.iter_mut().for_each(|node| node.config.seeds.clear());

    // The first one is alone for a while.
    sim.start(0);
    sim.run(SECOND * 60);
    (1..6).for_each(|node| sim.start(node));
    let are_connected =
        |sim: &SimulatedFleet| sim.alive().all(|(_, engine)| !engine.neighbours().is_empty());
    assert!(sim.run_until(SECOND * 60, are_connected).is_some());

    let ticket = sim.write_at(0, vec![override_write("a", "by hand")]);
    assert!(sim.run_until(SECOND * 10, |sim| sim.all_have("a", 2)).is_some());
    assert!(sim.answers[&ticket].is_ok(), "{:?}", sim.answers[&ticket]);
}
