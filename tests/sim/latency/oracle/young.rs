//! The first requests of a rule, which has few samples and no other rule to learn from.

use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;
use tradewind_test_support::seeds;

use super::world::{Answer, Condition, Pod, Policy, Request, Setup, World};
use super::{draw_pause_ms, mean_ms};
use crate::latency::findings::Findings;
use crate::latency::traffic::Service;

const ROUND_TRIPS_MS: [f64; 3] = [0.5, 20.0, 90.0];
const PODS: usize = 3;
const LOAD: f64 = 0.15;

/// A new rule whose own region is `slowness` times as slow from some time on.
#[derive(Clone, Copy, Debug)]
struct Start {
    rate: f64,
    mean_ms: f64,
    sigma: f64,
    slowness: f64,
    /// The requests before the region becomes slow, on average. They are not measured.
    healthy: usize,
    measured: usize,
}

impl Start {
    fn run(&self, policy: Policy, seed: u64) -> Vec<Answer> {
        let workers =
            (self.rate * self.mean_ms / 1e3 / LOAD / PODS as f64).round().max(8.0) as usize;
        let pod = |at| {
            let region = at / PODS;
            Pod { region, round_trip_ms: ROUND_TRIPS_MS[region], workers, ..Pod::default() }
        };
        let setup = Setup { pods: (0..3 * PODS).map(pod).collect(), ..Setup::default() };
        let slow_from_ms = 1e3 * self.healthy as f64 / self.rate;
        let condition = |pod, now_ms| {
            let is_slow = pod < PODS && now_ms >= slow_from_ms;
            Condition { factor: if is_slow { self.slowness } else { 1.0 }, ..Condition::USUAL }
        };

        let mut world = World::new(setup, &condition, policy, seed);
        let node = world.add_node(1);
        let clients = &mut ChaCha8Rng::seed_from_u64(seed);
        let mut remaining = self.measured;
        while remaining > 0 {
            let is_measured = world.now_ms >= slow_from_ms;
            remaining -= usize::from(is_measured);
            let work_ms =
                Service::LogNormal { mean: self.mean_ms, sigma: self.sigma }.draw(clients);
            world.request(Request { node, rule: 0, work_ms, mean_ms: self.mean_ms, is_measured });
            world.wait_until(world.now_ms + draw_pause_ms(self.rate, clients));
        }
        world.answers()
    }

    fn regret(&self, seed: u64) -> f64 {
        mean_ms(&self.run(Policy::Latency, seed)) / mean_ms(&self.run(Policy::Oracle, seed)) - 1.0
    }

    /// The share of the measured requests that leave the region.
    fn left(&self, seed: u64) -> f64 {
        let answers = self.run(Policy::Latency, seed);
        answers.iter().filter(|answer| answer.has_left).count() as f64 / answers.len() as f64
    }
}

#[test]
fn young_rule_leaves_region_that_was_always_slow() {
    let mut findings = Findings::default();
    // A mean of 89 ms is a median of 70 ms, at which the third region is worth a try as well.
    for (rate, mean_ms) in [(0.01, 70.0), (0.1, 70.0), (1.0, 70.0), (10.0, 70.0), (2.0, 89.0)] {
        let start = Start { rate, mean_ms, sigma: 0.7, slowness: 3.0, healthy: 0, measured: 250 };
        let regrets = seeds(16, 200).map(|seed| start.regret(seed));
        findings.require(&format!("regret at {rate}/s and {mean_ms} ms"), regrets, 0.0..0.5);
    }
    findings.assert_none();
}

#[test]
fn young_quiet_rule_leaves_region_that_becomes_slow() {
    let mut findings = Findings::default();
    for (healthy, sigma) in [(4, 0.3), (10, 0.3), (10, 0.7), (30, 0.3), (30, 0.7), (200, 0.7)] {
        let start =
            Start { rate: 0.05, mean_ms: 70.0, sigma, slowness: 5.0, healthy, measured: 15 };
        let left = seeds(16, 200).map(|seed| start.left(seed));
        findings.require(&format!("{start:?}"), left, 0.33..1.0);
    }
    findings.assert_none();
}

#[test]
fn young_rule_with_constant_times_stays_in_healthy_region() {
    let mut findings = Findings::default();
    // These times lie in all parts of a bucket of the histogram.
    for mean_ms in [1_000.0, 1_030.0, 1_080.0, 1_150.0, 1_250.0] {
        let start =
            Start { rate: 0.1, mean_ms, sigma: 0.001, slowness: 1.0, healthy: 0, measured: 250 };
        let left = seeds(2, 20).map(|seed| start.left(seed));
        findings.require(&format!("{start:?}"), left, 0.0..0.05);
    }
    findings.assert_none();
}

#[test]
fn young_rule_stays_in_healthy_region() {
    let mut findings = Findings::default();
    for rate in [0.1, 10.0] {
        for sigma in [0.3, 0.7, 1.5] {
            let start =
                Start { rate, mean_ms: 70.0, sigma, slowness: 1.0, healthy: 0, measured: 250 };
            let left = seeds(16, 200).map(|seed| start.left(seed));
            findings.require(&format!("{start:?}"), left, 0.0..0.05);
        }
    }
    findings.assert_none();
}
