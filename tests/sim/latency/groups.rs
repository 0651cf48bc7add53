//! Many quiet rules with the same targets. Region 0 is that of the node.

use std::time::Duration;

use super::findings::{Findings, seeds};
use super::node::Policy;
use super::simulation::Simulation;
use super::traffic::{Service, Traffic};

const PAGES: Service = Service::LogNormal { mean: 100.0, sigma: 0.3 };

/// Two targets in each of two regions that are 60 ms apart, after 600 requests.
fn settled(traffic: Traffic, per_second: f64, seed: u64) -> Simulation {
    let mut sim = Simulation::regions(Policy::Latency, &[0.5, 60.0], 2, traffic, per_second, seed);
    sim.run(600.0 / per_second);
    sim
}

fn domains(count: usize) -> Traffic {
    Traffic { domains: count, ..Traffic::of(PAGES) }
}

/// Domains, and one more rule that has this share of the requests.
fn with_other_rule(share: f64, service: Service) -> Traffic {
    Traffic { others: Some((share, service)), own_rule: true, ..domains(30) }
}

/// Runs for this many requests, and returns the share of the domains' requests that stay near.
fn near_share(sim: &mut Simulation, requests: f64) -> f64 {
    let begun = sim.now;
    sim.run(requests / sim.per_second);
    let done = sim.done.iter().filter(|one| one.rule >= 2 && one.sent >= begun);
    done.clone().filter(|one| one.target < 2).count() as f64 / done.count() as f64
}

#[test]
#[ignore = "slow"]
fn low_traffic_rules_avoid_slow_region_until_it_recovers() {
    let mut findings = Findings::default();
    for (count, per_second) in [(200, 10.0), (200, 0.1), (30, 1.0), (3, 1.0)] {
        let run = |seed| {
            let mut sim = settled(domains(count), per_second, seed);
            sim.targets[..2].iter_mut().for_each(|pod| pod.added_ms = 400.0);
            near_share(&mut sim, 30.0);
            let during = near_share(&mut sim, 600.0);

            sim.targets[..2].iter_mut().for_each(|pod| pod.added_ms = 0.0);
            near_share(&mut sim, 200.0);
            (during, near_share(&mut sim, 200.0))
        };

        let all: Vec<_> = seeds().map(run).collect();
        let what = format!("{count} rules, {per_second}/s");
        findings.require(&format!("{what}, during"), all.iter().map(|it| it.0), 0.0..0.2);
        findings.require(&format!("{what}, after"), all.iter().map(|it| it.1), 0.8..1.01);
    }
    findings.assert_none();
}

#[test]
#[ignore = "slow"]
fn low_traffic_rules_follow_busy_rule_out_of_slow_region() {
    let run = |seed| {
        let mut sim = settled(with_other_rule(0.99, PAGES), 10.0, seed);
        sim.run(300.0);
        sim.targets[..2].iter_mut().for_each(|pod| pod.added_ms = 400.0);
        sim.run(5.0);
        near_share(&mut sim, 600.0)
    };

    // The domains get only about six requests, so a run may have none.
    let shares = seeds().map(run).filter(|share| !share.is_nan());
    let mut findings = Findings::default();
    findings.require("share", shares, 0.0..0.25);
    findings.assert_none();
}

#[test]
#[ignore = "slow"]
fn globally_slow_rule_does_not_reroute_other_rules() {
    let mut findings = Findings::default();
    for (share, per_second) in [(0.1, 5.0), (0.5, 2.0), (0.9, 10.0)] {
        let run = |seed| {
            let mut sim = settled(with_other_rule(share, PAGES), per_second, seed);
            sim.targets
                .iter_mut()
                .for_each(|pod| (pod.faulty_rule, pod.slowness) = (Some(1), 15.0));
            near_share(&mut sim, 600.0)
        };
        findings.require(&format!("{share} of {per_second}/s"), seeds().map(run), 0.97..1.01);
    }
    findings.assert_none();
}

