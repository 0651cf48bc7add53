//! Histories that went different ways come together: restored backups, recoveries, splits.
//!
//! The checks watch every activation: no version falls at any node, whatever it follows.

use std::collections::BTreeMap;

use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tradewind_model::ids::RuleId;
use tradewind_model::ledger::Ledger;
use tradewind_model::ledger::record::Body;
use tradewind_replication::commits::fence::Fence;
use tradewind_test_support::sized;

use super::authority::Authority;
use super::seed;
use super::simulation::{MS, Options, SECOND, SimulatedFleet};

fn fleet(nodes: usize, usual: u64) -> SimulatedFleet {
    let mut sim = SimulatedFleet::new(Options { nodes, ..Options::default() }, seed(usual));
    sim.put("first", "1");
    sim.start_all();
    sim.run(SECOND * 5);
    sim
}

fn body(text: &str) -> Body {
    Body::Live(bytes::Bytes::copy_from_slice(text.as_bytes()))
}

/// Stops the orchestrator, and restarts it from another store.
fn restore(sim: &mut SimulatedFleet, ledger: Ledger, fence: Option<Fence>) {
    sim.set_authority(false);
    sim.run(SECOND);
    sim.authority.restore(ledger, fence);
    sim.checks.restored();
    sim.checks.head(sim.authority.ledger().head());
}

fn healed(sim: &mut SimulatedFleet) {
    let healed = sim.run_until(SECOND * 120, |sim| {
        sim.authority.commits.fence().is_none()
            && sim.all_at(sim.authority.ledger().position())
            && sim.all_equal()
    });
    assert!(healed.is_some(), "everybody follows one history");
}

fn live(ledger: &Ledger) -> BTreeMap<RuleId, Body> {
    let live = ledger.records().filter(|record| !record.body.is_retired());
    live.map(|record| (record.id.clone(), record.body.clone())).collect()
}

/// An old backup is restored, with writes before, during and after the nodes come back.
fn backup_is_restored(usual: u64) {
    let mut sim = fleet(12, usual);
    let mut rng = ChaCha8Rng::seed_from_u64(usual);
    let backup = sim.authority.ledger().clone();
    for step in 0..rng.random_range(1..8) {
        sim.put(&format!("r{}", rng.random_range(0..4)), &format!("fleet {step}"));
        sim.run(MS * 100);
    }
    let before = live(sim.authority.ledger());
    restore(&mut sim, backup, None);
    for step in 0..rng.random_range(0..8) {
        let wall = sim.wall();
        let rule = format!("r{}", rng.random_range(0..6));
        sim.authority.write(&rule, body(&format!("backup {step}")), wall);
        sim.checks.head(sim.authority.ledger().head());
    }
    sim.set_authority(true);
    let mut taken = Vec::new();
    for step in 0..20 {
        let (rule, wall) = (format!("during-{step}"), sim.wall());
        if sim.authority.write(&rule, body("x"), wall).is_some() {
            taken.push(rule);
            sim.published();
        }
        sim.run(MS * rng.random_range(1..200));
    }
    healed(&mut sim);
    sim.put("after", "1");
    healed(&mut sim);
    assert!(sim.authority.merges > 0, "the histories were merged");
    let after = live(sim.authority.ledger());
    assert!(before.keys().all(|id| after.contains_key(id)), "no rule is gone");
    assert!(taken.iter().all(|rule| after.contains_key(&RuleId::parse(rule).unwrap())));
}

#[test]
fn restored_backup_converges_with_fleet_despite_concurrent_writes() {
    for usual in 60..sized(63, 70) {
        backup_is_restored(usual);
    }
}

#[test]
#[ignore = "nightly: needs an optimised build"]
fn nightly_restored_backups_converge_across_many_seeds() {
    for usual in 1_000..1_400 {
        backup_is_restored(usual);
    }
}

/// Five nodes at different revisions; the store is lost, and only some are reachable during the recovery.
#[test]
#[ignore = "slow"]
fn recovery_from_any_subset_of_nodes_loses_no_rules() {
    for there in 1..32u32 {
        let mut sim = fleet(5, 80);
        for node in 0..5 {
            sim.put("a", &format!("until {node}"));
            sim.put(&format!("r{node}"), "x");
            sim.run(SECOND);
            // It is the only one that holds the last rule.
            sim.nodes[node].disk = sim.nodes[node].engine.as_ref().unwrap().stored_state();
            sim.crash(node);
        }
        let before = live(sim.authority.ledger());

        let genesis = Authority::new(1).ledger().clone();
        restore(&mut sim, genesis, Some(Fence::LostStore));
        let is_there = |node: &usize| there & 1 << node != 0;
        let held = |node: usize| sim.nodes[node].disk.ledger.clone();
        let ledgers: Vec<Ledger> = (0..5).filter(is_there).filter_map(held).collect();
        let wall = sim.wall();
        sim.authority.recover(&ledgers, wall).unwrap();
        sim.set_authority(true);
        sim.published();

        for node in (0..5).filter(is_there) {
            sim.start(node);
        }
        sim.run(SECOND * 10);
        sim.put("meanwhile", "x");
        sim.run(SECOND);

        for node in (0..5).filter(|node| !is_there(node)) {
            sim.start(node);
            sim.run(MS * 700);
        }
        healed(&mut sim);

        let after = live(sim.authority.ledger());
        for (id, body) in &before {
            assert_eq!(after.get(id), Some(body), "nodes {there:05b}: {id}");
        }
        assert!(after.contains_key(&RuleId::parse("meanwhile").unwrap()));
    }
}

/// The network splits into parts while the orchestrator loses its store, and heals piece by piece.
#[test]
fn network_partitions_heal_in_any_order_without_losing_rules() {
    for usual in 90..sized(93, 100) {
        let mut sim = fleet(9, usual);
        let mut rng = ChaCha8Rng::seed_from_u64(usual);
        let part = |node: usize| node % 3;
        for a in 0..9 {
            for b in (0..9).filter(|b| part(a) != part(*b)) {
                sim.faults.cuts.insert((a, b));
            }
        }

        let mut order = [0, 1, 2];
        order.shuffle(&mut rng);
        // Each part loses the orchestrator at another revision.
        for lost in order {
            sim.put("a", &format!("until {lost}"));
            sim.put(&format!("r{lost}"), "x");
            sim.run(SECOND);
            sim.faults.no_stream.extend((0..9).filter(|node| part(*node) == lost));
            sim.break_streams();
        }
        let before = live(sim.authority.ledger());

        order.shuffle(&mut rng);
        let first = (0..9).find(|node| part(*node) == order[0]).unwrap();
        let held = sim.nodes[first].engine.as_ref().unwrap().rule_set().ledger.clone();
        let genesis = Authority::new(1).ledger().clone();
        restore(&mut sim, genesis, Some(Fence::LostStore));
        let wall = sim.wall();
        sim.authority.recover(&[held.unwrap()], wall).unwrap();
        sim.published();
        sim.set_authority(true);

        for healed in order {
            // Peers may learn the new history before the orchestrator learns theirs.
            let peers_first = rng.random_bool(0.5);
            for step in 0..2 {
                if peers_first == (step == 0) {
                    sim.faults.cuts.retain(|(a, b)| part(*a) != healed && part(*b) != healed);
                } else {
                    sim.faults.no_stream.retain(|node| part(*node) != healed);
                }
                sim.run(MS * rng.random_range(0..4_000));
            }
        }
        healed(&mut sim);

        let after = live(sim.authority.ledger());
        for (id, body) in &before {
            assert_eq!(after.get(id), Some(body), "{id}");
        }
    }
}
