//! The latency policy under real traffic: pages beside reports, long polls, uploads and long calls;
//! few requests, and clients that give up. Target 0 is in the node's region.

use std::time::Duration;

use tradewind_test_support::sized;

use super::findings::{Findings, seeds};
use super::node::Policy;
use super::simulation::{Simulation, mean_and_p99, percentile};
use super::traffic::{Service, Traffic};

const PAGES: Service = Service::LogNormal { mean: 20.0, sigma: 0.3 };

fn about(mean: f64) -> Service {
    Service::LogNormal { mean, sigma: 0.05 }
}

/// Pages of 20 ms, and what comes beside them.
fn mixes() -> Vec<(&'static str, Traffic)> {
    let beside = |share, ms| Traffic { others: Some((share, about(ms))), ..Traffic::of(PAGES) };
    let uploads = Some((0.2, Duration::from_secs(20)));
    let varied = Service::LogNormal { mean: 20.0, sigma: 0.7 };
    vec![
        ("pages alone", Traffic::of(PAGES)),
        ("1 % reports", beside(0.01, 1_500.0)),
        ("10 % reports", beside(0.1, 1_500.0)),
        ("10 % reports, varied pages", Traffic { usual: varied, ..beside(0.1, 1_500.0) }),
        ("3 % long polls", beside(0.03, 10_000.0)),
        ("reports in their own rule", Traffic { own_rule: true, ..beside(0.1, 1_500.0) }),
        ("long polls in their own rule", Traffic { own_rule: true, ..beside(0.03, 10_000.0) }),
        ("20 % of 300 ms", beside(0.2, 300.0)),
        ("20 % uploads", Traffic { uploads, ..Traffic::of(PAGES) }),
    ]
}

/// Calls of 1 to 30 s.
fn long_calls() -> Vec<(&'static str, Traffic)> {
    vec![
        ("long calls, mostly short", Traffic::of(Service::LogUniform(1_000.0, 30_000.0))),
        ("long calls, evenly spread", Traffic::of(Service::Uniform(1_000.0, 30_000.0))),
    ]
}

/// A simulation whose targets never run out of workers.
fn idle(policy: Policy, traffic: &Traffic, per_second: f64, seed: u64) -> Simulation {
    let mut sim = Simulation::three_regions(policy, traffic.clone(), per_second, seed);
    sim.targets.iter_mut().for_each(|target| target.servers = 10_000);
    sim
}

/// The share that stays in the region, and the median beside that of always staying.
fn staying(traffic: &Traffic, per_second: f64, seconds: (f64, f64), seed: u64) -> (f64, f64) {
    let [ours, near] = [Policy::Latency, Policy::First].map(|policy| {
        let mut sim = idle(policy, traffic, per_second, seed);
        sim.run(seconds.0);
        sim.done.clear();
        (sim.share(0, seconds.1), percentile(&sim.done, 50))
    });
    (ours.0, ours.1 / near.1)
}

fn require_staying(cases: &[(&str, Traffic)], rates: &[(f64, (f64, f64))]) {
    let mut findings = Findings::default();
    for (name, traffic) in cases {
        // A false alarm lasts until its samples expire, which takes long where requests do.
        let least = if name.contains("long") && !traffic.own_rule { 0.8 } else { 0.95 };
        for &(rate, seconds) in rates {
            let all: Vec<_> = seeds().map(|seed| staying(traffic, rate, seconds, seed)).collect();
            let what = format!("{name}, {rate} a second");
            findings.require(&format!("{what}, share"), all.iter().map(|one| one.0), least..1.01);
            findings.require(&format!("{what}, median"), all.iter().map(|one| one.1), 0.0..1.1);
        }
    }
    findings.assert_none();
}

#[test]
#[ignore = "slow"]
fn occasional_slow_requests_do_not_shift_traffic() {
    require_staying(&mixes(), &[(0.2, (0.0, 7_200.0)), (20.0, (5.0, 120.0))]);
}

#[test]
#[ignore = "slow"]
fn long_running_requests_stay_in_local_region() {
    require_staying(&long_calls(), &[(0.2, (120.0, 14_400.0)), (20.0, (120.0, 300.0))]);
}

