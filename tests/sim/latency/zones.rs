//! The default policy in one region with three zones, compared with the same rule without zones.

use std::time::Duration;

use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tradewind_model::reports::outcome::RequestOutcome;
use tradewind_test_support::seeds;

use super::findings::Findings;
use super::simulation::{Simulation, percentile};
use super::traffic::{Service, Traffic};

/// A random service in three zones.
#[derive(Clone, Copy, Debug)]
struct Workload {
    nodes_per_zone: usize,
    pods_per_zone: usize,
    workers: usize,
    /// The fraction of the capacity of all zones.
    load: f64,
    page_ms: f64,
    sigma: f64,
    streams: bool,
    fault: Fault,
}

/// What is wrong with the first zone. Changes happen when the measurement begins.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    None,
    /// It has half as many pods as the others.
    Undersized,
    /// Its pods are replaced by cold ones.
    Cold,
    Slow,
    Frozen,
    Failing,
    NotFound,
    /// All clients arrive at its nodes.
    AllClients,
}

const FAULTS: [Fault; 8] = [
    Fault::None,
    Fault::Undersized,
    Fault::Cold,
    Fault::Slow,
    Fault::Frozen,
    Fault::Failing,
    Fault::NotFound,
    Fault::AllClients,
];

#[derive(Clone, Copy, Debug)]
struct Stats {
    p99_ms: f64,
    failed: f64,
    /// The share of the requests that stayed in their zone.
    stayed: f64,
}

impl Workload {
    /// A workload with 3 to 2,000 requests a second.
    fn draw(seed: u64) -> Workload {
        let rng = &mut ChaCha8Rng::seed_from_u64(seed);
        let mut all = std::iter::repeat_with(|| Workload::any(rng));
        all.find(|it| (3.0..2_000.0).contains(&it.per_second())).unwrap()
    }

    fn any(rng: &mut ChaCha8Rng) -> Workload {
        let mut spread = |least: f64, most: f64| rng.random_range(least.ln()..most.ln()).exp();
        Workload {
            nodes_per_zone: spread(1.0, 4.0) as usize,
            pods_per_zone: spread(1.0, 15.0) as usize,
            workers: spread(2.0, 33.0) as usize,
            page_ms: spread(20.0, 1e3),
            load: rng.random_range(0.1..0.6),
            sigma: rng.random_range(0.1..1.0),
            streams: rng.random_bool(0.15),
            fault: *FAULTS.choose(rng).unwrap(),
        }
    }

    fn per_second(&self) -> f64 {
        self.load * (3 * self.pods_per_zone * self.workers) as f64 / self.page_ms * 1e3
    }

    fn run(&self, names_zones: bool, seed: u64) -> Stats {
        let pods = self.pods_per_zone;
        let node_zones = if self.fault == Fault::AllClients { 1 } else { 3 };
        let nodes = Vec::from_iter((0..3 * self.nodes_per_zone).map(|node| node % node_zones));
        // The last pods are spares, with which a deployment replaces those of the first zone.
        let zones = Vec::from_iter((0..4 * pods).map(|pod| pod / pods % 3));
        let traffic = Traffic {
            streams: self.streams,
            client_timeout: Some(Duration::from_secs_f64(self.page_ms / 20.0)),
            ..Traffic::of(Service::LogNormal { mean: self.page_ms, sigma: self.sigma })
        };

        let per_node = self.per_second() / nodes.len() as f64;
        let mut sim = Simulation::zones((&nodes, &zones), names_zones, traffic, per_node, seed);
        for (index, pod) in sim.targets.iter_mut().enumerate() {
            let is_missing = self.fault == Fault::Undersized && index < pods / 2;
            pod.servers = self.workers;
            pod.absent = index >= 3 * pods || is_missing;
        }

        // Each node has two thousand requests, and two hundred pages fit after one another.
        let seconds = (2_000.0 / per_node).max(self.page_ms / 5.0);
        sim.run(seconds / 2.0);
        let begun = sim.now;
        self.inject_fault(&mut sim);
        sim.run(seconds);
        sim.per_second = 1e-6;
        sim.run(200.0);

        sim.done.retain(|one| one.sent >= begun);
        let share = |count: usize| count as f64 / sim.done.len() as f64;
        Stats {
            p99_ms: percentile(&sim.done, 99),
            failed: share(sim.done.iter().filter(|one| one.failed).count()),
            stayed: share(sim.done.iter().filter(|it| zones[it.target] == nodes[it.node]).count()),
        }
    }

