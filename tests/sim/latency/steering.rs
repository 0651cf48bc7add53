//! The guarantees of the latency policy, with and without faults.

use tradewind_test_support::sized;

use super::node::Policy;
use super::simulation::{Done, Simulation, mean_and_p99};

/// Five regions, as far apart as continents are.
fn five_regions() -> Vec<Vec<f64>> {
    vec![
        vec![0.5, 90.0, 160.0, 30.0, 200.0],
        vec![90.0, 0.5, 220.0, 110.0, 130.0],
        vec![160.0, 220.0, 0.5, 180.0, 320.0],
        vec![30.0, 110.0, 180.0, 0.5, 220.0],
        vec![200.0, 130.0, 320.0, 220.0, 0.5],
    ]
}

/// The demo's three regions.
fn demo(policy: Policy, seed: u64) -> Simulation {
    let rtt = vec![vec![0.2, 88.0, 160.0], vec![88.0, 0.2, 220.0], vec![160.0, 220.0, 0.2]];
    Simulation::new(policy, rtt, (3, 2), 100.0, (2.0, 64), seed)
}

fn share(done: &[Done], target: usize, node_is: impl Fn(usize) -> bool) -> f64 {
    let among: Vec<&Done> = done.iter().filter(|one| node_is(one.node)).collect();
    let hits = among.iter().filter(|one| one.target == target).count();
    hits as f64 / among.len().max(1) as f64
}

#[test]
fn slow_target_loses_traffic_and_regains_it_within_seconds() {
    let mut healed = Vec::new();
    for seed in 1..=sized(1, 10) {
        println!("seed {seed}");
        let mut sim = demo(Policy::Latency, seed);
        sim.run(10.0);
        let local = |node: usize| node < 3;
        sim.done.clear();
        sim.run(2.0);
        let before = share(&sim.done, 0, local) + share(&sim.done, 1, local);
        assert!(before > 0.95, "requests stay in their region: {before:.2}");

        sim.targets[0].added_ms = 300.0;
        sim.run(2.0);
        sim.done.clear();
        sim.run(2.0);
        let slowed = share(&sim.done, 0, local);
        assert!(slowed < 0.05, "after two seconds {slowed:.3} still went there");
        let seen = sim.done.iter().filter(|one| one.target == 0);
        assert!(seen.clone().all(|one| one.took_ms > 300.0), "the target was slow");

        sim.run(10.0);
        sim.targets[0].added_ms = 0.0;
        sim.run(8.0);
        sim.done.clear();
        sim.run(2.0);
        healed.push(share(&sim.done, 0, local));
    }

    let mean = healed.iter().sum::<f64>() / healed.len() as f64;
    assert!(mean > 0.2, "ten seconds after healing only {healed:.3?} went there");
}

#[test]
#[ignore = "slow"]
fn latency_policy_beats_peak_ewma_and_matches_full_scan() {
    let run = |policy: Policy| {
        // Four nodes and four targets a region; about 55 % of what the servers can do.
        let mut sim = Simulation::new(policy, five_regions(), (2, 4), 220.0, (10.0, 2), 11);
        sim.run(sized(4.0, 10.0));
        sim.done.clear();
        sim.run(sized(4.0, 20.0));
        mean_and_p99(&sim.done)
    };

    let ours = run(Policy::Latency);
    let peak = run(Policy::PeakEwma);
    let scan = run(Policy::LeastTime);
    let turn = run(Policy::RoundRobin);
    println!(
        "mean, p99 in ms: latency {ours:.1?} peak-EWMA {peak:.1?} scan {scan:.1?} turn {turn:.1?}"
    );

    assert!(ours.0 <= 0.26 * peak.0, "mean {:.1} beside {:.1}", ours.0, peak.0);
    assert!(ours.1 <= 0.4 * peak.1, "p99 {:.1} beside {:.1}", ours.1, peak.1);
    assert!(ours.0 <= 1.05 * scan.0, "mean {:.1} beside a full scan's {:.1}", ours.0, scan.0);
    assert!(ours.0 < turn.0);
}

#[test]
#[ignore = "slow"]
fn fast_failing_target_does_not_attract_traffic() {
    let mut sim = demo(Policy::Latency, 5);
    sim.run(10.0);
    sim.targets[0].failing = true;
    sim.done.clear();
    sim.run(30.0);
    let failed = sim.done.iter().filter(|one| one.failed).count();
    assert!(failed > 0, "the target failed");
    let share = failed as f64 / sim.done.len() as f64;
    println!("{failed} of {} failed", sim.done.len());
    assert!(share <= 0.003, "{share:.4} of the requests failed");
}

#[test]
#[ignore = "slow"]
fn target_regains_traffic_share_after_tenfold_slowdown() {
    let mut sim = demo(Policy::Latency, 6);
    sim.run(10.0);

    sim.targets[2].slowness = 10.0;
    sim.run(2.0);
    sim.done.clear();
    sim.run(2.0);
    let local = |node: usize| (3..6).contains(&node);
    let slowed = share(&sim.done, 2, local);
    assert!(slowed < 0.25, "{slowed:.3} still go to a target ten times as slow");

    sim.targets[2].slowness = 1.0;
    sim.run(8.0);
    sim.done.clear();
    sim.run(2.0);
    let healed = share(&sim.done, 2, local);
    assert!(healed > 0.4, "eight seconds after recovery only {healed:.3} went there");
}