#[test]
fn hanging_rule_does_not_reroute_other_rules() {
    let mut findings = Findings::default();
    for (share, per_second) in [(0.3, 2.0), (0.9, 10.0)] {
        let run = |seed| {
            let client_timeout = Some(Duration::from_secs(10));
            let traffic = Traffic { client_timeout, ..with_other_rule(share, PAGES) };
            let mut sim = settled(traffic, per_second, seed);
            let near = sim.targets[..2].iter_mut();
            near.for_each(|pod| (pod.faulty_rule, pod.hanging) = (Some(1), true));
            near_share(&mut sim, 600.0)
        };
        findings.require(&format!("{share} of {per_second}/s"), seeds().map(run), 0.85..1.01);
    }
    findings.assert_none();
}

#[test]
#[ignore = "slow"]
fn bursts_on_one_rule_do_not_reroute_other_rules() {
    let mut findings = Findings::default();
    for mean in [2.0, 2_000.0] {
        let run = |seed| {
            let other = Service::LogNormal { mean, sigma: 0.3 };
            let mut sim = settled(domains(30), 1.5, seed);
            let shares = [0.9, 0.0, 0.9, 0.0].map(|share| {
                sim.traffic = with_other_rule(share, other);
                near_share(&mut sim, 300.0)
            });
            shares.iter().sum::<f64>() / 4.0
        };
        findings.require(&format!("{mean} ms"), seeds().map(run), 0.97..1.01);
    }
    findings.assert_none();
}

#[test]
fn new_rules_with_different_latencies_stay_in_healthy_region() {
    let mut findings = Findings::default();
    for (domain_factor, mean) in [(3.7, 3.0), (2.0, 20.0)] {
        let run = |seed| {
            let fastest = Traffic::of(Service::LogNormal { mean, sigma: 0.3 });
            let traffic = Traffic { domains: 6, domain_factor, ..fastest };
            near_share(
                &mut Simulation::regions(Policy::Latency, &[0.5, 90.0], 2, traffic, 6.0, seed),
                450.0,
            )
        };
        findings.require(&format!("factor {domain_factor}"), seeds().map(run), 0.987..1.01);
    }
    findings.assert_none();
}

#[test]
#[ignore = "slow"]
fn low_traffic_rules_stay_local_despite_occasional_slow_requests() {
    let run = |seed| {
        let reports = Some((0.1, Service::LogNormal { mean: 3_000.0, sigma: 0.3 }));
        near_share(&mut settled(Traffic { others: reports, ..domains(30) }, 2.0, seed), 3_000.0)
    };
    let mut findings = Findings::default();
    findings.require("share", seeds().map(run), 0.92..1.01);
    findings.assert_none();
}

#[test]
#[ignore = "slow"]
fn new_rules_with_many_reports_stay_in_healthy_region() {
    let mut findings = Findings::default();
    for (domains, plain_domains) in [(1, 0), (12, 0), (12, 6)] {
        let run = |seed| {
            let pages = Traffic::of(Service::LogNormal { mean: 10.0, sigma: 0.3 });
            let others = Some((0.3, Service::Uniform(2_000.0, 6_000.0)));
            let traffic = Traffic { others, domains, plain_domains, ..pages };
            let (distances, per_second) = ([0.5, 90.0, 160.0], 0.3 * domains as f64);
            let mut sim =
                Simulation::regions(Policy::Latency, &distances, 2, traffic, per_second, seed);
            near_share(&mut sim, 300.0 * per_second)
        };

        let what = format!("{domains} rules, {plain_domains} without reports");
        // Reports make a far region worth a few long shots.
        findings.require(&what, seeds().map(run), 0.965..1.01);
    }
    findings.assert_none();
}

#[test]
#[ignore = "slow"]
fn quiet_rules_with_mostly_static_files_leave_region_that_was_always_slow() {
    let mut findings = Findings::default();
    for domains in [1, 12] {
        let run = |seed| {
            let files = Traffic::of(Service::LogNormal { mean: 2.0, sigma: 0.3 });
            let traffic = Traffic { others: Some((0.3, PAGES)), domains, ..files };
            let per_second = 0.3 * domains as f64;
            let mut sim =
                Simulation::regions(Policy::Latency, &[0.5, 30.0], 2, traffic, per_second, seed);
            sim.targets[..2].iter_mut().for_each(|pod| pod.slowness = 5.0);

            near_share(&mut sim, 1_500.0);
            near_share(&mut sim, 600.0)
        };
        findings.require(&format!("{domains} rules"), seeds().map(run), 0.0..0.5);
    }
    findings.assert_none();
}
