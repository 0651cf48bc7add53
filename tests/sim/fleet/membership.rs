//! Overrides are kept when names and keys of the cluster's members change.

use tradewind_engine::port::OverrideWrite;
use tradewind_model::ids::{NodeId, RuleId, Version};

use super::authority::Authority;
use super::seed;
use super::world::{MS, Options, SECOND, World, address, override_write};

fn fleet(nodes: usize, usual: u64) -> World {
    let options = Options { nodes, ..Options::default() };
    let mut world = World::new(options, seed(usual));
    world.put("a", "1");
    world.start_all();
    world.run(SECOND * 5);
    world
}

/// Version and body of a rule in the orchestrator's ledger.
fn adopted(world: &World, id: &str) -> (u64, String) {
    let record = world.authority.ledger().record(&RuleId::parse(id).unwrap()).unwrap();
    let body = record.body.data().unwrap();
    (record.version.get(), String::from_utf8(body.to_vec()).unwrap())
}

/// Whether the ledger holds all overrides.
fn is_adopted(world: &World) -> bool {
    let mut nodes = world.alive();
    world.all_equal() && nodes.all(|(_, engine)| engine.rule_set().overrides.is_empty())
}

/// What a node serves for a rule.
fn serves(world: &World, node: usize, id: &str) -> Option<String> {
    let set = world.nodes[node].engine.as_ref().unwrap().rule_set();
    let serving = set.serving(&RuleId::parse(id).unwrap())?;
    Some(String::from_utf8(serving.data.to_vec()).unwrap())
}

fn all_serve(world: &World, id: &str, body: &str) -> bool {
    (0..world.nodes.len()).all(|node| serves(world, node, id).as_deref() == Some(body))
}

/// Starts a node with other settings. What it held before does not bind it.
fn start_again(world: &mut World, node: usize) {
    if world.nodes[node].engine.is_some() {
        world.crash(node);
    }
    world.start(node);
    world.checks.wiped(node);
}

#[test]
fn an_override_of_a_renamed_node_spreads_and_is_adopted() {
    let mut world = fleet(8, 61);
    world.set_authority(false);
    world.run(SECOND * 5);
    world.crash(3);
    world.nodes[3].config.node = NodeId::parse("renamed").unwrap();
    world.start(3);
    world.run(SECOND);
    let ticket = world.write_at(3, vec![override_write("a", "renamed")]);
    let spread = world.run_until(SECOND * 10, |world| world.all_have("a", 2));
    assert!(world.answers[&ticket].is_ok(), "{:?}", world.answers[&ticket]);
    assert!(spread.is_some(), "the write stays at its node");
    world.set_authority(true);
    assert!(world.run_until(SECOND * 30, is_adopted).is_some());
    assert_eq!(adopted(&world, "a"), (2, "renamed".to_string()));
}

#[test]
fn a_rule_can_be_overridden_thousands_of_times_without_an_orchestrator() {
    let mut world = fleet(5, 62);
    world.set_authority(false);
    world.run(SECOND * 5);
    for edit in 0..1_100 {
        let ticket = world.write_at(2, vec![override_write("a", &edit.to_string())]);
        world.run(MS * 20);
        assert!(world.answers[&ticket].is_ok(), "edit {edit}: {:?}", world.answers[&ticket]);
    }
    assert!(world.run_until(SECOND * 10, |world| world.all_have("a", 1_101)).is_some());
    world.set_authority(true);
    assert!(world.run_until(SECOND * 30, is_adopted).is_some());
    assert_eq!(adopted(&world, "a"), (1_101, "1099".to_string()));
}

#[test]
fn after_a_lost_key_the_old_rules_serve_until_the_new_ones_arrive() {
    let mut world = fleet(6, 63);
    for edit in 2..=5 {
        world.put("a", &edit.to_string());
    }
    assert!(world.run_until(SECOND * 5, |world| all_serve(world, "a", "5")).is_some());
    // Until the disks have the last edit.
    world.run(SECOND);
    world.set_authority(false);
    world.authority = Authority::new(2);
    world.authority.up = false;
    world.checks.restored();
    for node in 0..6 {
        world.nodes[node].config.trusted = vec![world.authority.key.public()];
        start_again(&mut world, node);
    }
    world.run(SECOND * 3);
    assert!(all_serve(&world, "a", "5"), "without an orchestrator");
    world.checks.head(world.authority.ledger().head());
    world.set_authority(true);
    world.run(SECOND * 10);
    assert!(all_serve(&world, "a", "5"), "with an orchestrator that has no rules");
    start_again(&mut world, 2);
    world.run(SECOND * 2);
    assert!(all_serve(&world, "a", "5"), "after another start");

    (0..6).for_each(|node| world.checks.wiped(node));
    let short = world.put("a", "new");
    assert!(world.run_until(SECOND * 10, |world| world.all_at(short)).is_some());
    assert!(all_serve(&world, "a", "new"));
    world.run(SECOND * 5);
    world.set_authority(false);
    (0..6).for_each(|node| start_again(&mut world, node));
    world.run(SECOND);
    assert!(all_serve(&world, "a", "new"), "from disk");
}

