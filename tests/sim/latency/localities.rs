//! When traffic leaves a region of several pods, and when it stays. Region 0 is that of the node.

use std::time::Duration;

use tradewind_model::reports::outcome::RequestOutcome;
use tradewind_test_support::sized;

use super::findings::{Findings, seeds};
use super::node::Policy;
use super::simulation::{Simulation, percentile};
use super::target::{SERVER_ERROR, Target};
use super::traffic::{Service, Traffic};

const PAGES: Service = Service::LogNormal { mean: 150.0, sigma: 0.3 };
const DISTANCES: [f64; 3] = [0.5, 25.0, 90.0];

fn simulation(pods: usize, traffic: Traffic, per_second: f64, seed: u64) -> Simulation {
    Simulation::regions(Policy::Latency, &DISTANCES, pods, traffic, per_second, seed)
}

/// Four pods in each region, after a minute with 20 pages a second.
fn settled(seed: u64) -> Simulation {
    let mut sim = simulation(4, Traffic::of(PAGES), 20.0, seed);
    sim.run(60.0);
    sim
}

type Change = fn(&mut Target);

#[test]
#[ignore = "slow"]
fn traffic_stays_local_during_rolling_deployment() {
    let mut findings = Findings::default();
    for (per_second, workers, step) in [(10.0, 200, 10.0), (35.0, 200, 2.0), (80.0, 16, 10.0)] {
        let run = |seed| {
            let mut sim = simulation(8, Traffic::of(PAGES), per_second, seed);
            sim.targets.iter_mut().for_each(|pod| pod.servers = workers);
            sim.targets[4..8].iter_mut().for_each(|pod| (pod.absent, pod.warm_up) = (true, 60));
            sim.run(60.0);
            sim.chosen.clear();

            for old in 0..4 {
                (sim.targets[old].absent, sim.targets[old + 4].absent) = (true, false);
                sim.run(step);
            }
            sim.run(15.0);

            let near = sim.chosen.iter().filter(|pod| **pod < 8).count();
            let near = near as f64 / sim.chosen.len() as f64;
            let later = sim.region_share(0, 45.0);
            (near.min(later), (4..8).map(|pod| sim.share(pod, 10.0)).fold(1.0, f64::min))
        };

        let all: Vec<_> = seeds().map(run).collect();
        findings.require(&format!("{per_second}/s, region"), all.iter().map(|it| it.0), 0.85..1.01);
        findings.require(&format!("{per_second}/s, pod"), all.iter().map(|it| it.1), 0.125..0.3);
    }
    findings.assert_none();
}

#[test]
#[ignore = "slow"]
fn slow_requests_divert_little_traffic_from_healthy_region() {
    let mut findings = Findings::default();
    let about = |mean| Service::LogNormal { mean, sigma: 0.3 };
    let traffic = Traffic { others: Some((0.1, about(1_500.0))), ..Traffic::of(about(50.0)) };

    for (per_second, slowness, most) in [
        (0.1, 1.0, 0.015),
        (1.0, 1.0, 0.015),
        (1.0, 5.0, 0.015),
        (10.0, 1.0, 0.05),
        (10.0, 5.0, 0.05),
    ] {
        let run = |seed| {
            let traffic = traffic.clone();
            let mut sim =
                Simulation::regions(Policy::Latency, &[0.5, 30.0], 4, traffic, per_second, seed);
            sim.targets[0].slowness = slowness;
            sim.run(60.0 + 1_000.0 / per_second);
            sim.region_share(1, 4_000.0 / per_second)
        };

        let what = format!("{per_second}/s, one pod {slowness} times as slow");
        findings.require(&what, seeds().map(run), 0.0..most);
    }
    findings.assert_none();
}