    fn inject_fault(&self, sim: &mut Simulation) {
        let (pods, others) = sim.targets.split_at_mut(self.pods_per_zone);
        for (pod, spare) in pods.iter_mut().zip(&mut others[2 * self.pods_per_zone..]) {
            match self.fault {
                Fault::None | Fault::Undersized | Fault::AllClients => {}
                Fault::Cold => {
                    pod.absent = true;
                    spare.absent = false;
                    spare.warm_up = 100;
                }
                Fault::Slow => pod.slowness = 4.0,
                Fault::Frozen => pod.hanging = true,
                Fault::Failing => pod.failing = true,
                Fault::NotFound => pod.quick_errors = Some((1.0, RequestOutcome::Refused)),
            }
        }
    }
}

/// Three nodes, and two pods with eight workers in each zone.
const SMALL: Workload = Workload {
    nodes_per_zone: 1,
    pods_per_zone: 2,
    workers: 8,
    load: 0.5,
    page_ms: 100.0,
    sigma: 0.5,
    streams: false,
    fault: Fault::None,
};

#[test]
fn requests_stay_in_zone_only_if_rule_names_zones() {
    let with_zones = SMALL.run(true, 1);
    let without = SMALL.run(false, 1);

    assert!(with_zones.stayed >= 0.8, "{with_zones:?}");
    assert!(without.stayed < 0.4, "{without:?}");
}

#[test]
#[ignore = "slow"]
fn requests_stay_in_zone_although_small_pods_queue_briefly() {
    let small_pods = Workload { workers: 3, page_ms: 400.0, sigma: 0.05, ..SMALL };
    let runs =
        Vec::from_iter(seeds(3, 16).map(|seed| [true, false].map(|it| small_pods.run(it, seed))));

    let mut findings = Findings::default();
    findings.require("stayed", runs.iter().map(|[with, _]| with.stayed), 0.8..1.0);
    findings.require(
        "p99",
        runs.iter().map(|[with, without]| with.p99_ms / without.p99_ms),
        0.0..1.25,
    );
    findings.assert_none();
}

#[test]
#[ignore = "slow"]
fn most_requests_stay_in_even_zones_at_half_load() {
    let stayed = seeds(4, 100).map(|seed| {
        Workload { load: 0.5, fault: Fault::None, ..Workload::draw(seed) }.run(true, seed).stayed
    });

    let mut findings = Findings::default();
    findings.require("stayed", stayed, 0.8..1.0);
    findings.assert_none();
}

#[test]
#[ignore = "slow"]
fn zones_cost_little_latency_whatever_is_wrong_with_one() {
    let mut worse = Vec::new();
    let mut count: usize = 0;
    for seed in seeds(8, 400) {
        let workload = Workload::draw(seed);
        let [with, without] = [true, false].map(|names_zones| workload.run(names_zones, seed));

        count += 1;
        if with.p99_ms > 1.25 * without.p99_ms || with.failed > without.failed + 0.01 {
            worse.push(format!("seed {seed}: {with:.3?} beside {without:.3?}, {workload:.2?}"));
        }
    }

    // About 2 % are outliers: p99 jumps when about 1 % of the requests wait at a frozen pod.
    println!("worse in {} of {count}:\n{}", worse.len(), worse.join("\n"));
    assert!(worse.len() <= count.div_ceil(25));
}