/// A fleet of four nodes, and two that have had no orchestrator: the first wrote rules.
fn beside_open_nodes(usual: u64) -> World {
    let options = Options { nodes: 6, ..Options::default() };
    let mut world = World::new(options, seed(usual));
    for node in 0..6 {
        let fleet = node < 4;
        world.nodes[node].config.seeds = vec![address(if fleet { 0 } else { 4 })];
        if !fleet {
            world.nodes[node].config.trusted.clear();
            world.nodes[node].config.orchestrators.clear();
        }
    }
    world.put("a", "fleet");
    world.start_all();
    world.run(SECOND * 5);
    let version = Version::new(50);
    let a = OverrideWrite { version, ..override_write("a", "stranger") };
    let ticket = world.write_at(4, vec![a, override_write("try", "stranger")]);
    world.run(SECOND * 5);
    assert!(world.answers[&ticket].is_ok(), "{:?}", world.answers[&ticket]);
    assert_eq!(serves(&world, 5, "a").as_deref(), Some("stranger"), "they are peers");
    world
}

#[test]
fn an_author_that_never_met_an_orchestrator_changes_nothing_in_a_fleet() {
    let mut world = beside_open_nodes(64);
    world.nodes[4].config.seeds = vec![address(0)];
    start_again(&mut world, 4);
    // Its peer learns of the fleet from it.
    world.checks.wiped(5);
    world.run(SECOND * 20);
    assert!(all_serve(&world, "a", "fleet"), "by gossip");
    assert_eq!(serves(&world, 4, "try"), None);
    let kept = world.nodes[4].engine.as_ref().unwrap().stored_state().authored.len();
    assert_eq!(kept, 2, "the author can hand them in later");
}

#[test]
fn a_member_does_not_bring_the_rules_of_strangers_and_brings_its_own() {
    let mut world = beside_open_nodes(65);
    world.write_at(5, vec![override_write("mine", "own")]);
    world.run(SECOND * 2);
    world.crash(4);
    world.nodes[5].config.orchestrators = vec!["http://orchestrator-0:7400".to_string()];
    start_again(&mut world, 5);
    world.run(SECOND * 20);
    for node in [0, 1, 2, 3, 5] {
        assert_eq!(serves(&world, node, "a").as_deref(), Some("fleet"), "n{node}");
        assert_eq!(serves(&world, node, "try"), None, "n{node}");
        assert_eq!(serves(&world, node, "mine").as_deref(), Some("own"), "n{node}");
    }
}

#[test]
fn nodes_without_seeds_learn_their_neighbours_from_the_orchestrator() {
    let options = Options { nodes: 40, ..Options::default() };
    let mut world = World::new(options, seed(66));
    world.nodes.iter_mut().for_each(|node| node.config.seeds.clear());
    world.put("a", "1");
    world.start_all();
    world.run(SECOND * 20);
    world.set_authority(false);
    world.run(SECOND * 2);
    world.write_at(7, vec![override_write("a", "by hand")]);
    let spread = world.run_until(SECOND * 5, |world| all_serve(world, "a", "by hand"));
    assert!(spread.is_some(), "the fleet is not connected");
}

#[test]
fn nodes_that_restart_where_nobody_names_others_still_know_their_neighbours() {
    let mut world = fleet(6, 64);
    world.run(SECOND * 15);
    world.set_authority(false);
    (0..6).for_each(|node| world.crash(node));
    world.nodes.iter_mut().for_each(|node| node.config.seeds.clear());
    // The first one is alone for a while.
    world.start(0);
    world.run(SECOND * 60);
    (1..6).for_each(|node| world.start(node));
    let are_connected =
        |world: &World| world.alive().all(|(_, engine)| !engine.neighbours().is_empty());
    assert!(world.run_until(SECOND * 60, are_connected).is_some());
    let ticket = world.write_at(0, vec![override_write("a", "by hand")]);
    assert!(world.run_until(SECOND * 10, |world| world.all_have("a", 2)).is_some());
    assert!(world.answers[&ticket].is_ok(), "{:?}", world.answers[&ticket]);
}
