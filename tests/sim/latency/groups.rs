//! Many quiet rules with the same targets. Region 0 is that of the node.

use std::time::Duration;

use super::findings::{Findings, seeds};
use super::node::Policy;
use super::traffic::{Service, Traffic};
use super::world::World;

const PAGES: Service = Service::LogNormal { mean: 100.0, sigma: 0.3 };

/// Two targets in each of two regions that are 60 ms apart, after 600 requests.
fn settled(traffic: Traffic, per_second: f64, seed: u64) -> World {
    let mut world = World::regions(Policy::Latency, &[0.5, 60.0], 2, traffic, per_second, seed);
    world.run(600.0 / per_second);
    world
}

fn domains(count: usize) -> Traffic {
    Traffic { domains: count, ..Traffic::of(PAGES) }
}

/// Domains, and one more rule that has this share of the requests.
fn with_other_rule(share: f64, service: Service) -> Traffic {
    Traffic { others: Some((share, service)), own_rule: true, ..domains(30) }
}

/// Runs for this many requests, and returns the share of the domains' requests that stay near.
fn near_share(world: &mut World, requests: f64) -> f64 {
    let begun = world.now;
    world.run(requests / world.per_second);
    let done = world.done.iter().filter(|one| one.rule >= 2 && one.sent >= begun);
    done.clone().filter(|one| one.target < 2).count() as f64 / done.count() as f64
}

#[test]
#[ignore = "slow"]
fn quiet_rules_leave_slow_region_and_return_together() {
    let mut findings = Findings::default();
    for (count, per_second) in [(200, 10.0), (200, 0.1), (30, 1.0), (3, 1.0)] {
        let run = |seed| {
            let mut world = settled(domains(count), per_second, seed);
            world.targets[..2].iter_mut().for_each(|pod| pod.added_ms = 400.0);
            near_share(&mut world, 30.0);
            let during = near_share(&mut world, 600.0);
            world.targets[..2].iter_mut().for_each(|pod| pod.added_ms = 0.0);
            near_share(&mut world, 200.0);
            (during, near_share(&mut world, 200.0))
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
fn quiet_rules_follow_busy_rule_out_of_slow_region() {
    let run = |seed| {
        let mut world = settled(with_other_rule(0.99, PAGES), 10.0, seed);
        world.run(300.0);
        world.targets[..2].iter_mut().for_each(|pod| pod.added_ms = 400.0);
        world.run(5.0);
        near_share(&mut world, 600.0)
    };
    let mut findings = Findings::default();
    findings.require("share", seeds().map(run), 0.0..0.25);
    findings.assert_none();
}

#[test]
#[ignore = "slow"]
fn rules_stay_if_another_is_slow_everywhere() {
    let mut findings = Findings::default();
    for (share, per_second) in [(0.1, 5.0), (0.5, 2.0), (0.9, 10.0)] {
        let run = |seed| {
            let mut world = settled(with_other_rule(share, PAGES), per_second, seed);
            world
                .targets
                .iter_mut()
                .for_each(|pod| (pod.faulty_rule, pod.slowness) = (Some(1), 15.0));
            near_share(&mut world, 600.0)
        };
        findings.require(&format!("{share} of {per_second}/s"), seeds().map(run), 0.97..1.01);
    }
    findings.assert_none();
}

#[test]
fn rules_stay_if_another_hangs_in_their_region() {
    let mut findings = Findings::default();
    for (share, per_second) in [(0.3, 2.0), (0.9, 10.0)] {
        let run = |seed| {
            let client_timeout = Some(Duration::from_secs(10));
            let traffic = Traffic { client_timeout, ..with_other_rule(share, PAGES) };
            let mut world = settled(traffic, per_second, seed);
            let near = world.targets[..2].iter_mut();
            near.for_each(|pod| (pod.faulty_rule, pod.hanging) = (Some(1), true));
            near_share(&mut world, 600.0)
        };
        findings.require(&format!("{share} of {per_second}/s"), seeds().map(run), 0.85..1.01);
    }
    findings.assert_none();
}

#[test]
#[ignore = "slow"]
fn rules_stay_during_bursts_of_unlike_rule() {
    let mut findings = Findings::default();
    for mean in [2.0, 2_000.0] {
        let run = |seed| {
            let other = Service::LogNormal { mean, sigma: 0.3 };
            let mut world = settled(domains(30), 1.5, seed);
            let shares = [0.9, 0.0, 0.9, 0.0].map(|share| {
                world.traffic = with_other_rule(share, other);
                near_share(&mut world, 300.0)
            });
            shares.iter().sum::<f64>() / 4.0
        };
        findings.require(&format!("{mean} ms"), seeds().map(run), 0.97..1.01);
    }
    findings.assert_none();
}

#[test]
fn young_rules_of_different_speeds_stay_in_healthy_region() {
    let mut findings = Findings::default();
    for (domain_factor, mean) in [(3.7, 3.0), (2.0, 20.0)] {
        let run = |seed| {
            let fastest = Traffic::of(Service::LogNormal { mean, sigma: 0.3 });
            let traffic = Traffic { domains: 6, domain_factor, ..fastest };
            near_share(
                &mut World::regions(Policy::Latency, &[0.5, 90.0], 2, traffic, 6.0, seed),
                450.0,
            )
        };
        findings.require(&format!("factor {domain_factor}"), seeds().map(run), 0.987..1.01);
    }
    findings.assert_none();
}

#[test]
#[ignore = "slow"]
fn quiet_rules_with_reports_stay_in_healthy_region() {
    let run = |seed| {
        let reports = Some((0.1, Service::LogNormal { mean: 3_000.0, sigma: 0.3 }));
        near_share(&mut settled(Traffic { others: reports, ..domains(30) }, 2.0, seed), 3_000.0)
    };
    let mut findings = Findings::default();
    findings.require("share", seeds().map(run), 0.92..1.01);
    findings.assert_none();
}