#[test]
#[ignore = "nightly: needs an optimised build"]
fn nightly_high_concurrency_is_not_mistaken_for_queueing() {
    require_staying(&mixes(), &[(1_000.0, (5.0, 40.0))]);
    require_staying(&long_calls(), &[(200.0, (120.0, 200.0))]);
}

#[derive(Clone, Copy, Debug)]
enum Fault {
    Slow,
    Hanging,
    Failing,
}

fn set(sim: &mut Simulation, fault: Fault, on: bool) {
    let near = &mut sim.targets[0];
    match fault {
        Fault::Slow => near.slowness = if on { 10.0 } else { 1.0 },
        Fault::Hanging => near.hanging = on,
        Fault::Failing => near.failing = on,
    }
}

/// Requires a faulty target to have lost its traffic `left` seconds after the fault began, and to
/// have half of it `back` seconds after the fault ended.
fn require_failover(cases: &[(&str, Traffic)], lasting: &[f64], left: f64, back: f64) {
    let mut findings = Findings::default();
    for (name, traffic) in cases {
        for fault in [Fault::Slow, Fault::Hanging, Fault::Failing] {
            for &lasting in lasting {
                let run = |seed| {
                    let mut sim = idle(Policy::Latency, traffic, 20.0, seed);
                    sim.run(2.0 * back);
                    set(&mut sim, fault, true);
                    sim.run(left);
                    let during = sim.share(0, lasting - left);
                    set(&mut sim, fault, false);
                    sim.run(back);
                    (during, sim.share(0, left))
                };
                // One seed in five notices a slowdown among reports late, so two are too few.
                let all = Vec::from_iter(tradewind_test_support::seeds(4, 16).map(run));
                let what = format!("{name}, {fault:?} for {lasting} s");
                findings.require(&format!("{what}, during"), all.iter().map(|it| it.0), 0.0..0.11);
                findings.require(&format!("{what}, after"), all.iter().map(|it| it.1), 0.5..1.01);
            }
        }
    }
    findings.assert_none();
}

#[test]
#[ignore = "slow"]
fn traffic_leaves_faulty_target_and_returns_within_seconds() {
    require_failover(&mixes(), sized(&[15.0][..], &[15.0, 100.0]), 5.0, 15.0);
}

#[test]
#[ignore = "slow"]
fn long_running_requests_avoid_faulty_target_until_it_recovers() {
    require_failover(&long_calls(), &[180.0], 60.0, 120.0);
}

#[test]
#[ignore = "slow"]
fn overloaded_region_spills_over_only_part_of_its_traffic() {
    let [reports, calls] = [mixes().remove(2).1, long_calls().remove(0).1];
    // Each load is one and a half times what the near target can serve.
    let cases = [
        ("pages, 2 workers", Traffic::of(PAGES), 2, 150.0, 20.0, 150.0),
        ("pages, 20 workers", Traffic::of(PAGES), 20, 1_500.0, 5.0, 150.0),
        ("reports, 2 workers", reports.clone(), 2, 18.0, 120.0, 600.0),
        ("reports, 200 workers", reports, 200, 1_800.0, 10.0, 400.0),
        ("long calls, 200 workers", calls, 200, 35.0, 240.0, 17_000.0),
    ];

    let mut findings = Findings::default();
    for (name, traffic, servers, rate, seconds, most_ms) in cases {
        let run = |seed| {
            let mut sim = idle(Policy::Latency, &traffic, rate / 5.0, seed);
            sim.targets[0].servers = servers;
            sim.run(seconds);

            sim.per_second = rate;
            sim.run(seconds / 2.0);
            sim.done.clear();
            (sim.share(0, seconds), mean_and_p99(&sim.done).0)
        };

        let all: Vec<(f64, f64)> = seeds().map(run).collect();
        findings.require(&format!("{name}, share"), all.iter().map(|one| one.0), 0.1..0.75);
        findings.require(&format!("{name}, mean"), all.iter().map(|one| one.1), 0.0..most_ms);
    }
    findings.assert_none();
}