#[test]
#[ignore = "slow"]
fn traffic_stays_local_if_other_regions_are_no_better() {
    let mut findings = Findings::default();
    let cases: [(&str, _, Change); 10] = [
        ("all twice as slow", 0..12, |pod| pod.slowness = 2.0),
        ("all five times as slow", 0..12, |pod| pod.slowness = 5.0),
        ("5 % fail everywhere", 0..12, |pod| pod.quick_errors = Some((0.05, SERVER_ERROR))),
        ("25 % fail everywhere", 0..12, |pod| pod.quick_errors = Some((0.25, SERVER_ERROR))),
        ("a scanner", 0..12, |pod| pod.quick_errors = Some((0.7, RequestOutcome::Refused))),
        ("others refuse", 4..12, |pod| pod.quick_errors = Some((1.0, RequestOutcome::Refused))),
        ("one pod is slow", 0..1, |pod| pod.slowness = 10.0),
        ("one pod hangs", 0..1, |pod| pod.hanging = true),
        ("one pod fails", 0..1, |pod| pod.failing = true),
        ("one pod fails often", 0..1, |pod| pod.quick_errors = Some((0.4, SERVER_ERROR))),
    ];

    for (name, pods, change) in cases {
        let run = |seed| {
            let mut sim = settled(seed);
            sim.targets[pods.clone()].iter_mut().for_each(change);
            sim.region_share(0, 90.0)
        };
        findings.require(name, seeds().map(run), 0.85..1.01);
    }
    findings.assert_none();
}

#[test]
#[ignore = "slow"]
fn traffic_returns_to_all_pods_after_region_recovers() {
    let mut findings = Findings::default();
    let cases: [(&str, Change); 4] = [
        ("slow", |pod| pod.slowness = 5.0),
        ("hanging", |pod| pod.hanging = true),
        ("failing", |pod| pod.failing = true),
        ("failing often", |pod| pod.quick_errors = Some((0.4, SERVER_ERROR))),
    ];

    for ((name, change), regions) in cases.iter().flat_map(|case| [(case, 1), (case, 2)]) {
        let run = |seed| {
            let mut sim = settled(seed);
            sim.targets[..4 * regions].iter_mut().for_each(change);
            sim.run(10.0);
            let healthy = sim.region_share(regions, 30.0);

            for pod in &mut sim.targets {
                (pod.slowness, pod.hanging, pod.failing, pod.quick_errors) =
                    (1.0, false, false, None);
            }
            sim.run(20.0);
            (healthy, (0..4).map(|pod| sim.share(pod, 5.0)).fold(1.0, f64::min))
        };

        let (all, what): (Vec<_>, _) = (seeds().map(run).collect(), format!("{regions} {name}"));
        findings.require(&format!("{what}, next region"), all.iter().map(|it| it.0), 0.75..1.01);
        findings.require(&format!("{what}, pod afterwards"), all.iter().map(|it| it.1), 0.1..0.3);
    }
    findings.assert_none();
}

#[test]
fn traffic_keeps_avoiding_slow_region_after_brief_fallback_slowdown() {
    let mut findings = Findings::default();
    let run = |seed| {
        let mut sim = Simulation::regions(
            Policy::Latency,
            &DISTANCES[..2],
            4,
            Traffic::of(PAGES),
            20.0,
            seed,
        );
        sim.run(60.0);
        for (pods, slowness, seconds) in [(0..4, 5.0, 30.0), (4..8, 6.0, 3.0), (4..8, 1.0, 10.0)] {
            sim.targets[pods].iter_mut().for_each(|pod| pod.slowness = slowness);
            sim.run(seconds);
        }
        sim.region_share(1, 60.0)
    };
    findings.require("share", seeds().map(run), 0.85..1.01);
    findings.assert_none();
}

