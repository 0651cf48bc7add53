//! The setup of `tradewind bench latency`, in virtual time: one node, two targets at each of 2, 10,
//! 35 and 80 ms, with two servers each, compared with the default policies of nginx and HAProxy.

use std::time::Duration;

use tradewind_model::moment::Moment;
use tradewind_test_support::sized;

use super::findings::seeds;
use super::node::Policy;
use super::simulation::{Done, Simulation, mean_and_p99};

/// Requests a second that the targets can serve, all together.
const CAPACITY: f64 = 8.0 * 2.0 / SERVICE_MS * 1e3;
const SERVICE_MS: f64 = 20.44;

/// The setup at this fraction of its capacity.
fn simulation(policy: Policy, load: f64, seed: u64) -> Simulation {
    let distances = [2.0, 10.0, 35.0, 80.0];
    Simulation::one_node(policy, &distances, load * CAPACITY, (SERVICE_MS, 2), seed)
}

/// Mean and p99 of 25 seconds; one of the nearest targets is so many times as slow for ten of them.
fn run(policy: Policy, load: f64, slowness: f64, seed: u64) -> (f64, f64) {
    let mut sim = simulation(policy, load, seed);
    // A node that starts at nine tenths of the capacity builds a backlog before it has seen queues.
    sim.run(10.0);
    sim.done.clear();
    sim.run(5.0);
    sim.targets[0].slowness = slowness;
    sim.run(10.0);
    sim.targets[0].slowness = 1.0;
    sim.run(10.0);
    mean_and_p99(&sim.done)
}

/// Our mean and p99, and the lowest of the other policies. Each is an average over the seeds.
fn compare_policies(load: f64, slowness: f64) -> [(f64, f64); 2] {
    let [ours, two, least] =
        [Policy::Latency, Policy::RandomTwo, Policy::LeastConn].map(|policy| {
            let count = seeds().count() as f64;
            let runs = seeds().map(|seed| run(policy, load, slowness, seed));
            runs.fold((0.0, 0.0), |sum, (mean, p99)| (sum.0 + mean / count, sum.1 + p99 / count))
        });

    let others = (two.0.min(least.0), two.1.min(least.1));
    println!("load {load}, slowness {slowness}: ours {ours:.1?}, theirs {others:.1?}");
    [ours, others]
}

#[test]
#[ignore = "nightly: needs an optimised build"]
fn nightly_latency_policy_beats_least_connections_at_moderate_load() {
    for load in [0.2, 0.4, 0.5, 0.6] {
        let [ours, others] = compare_policies(load, 1.0);
        assert!(ours.0 < others.0, "load {load}: mean {ours:?} beside {others:?}");
        assert!(ours.1 < others.1, "load {load}: p99 {ours:?} beside {others:?}");
    }
}

#[test]
#[ignore = "slow"]
fn latency_policy_beats_least_connections_at_high_load() {
    for load in [0.75, 0.9] {
        let [ours, others] = compare_policies(load, 1.0);
        assert!(ours.0 < others.0, "load {load}: mean {ours:?} beside {others:?}");
    }
}

#[test]
#[ignore = "slow"]
fn latency_policy_beats_least_connections_with_one_slow_target() {
    for load in [0.25, 0.5] {
        let [ours, others] = compare_policies(load, 10.0);
        assert!(ours.0 < others.0, "load {load}: mean {ours:?} beside {others:?}");
        assert!(ours.1 < 1.1 * others.1, "load {load}: {ours:?} beside {others:?}");
    }
}

/// Seconds until a target that failed at once for so long has half of its traffic again, and what
/// part of the requests meanwhile it failed.
fn recovery_from_failure(lasting: f64, seed: u64) -> (f64, f64) {
    let mut sim = simulation(Policy::Latency, 0.5, seed);
    sim.run(5.0);
    let served = |sim: &mut Simulation, seconds: f64| {
        sim.done.clear();
        sim.run(seconds);
        let served = sim.done.iter().filter(|one| one.target == 0 && !one.failed).count();
        served as f64 / seconds
    };
    let before = served(&mut sim, 5.0);
    sim.targets[0].failing = true;
    served(&mut sim, lasting);
    let failed = sim.done.iter().filter(|one| one.failed).count();
    assert!(failed > 0, "seed {seed}: it failed");
    // The first five failures eject it, and the others are trials.
    let part = failed.saturating_sub(5) as f64 / sim.done.len() as f64;
    sim.targets[0].failing = false;
    let back = (1..=40).find(|_| served(&mut sim, 0.5) > before / 2.0);
    (back.map_or(f64::INFINITY, |halves| f64::from(halves) / 2.0), part)
}