/// A request every two seconds, from clients that give up after seven.
fn sparse(traffic: &Traffic, seed: u64) -> Simulation {
    let client_timeout = Some(Duration::from_secs(7));
    idle(Policy::Latency, &Traffic { regular: true, client_timeout, ..traffic.clone() }, 0.5, seed)
}

#[test]
#[ignore = "slow"]
fn client_timeouts_steer_traffic_away_from_hung_target() {
    let mut findings = Findings::default();
    // A report of 1.5 s is hardly overdue after 2 s, so it takes one more where reports are common.
    let cases = [(0, 8.0, 3.5), (0, 600.0, 3.5), (1, 600.0, 3.5), (2, 600.0, 4.5), (7, 600.0, 3.5)];
    for (mix, before, most_in_a_row) in cases {
        let (name, traffic) = &mixes()[mix];
        let run = |seed| {
            let mut sim = sparse(traffic, seed);
            sim.run(before);

            sim.targets[0].hanging = true;
            sim.share(0, 20.0);
            let in_a_row = sim.chosen.iter().take_while(|target| **target == 0).count();
            let later = sim.share(0, 1_800.0);
            let farthest = sim.chosen.iter().filter(|target| **target == 2).count();

            sim.targets[0].hanging = false;
            sim.run(180.0);
            [in_a_row as f64, later, farthest as f64 / 900.0, sim.share(0, 120.0)]
        };

        let all: Vec<[f64; 4]> = seeds().map(run).collect();
        let ranges = [1.0..most_in_a_row, 0.0..0.05, 0.0..0.02, 0.9..1.01];
        let measurements = ["in a row", "later", "farthest", "recovered"].iter().zip(ranges);
        for (at, (measurement, range)) in measurements.enumerate() {
            let what = format!("{name}, after {before} s, {measurement}");
            findings.require(&what, all.iter().map(|one| one[at]), range);
        }
    }
    findings.assert_none();
}

#[test]
fn sparse_traffic_fails_over_to_nearest_healthy_region() {
    for seed in 0..20 {
        let mut sim = sparse(&Traffic::of(PAGES), seed);
        sim.run(10.0);
        sim.targets[0].failing = true;
        let second = sim.share(1, 300.0);
        assert!(second > 0.75 && !sim.chosen.contains(&2), "seed {seed}: {:?}", sim.chosen);
    }
}

#[test]
#[ignore = "slow"]
fn traffic_avoids_local_target_that_is_often_slow() {
    let mut findings = Findings::default();
    for (name, traffic) in &mixes()[..3] {
        let always = |seed| {
            let mut sim = idle(Policy::Latency, traffic, 20.0, seed);
            sim.targets[0].slowness = 15.0;
            sim.run(60.0);
            sim.share(0, 120.0)
        };
        findings.require(&format!("{name}, always"), seeds().map(always), 0.0..0.2);

        let often = |seed| {
            let mut sim = idle(Policy::Latency, traffic, 20.0, seed);
            sim.run(60.0);
            sim.targets[0].slowness = 100.0;
            sim.targets[0].slow_share = 0.6;
            sim.run(30.0);
            sim.share(0, 120.0)
        };
        findings.require(&format!("{name}, often"), seeds().map(often), 0.0..0.5);
    }
    findings.assert_none();
}

#[test]
fn new_low_traffic_rule_leaves_region_that_slows_down() {
    let run = |seed| {
        let traffic = Traffic::of(Service::LogNormal { mean: 100.0, sigma: 0.3 });
        let mut sim = Simulation::regions(Policy::Latency, &[0.5, 25.0], 3, traffic, 1.0, seed);
        sim.run(35.0);
        sim.targets[..3].iter_mut().for_each(|target| target.slowness = 8.0);
        sim.run(15.0);
        sim.region_share(0, 120.0)
    };
    let mut findings = Findings::default();
    findings.require("share", seeds().map(run), 0.0..0.2);
    findings.assert_none();
}

