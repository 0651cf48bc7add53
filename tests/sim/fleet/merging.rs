//! Histories that went different ways come together: restored backups, recoveries, splits.
//!
//! The checks watch every activation: no version falls at any node, whatever it follows.

use std::collections::BTreeMap;

use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tradewind_engine::commits::fence::Fence;
use tradewind_model::ids::RuleId;
use tradewind_model::ledger::Ledger;
use tradewind_model::ledger::record::Body;
use tradewind_test_support::sized;

use super::authority::Authority;
use super::seed;
use super::world::{MS, Options, SECOND, World};

fn fleet(nodes: usize, usual: u64) -> World {
    let mut world = World::new(Options { nodes, ..Options::default() }, seed(usual));
    world.put("first", "1");
    world.start_all();
    world.run(SECOND * 5);
    world
}

fn body(text: &str) -> Body {
    Body::Live(bytes::Bytes::copy_from_slice(text.as_bytes()))
}

/// The orchestrator ends, and goes on from another store.
fn restore(world: &mut World, ledger: Ledger, fence: Option<Fence>) {
    world.set_authority(false);
    world.run(SECOND);
    world.authority.restore(ledger, fence);
    world.checks.restored();
    world.checks.head(world.authority.ledger().head());
}

fn healed(world: &mut World) {
    let healed = world.run_until(SECOND * 120, |world| {
        world.authority.commits.fence().is_none()
            && world.all_at(world.authority.ledger().position())
            && world.all_equal()
    });
    assert!(healed.is_some(), "everybody follows one history");
}

fn live(ledger: &Ledger) -> BTreeMap<RuleId, Body> {
    let live = ledger.records().filter(|record| !record.body.is_retired());
    live.map(|record| (record.id.clone(), record.body.clone())).collect()
}

/// An old backup is restored, with writes before, during and after the nodes come back.
fn backup_is_restored(usual: u64) {
    let mut world = fleet(12, usual);
    let mut rng = ChaCha8Rng::seed_from_u64(usual);
    let backup = world.authority.ledger().clone();
    for step in 0..rng.random_range(1..8) {
        world.put(&format!("r{}", rng.random_range(0..4)), &format!("fleet {step}"));
        world.run(MS * 100);
    }
    let before = live(world.authority.ledger());
    restore(&mut world, backup, None);
    for step in 0..rng.random_range(0..8) {
        let wall = world.wall();
        let rule = format!("r{}", rng.random_range(0..6));
        world.authority.write(&rule, body(&format!("backup {step}")), wall);
        world.checks.head(world.authority.ledger().head());
    }
    world.set_authority(true);
    let mut taken = Vec::new();
    for step in 0..20 {
        let (rule, wall) = (format!("during-{step}"), world.wall());
        if world.authority.write(&rule, body("x"), wall).is_some() {
            taken.push(rule);
            world.published();
        }
        world.run(MS * rng.random_range(1..200));
    }
    healed(&mut world);
    world.put("after", "1");
    healed(&mut world);
    assert!(world.authority.merges > 0, "the histories were merged");
    let after = live(world.authority.ledger());
    assert!(before.keys().all(|id| after.contains_key(id)), "no rule is gone");
    assert!(taken.iter().all(|rule| after.contains_key(&RuleId::parse(rule).unwrap())));
}

#[test]
fn an_old_backup_converges_with_the_fleet_whenever_it_is_written_to() {
    for usual in 60..sized(63, 70) {
        backup_is_restored(usual);
    }
}

#[test]
#[ignore = "nightly: needs an optimised build"]
fn nightly_many_old_backups_converge() {
    for usual in 1_000..1_400 {
        backup_is_restored(usual);
    }
}

/// Five nodes at different revisions; the store is lost, and only some are there at the recovery.
#[test]
#[ignore = "slow"]
fn a_recovery_from_any_of_five_nodes_ends_with_what_all_of_them_held() {
    for there in 1..32u32 {
        let mut world = fleet(5, 80);
        for node in 0..5 {
            world.put("a", &format!("until {node}"));
            world.put(&format!("r{node}"), "x");
            world.run(SECOND);
            // It is the only one that holds the last rule.
            world.nodes[node].disk = world.nodes[node].engine.as_ref().unwrap().stored_state();
            world.crash(node);
        }
        let before = live(world.authority.ledger());
        let genesis = Authority::new(1).ledger().clone();
        restore(&mut world, genesis, Some(Fence::LostStore));
        let is_there = |node: &usize| there & 1 << node != 0;
        let held = |node: usize| world.nodes[node].disk.ledger.clone();
        let ledgers: Vec<Ledger> = (0..5).filter(is_there).filter_map(held).collect();
        let wall = world.wall();
        world.authority.recover(&ledgers, wall).unwrap();
        world.set_authority(true);
        world.published();
        for node in (0..5).filter(is_there) {
            world.start(node);
        }
        world.run(SECOND * 10);
        world.put("meanwhile", "x");
        world.run(SECOND);
        for node in (0..5).filter(|node| !is_there(node)) {
            world.start(node);
            world.run(MS * 700);
        }
        healed(&mut world);
        let after = live(world.authority.ledger());
        for (id, body) in &before {
            assert_eq!(after.get(id), Some(body), "nodes {there:05b}: {id}");
        }
        assert!(after.contains_key(&RuleId::parse("meanwhile").unwrap()));
    }
}

/// The network splits into parts while the orchestrator loses its store, and heals piece by piece.
#[test]
fn splits_heal_in_any_order() {
    for usual in 90..sized(93, 100) {
        let mut world = fleet(9, usual);
        let mut rng = ChaCha8Rng::seed_from_u64(usual);
        let part = |node: usize| node % 3;
        for a in 0..9 {
            for b in (0..9).filter(|b| part(a) != part(*b)) {
                world.faults.cuts.insert((a, b));
            }
        }
        let mut order = [0, 1, 2];
        order.shuffle(&mut rng);
        // Each part loses the orchestrator at another revision.
        for lost in order {
            world.put("a", &format!("until {lost}"));
            world.put(&format!("r{lost}"), "x");
            world.run(SECOND);
            world.faults.no_stream.extend((0..9).filter(|node| part(*node) == lost));
            world.break_streams();
        }
        let before = live(world.authority.ledger());
        order.shuffle(&mut rng);
        let first = (0..9).find(|node| part(*node) == order[0]).unwrap();
        let held = world.nodes[first].engine.as_ref().unwrap().rule_set().ledger.clone();
        let genesis = Authority::new(1).ledger().clone();
        restore(&mut world, genesis, Some(Fence::LostStore));
        let wall = world.wall();
        world.authority.recover(&[held.unwrap()], wall).unwrap();
        world.published();
        world.set_authority(true);
        for healed in order {
            // Peers may hear of the new history before the orchestrator hears of theirs.
            let peers_first = rng.random_bool(0.5);
            for step in 0..2 {
                if peers_first == (step == 0) {
                    world.faults.cuts.retain(|(a, b)| part(*a) != healed && part(*b) != healed);
                } else {
                    world.faults.no_stream.retain(|node| part(*node) != healed);
                }
                world.run(MS * rng.random_range(0..4_000));
            }
        }
        healed(&mut world);
        let after = live(world.authority.ledger());
        for (id, body) in &before {
            assert_eq!(after.get(id), Some(body), "{id}");
        }
    }
}