#[test]
#[ignore = "slow"]
fn overloaded_region_does_not_spill_into_region_rejecting_requests() {
    let mut findings = Findings::default();
    for streams in [false, true] {
        let run = |seed| {
            let calls = Service::LogNormal { mean: 500.0, sigma: 0.3 };
            let client_timeout = Some(Duration::from_secs(8));
            let mut sim = simulation(
                4,
                Traffic { streams, client_timeout, ..Traffic::of(calls) },
                10.0,
                seed,
            );
            sim.targets[..4].iter_mut().for_each(|pod| pod.servers = 4);
            let refusals = Some((1.0, RequestOutcome::Refused));
            sim.targets[4..8].iter_mut().for_each(|pod| pod.quick_errors = refusals);
            let before = sim.region_share(0, 60.0);

            // One and a half times the capacity of the region.
            sim.per_second = 48.0;
            sim.run(15.0);
            sim.done.clear();
            let during = sim.region_share(0, 60.0);
            let failed = sim.done.iter().filter(|one| one.failed).count();
            let failed = failed as f64 / sim.done.len() as f64;
            let p99 = percentile(&sim.done, 99);

            sim.per_second = 10.0;
            sim.run(30.0);
            [before, during, failed, p99, sim.region_share(0, 60.0)]
        };

        let all: Vec<_> = seeds().map(run).collect();
        let ranges = [0.95..1.01, 0.2..0.7, 0.0..0.02, 0.0..2_000.0, 0.9..1.01];
        let measurements = ["before", "during", "failed", "p99", "after"].iter().zip(ranges);
        for (at, (measurement, range)) in measurements.enumerate() {
            findings.require(
                &format!("streams {streams}, {measurement}"),
                all.iter().map(|it| it[at]),
                range,
            );
        }
    }
    findings.assert_none();
}

#[test]
#[ignore = "slow"]
fn p99_stays_near_least_connections_during_global_surge() {
    let mut findings = Findings::default();
    for (mean, workers) in [(20.0, 2), (200.0, 2), (80.0, 8)].into_iter().take(sized(2, 3)) {
        for quiet_seconds in [0.0, mean] {
            let p99 = |policy, seed| {
                let capacity = 8.0 * workers as f64 / mean * 1e3;
                let distances = [2.0, 10.0, 35.0, 80.0];
                let mut sim = Simulation::one_node(
                    policy,
                    &distances,
                    0.05 * capacity,
                    (mean, workers),
                    seed,
                );
                sim.traffic.timeout = Duration::from_mins(1);
                sim.run(quiet_seconds);

                sim.per_second = 0.9 * capacity;
                sim.run(mean / 4.0);
                sim.done.clear();
                sim.run(mean / 10.0);
                percentile(&sim.done, 99)
            };

            let ratios = seeds().map(|it| p99(Policy::Latency, it) / p99(Policy::LeastConn, it));
            findings.require(&format!("{mean} ms after {quiet_seconds} s"), ratios, 0.0..1.6);
        }
    }
    findings.assert_none();
}

#[test]
#[ignore = "slow"]
fn exploration_finds_newly_fastest_region_despite_backoff() {
    let mut findings = Findings::default();
    let run = |seed| {
        let traffic = Traffic::of(Service::LogNormal { mean: 400.0, sigma: 0.3 });
        let mut sim = Simulation::regions(Policy::Latency, &[0.5, 90.0], 2, traffic, 4.0, seed);
        sim.targets[2..].iter_mut().for_each(|pod| pod.added_ms = 2_000.0);
        sim.run(600.0);
        let requests = sim.region_share(1, 1_800.0) * sim.chosen.len() as f64;

        sim.targets[2..].iter_mut().for_each(|pod| (pod.added_ms, pod.slowness) = (0.0, 0.2));
        sim.run(720.0);
        (requests, sim.region_share(1, 120.0))
    };

    let all: Vec<_> = seeds().map(run).collect();
    findings.require("requests in half an hour", all.iter().map(|it| it.0), 1.5..9.5);
    findings.require("share as the fastest", all.iter().map(|it| it.1), 0.8..1.01);
    findings.assert_none();
}

#[test]
#[ignore = "slow"]
fn balancer_prefers_near_region_without_rtt_measurements() {
    let mut findings = Findings::default();
    let run = |seed| {
        let traffic = Traffic::of(Service::LogNormal { mean: 20.0, sigma: 0.3 });
        let mut sim = Simulation::regions(Policy::Latency, &[0.5, 90.0], 2, traffic, 50.0, seed);
        sim.hides_distance = true;
        sim.run(20.0);
        sim.region_share(0, 60.0)
    };
    findings.require("share", seeds().map(run), 0.95..1.01);
    findings.assert_none();
}