#[test]
fn traffic_avoids_region_with_persistent_tail_latency() {
    let run = |seed| {
        let traffic = Traffic::of(Service::LogNormal { mean: 100.0, sigma: 0.3 });
        let mut sim = Simulation::regions(Policy::Latency, &[0.5, 25.0], 3, traffic, 7.0, seed);
        sim.targets[..3].iter_mut().for_each(|it| (it.slowness, it.slow_share) = (16.0, 0.25));
        sim.run(120.0);
        sim.region_share(0, 120.0)
    };
    let mut findings = Findings::default();
    findings.require("share", seeds().map(run), 0.0..0.3);
    findings.assert_none();
}

#[test]
#[ignore = "slow"]
fn target_hanging_for_one_rule_still_serves_other_rule() {
    let mut findings = Findings::default();
    let api = Some((0.25, about(100.0)));
    let traffic = Traffic { others: api, own_rule: true, ..Traffic::of(PAGES) };
    for (name, hangs, gives_up) in
        [("clients give up", true, Some(5)), ("clients wait", true, None), ("slow", false, None)]
    {
        let client_timeout = gives_up.map(Duration::from_secs);
        let traffic = Traffic { client_timeout, ..traffic.clone() };

        let run = |seed| {
            let mut sim = idle(Policy::Latency, &traffic, 20.0, seed);
            // The near target's share of the API requests and of the pages, over 60 s.
            let near = |sim: &mut Simulation| {
                sim.done.clear();
                sim.run(60.0);
                [1, 0].map(|rule| {
                    let done = sim.done.iter().filter(|one| one.rule == rule);
                    let near = done.clone().filter(|one| one.target == 0).count();
                    near as f64 / done.count() as f64
                })
            };

            sim.run(60.0);

            sim.targets[0].faulty_rule = Some(1);
            sim.targets[0].hanging = hangs;
            sim.targets[0].slowness = 20.0;
            sim.run(10.0);
            let [api, pages] = near(&mut sim);

            sim.targets[0].hanging = false;
            sim.targets[0].slowness = 1.0;
            sim.run(15.0);
            [api, pages, near(&mut sim)[0]]
        };

        let runs: Vec<[f64; 3]> = seeds().map(run).collect();
        let measurements = |at: usize| runs.iter().map(move |run| run[at]);
        findings.require(&format!("{name}, API"), measurements(0), 0.0..0.1);
        findings.require(&format!("{name}, pages"), measurements(1), 0.9..1.01);
        findings.require(&format!("{name}, API afterwards"), measurements(2), 0.8..1.01);
    }
    findings.assert_none();
}

#[test]
#[ignore = "slow"]
fn slowed_local_target_keeps_traffic_while_still_fastest() {
    let mut findings = Findings::default();
    // Where a tenth are reports, twice the mean time would be more than the distance.
    for ((name, traffic), alone) in mixes().iter().zip([2.0, 2.0, 1.25, 1.25]).step_by(sized(2, 1))
    {
        for (slowed, slowness) in [(1, alone), (3, 10.0)] {
            let run = |seed| {
                let mut sim = idle(Policy::Latency, traffic, 20.0, seed);
                sim.run(60.0);
                sim.targets[..slowed].iter_mut().for_each(|target| target.slowness = slowness);
                sim.run(60.0);
                sim.share(0, 120.0)
            };
            let what = format!("{name}, {slowed} targets {slowness} times as slow");
            findings.require(&what, seeds().map(run), 0.75..1.01);
        }
    }
    findings.assert_none();
}

/// The first requests of a young rule look like a hang, after which the near target starts slowly.
#[test]
#[ignore = "slow"]
fn slow_start_completes_despite_long_running_requests() {
    let (_, evenly_spread) = &long_calls()[1];
    let shares = (0..sized(1, 20)).map(|seed| staying(evenly_spread, 200.0, (120.0, 60.0), seed).0);

    let shares = Vec::from_iter(shares);
    let mean = shares.iter().sum::<f64>() / shares.len() as f64;
    assert!(mean > 0.85, "the region keeps {shares:?}; a slow start without end keeps 0.06");
}