#[test]
#[ignore = "nightly: needs an optimised build"]
fn nightly_failed_target_regains_traffic_soon_after_recovery() {
    for (lasting, most) in [(5.0, 2.0), (10.0, 3.0), (20.0, 4.0), (40.0, 6.0)] {
        let all: Vec<(f64, f64)> =
            (1..=20).map(|seed| recovery_from_failure(lasting, seed)).collect();
        let back = all.iter().fold(0.0f64, |most, one| most.max(one.0));
        let failed = all.iter().map(|one| one.1).sum::<f64>() / all.len() as f64;
        println!("{lasting} s: back after {back} s at most, {failed:.4} of the requests failed");
        assert!(back <= most, "seeds 1 to 20: {lasting} s of failing, {back} s more without");
        assert!(failed <= 0.005, "exploration is bounded");
    }
}

/// Seconds until a target that hung for so long has half of its traffic again; mean and p99 of
/// all requests from eight seconds before to sixteen after.
fn recovery_from_hang(lasting: f64, seed: u64) -> (f64, f64, f64) {
    let mut sim = simulation(Policy::Latency, 0.5, seed);
    sim.run(5.0);
    sim.done.clear();
    sim.run(8.0);
    let served = |sim: &Simulation, since: Moment| {
        let theirs = |one: &&Done| one.target == 0 && one.sent >= since;
        sim.done.iter().filter(theirs).count()
    };
    let before = served(&sim, Moment::START) as f64 / 8.0;
    sim.targets[0].hanging = true;
    sim.run(lasting);
    sim.targets[0].hanging = false;
    let healed = sim.now;
    let mut back = f64::INFINITY;
    while sim.now < healed + Duration::from_secs(16) {
        let since = sim.now;
        sim.run(0.5);
        if served(&sim, since) as f64 > before / 4.0 {
            back = back.min(sim.now.since(healed).as_secs_f64());
        }
    }
    let (mean, p99) = mean_and_p99(&sim.done);
    (back, mean, p99)
}

#[test]
#[ignore = "nightly: needs an optimised build"]
fn nightly_hung_target_regains_traffic_soon_after_recovery() {
    for (lasting, most) in [(2.5, 5.0), (5.0, 5.0), (10.0, 4.0), (20.0, 5.0), (40.0, 8.0)] {
        let all: Vec<(f64, f64, f64)> =
            (1..=8).map(|seed| recovery_from_hang(lasting, seed)).collect();
        let back = all.iter().fold(0.0f64, |most, one| most.max(one.0));
        let mean = |of: fn(&(f64, f64, f64)) -> f64| all.iter().map(of).sum::<f64>() / 8.0;
        let [usual, took, p99] = [mean(|one| one.0), mean(|one| one.1), mean(|one| one.2)];
        println!(
            "{lasting} s: back after {usual:.1} s, {back} at most; {took:.1}, p99 {p99:.1} ms"
        );
        assert!(back <= most, "seeds 1 to 8: {lasting} s of silence, {back} s more without");
    }
}

/// A second node's first 50 requests, and its mean once it is settled; over so many cold starts.
fn cold_start(told: bool, starts: u64) -> (f64, f64) {
    let mean = |times: &[f64]| times.iter().sum::<f64>() / times.len() as f64;
    let (mut first, mut settled) = (Vec::new(), Vec::new());
    for seed in 0..starts {
        // Little enough that two nodes, of which neither sees the other's queues, do not get into
        // each other's way: what counts here is what is known.
        let mut sim = simulation(Policy::Latency, 0.2, seed);
        sim.run(8.0);
        sim.done.clear();
        // From now on the traffic goes to both, half of it to each.
        sim.per_second /= 2.0;
        let new = sim.join(0, told);
        sim.run(5.0);
        sim.done.retain(|one| one.node == new);
        sim.done.sort_by_key(|one| one.sent);
        first.extend(sim.done.iter().take(50).map(|one| one.took_ms));
        sim.done.clear();
        sim.run(10.0);
        settled.extend(sim.done.iter().filter(|one| one.node == new).map(|one| one.took_ms));
    }
    (mean(&first), mean(&settled))
}

#[test]
#[ignore = "nightly: needs an optimised build"]
fn nightly_peer_latency_estimates_speed_up_cold_start() {
    let (with, settled) = cold_start(true, 100);
    let (without, alone) = cold_start(false, 100);
    println!("with {with:.1} of {settled:.1}, without {without:.1} of {alone:.1}");
    assert!(with <= 1.15 * settled, "seeds 0 to 99: {with:.1} beside {settled:.1}");
    assert!(
        without > 1.05 * with,
        "seeds 0 to 99: {without:.1} without a peer, {with:.1} with one"
    );
}

#[test]
fn latency_policy_beats_least_connections_without_rtt_measurements() {
    for seed in 1..=sized(1, 3) {
        let [ours, theirs] = [Policy::Latency, Policy::LeastConn].map(|policy| {
            let mut sim = simulation(policy, 0.5, seed);
            sim.hides_distance = true;
            sim.run(5.0);
            sim.done.clear();
            sim.run(25.0);
            mean_and_p99(&sim.done)
        });
        println!("seed {seed}: ours {ours:.1?}, theirs {theirs:.1?}");
        assert!(ours.0 < theirs.0, "seed {seed}: {ours:?} beside {theirs:?}");
    }
}
