//! Combines all faults: message loss, partitions, crashes, stale disks and orchestrator outages.
//!
//! Every activation is checked. At the end, all faults are repaired and all nodes must converge.

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tradewind_test_support::sized;

use super::seed;
use super::simulation::{MS, Options, SECOND, SimulatedFleet, override_write};

fn inject_fault(sim: &mut SimulatedFleet, rng: &mut ChaCha8Rng, step: u32) {
    let nodes = sim.nodes.len();
    let one = rng.random_range(0..nodes);
    let other = rng.random_range(0..nodes);
    match rng.random_range(0..12u32) {
        0 | 1 if sim.authority.up => {
            sim.put(&format!("r{}", rng.random_range(0..20u32)), &format!("p{step}"));
        }
        2 if sim.authority.up => {
            sim.put("retired", "x");
            sim.retire("retired");
        }
        3 => {
            let id = format!("h{}", rng.random_range(0..6u32));
            sim.write_at(one, vec![override_write(&id, &format!("hand {step}"))]);
        }
        4 if sim.nodes[one].engine.is_some() => sim.crash(one),
        5 | 6 if sim.nodes[one].engine.is_none() => sim.start(one),
        7 => {
            sim.faults.cuts.insert((one, other));
        }
        8 => {
            let first = sim.faults.cuts.iter().next().copied();
            first.map(|cut| sim.faults.cuts.remove(&cut));
        }
        9 => {
            sim.faults.black_holes.insert(one);
        }
        10 => {
            sim.faults.black_holes.clear();
        }
        11 if step.is_multiple_of(7) => sim.set_authority(!sim.authority.up),
        _ => {}
    }
}

fn assert_converges_after_faults(nodes: usize, steps: u32, usual: u64) {
    let seed = seed(usual);
    let mut sim = SimulatedFleet::new(Options { nodes, ..Options::default() }, seed);
    let mut rng = ChaCha8Rng::seed_from_u64(seed ^ 0x5eed);
    sim.put("first", "1");
    sim.start_all();
    sim.run(SECOND * 4);
    sim.faults.loss = 0.2;
    sim.faults.flips = 0.05;
    for step in 0..steps {
        inject_fault(&mut sim, &mut rng, step);
        sim.run(MS * rng.random_range(20..800u64) as u32);
    }
    assert!(sim.counts.lost > 0, "messages were lost");
    assert!(sim.counts.crashes > 0, "nodes crashed");

    sim.faults = super::simulation::Faults::default();
    sim.set_authority(true);
    for index in 0..nodes {
        if sim.nodes[index].engine.is_none() {
            sim.start(index);
        }
    }
    let healed = sim.run_until(SECOND * 120, |sim| {
        sim.all_equal() && sim.all_at(sim.authority.ledger().position())
    });
    assert!(healed.is_some(), "seed {seed}: not equal after two minutes of peace");
    let left = sim.alive().filter(|(_, e)| !e.rule_set().overrides.is_empty()).count();
    assert_eq!(left, 0, "every override was adopted, or was void");
}

#[test]
fn forty_nodes_converge_after_random_faults() {
    for usual in 31..sized(32, 35) {
        assert_converges_after_faults(40, 120, usual);
    }
}

#[test]
#[ignore = "nightly: needs an optimised build"]
fn nightly_thousand_nodes_converge_after_random_faults() {
    assert_converges_after_faults(1_000, 200, 41);
}

#[test]
#[ignore = "nightly: needs an optimised build"]
fn nightly_fleet_converges_after_random_faults_across_many_seeds() {
    for usual in 100..160 {
        assert_converges_after_faults(30, 150, usual);
    }
}
