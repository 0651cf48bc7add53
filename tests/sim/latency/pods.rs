//! The default policy among the pods of one region, compared with `least_requests`.

use std::time::Duration;

use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tradewind_model::reports::outcome::RequestOutcome;

use super::findings::{Findings, seeds};
use super::node::Policy;
use super::simulation::{Simulation, percentile};
use super::target::{Pauses, SERVER_ERROR, Target};
use super::traffic::{Service, Traffic};

/// A random service in one region.
#[derive(Debug)]
struct Workload {
    pods: usize,
    workers: usize,
    nodes: usize,
    /// The part of the capacity of the pods that work at their usual speed.
    load: f64,
    mean_ms: f64,
    sigma: f64,
    streams: bool,
    /// Whether 3 % of the requests take twenty times as long.
    reports: bool,
    fault: Fault,
}

/// What happens when the measurement begins.
#[derive(Clone, Copy, Debug)]
enum Fault {
    None,
    SlowPod,
    HangingPod,
    /// Half of the pods start cold.
    WarmUp,
    Pauses,
    /// All pods become four times as slow, which brings the load to its value.
    SlowDatabase,
    /// One pod ends this share of its requests at once.
    QuickErrors(f64, RequestOutcome),
    /// All pods do so with a tenth.
    BrokenPage(RequestOutcome),
}

impl Workload {
    fn draw(seed: u64) -> Workload {
        let rng = &mut ChaCha8Rng::seed_from_u64(seed);
        let mut spread = |least: f64, most: f64| rng.random_range(least.ln()..most.ln()).exp();
        let (pods, workers, mean_ms) = (spread(2.0, 61.0), spread(1.0, 201.0), spread(20.0, 1e3));
        let error = *[RequestOutcome::Refused, SERVER_ERROR].choose(rng).unwrap();
        let faults = [
            Fault::None,
            Fault::SlowPod,
            Fault::HangingPod,
            Fault::WarmUp,
            Fault::Pauses,
            Fault::SlowDatabase,
            Fault::QuickErrors(1.0, error),
            Fault::QuickErrors(rng.random_range(0.1..0.9), error),
            Fault::BrokenPage(error),
        ];
        Workload {
            pods: pods as usize,
            workers: workers as usize,
            nodes: rng.random_range(1..=4),
            load: rng.random_range(0.2..0.95),
            mean_ms,
            sigma: rng.random_range(0.1..1.0),
            streams: rng.random_bool(0.3),
            reports: rng.random_bool(0.25),
            fault: *faults.choose(rng).unwrap(),
        }
    }

    fn per_second(&self) -> f64 {
        let lost =
            matches!(self.fault, Fault::SlowPod | Fault::HangingPod | Fault::QuickErrors(..));
        let workers = (self.pods - usize::from(lost)) * self.workers;
        let mean_ms = self.mean_ms * if self.reports { 0.97 + 0.03 * 20.0 } else { 1.0 };
        self.load * workers as f64 / mean_ms * 1e3
    }

    fn traffic(&self) -> Traffic {
        let about = |mean| Service::LogNormal { mean, sigma: self.sigma };
        Traffic {
            others: self.reports.then(|| (0.03, about(20.0 * self.mean_ms))),
            streams: self.streams,
            client_timeout: Some(Duration::from_secs_f64(self.mean_ms * 100.0 / 1e3)),
            ..Traffic::of(about(self.mean_ms))
        }
    }

    fn begin_fault(&self, at: usize, pod: &mut Target) {
        match self.fault {
            Fault::SlowPod if at == 0 => pod.slowness = 5.0,
            Fault::HangingPod if at == 0 => pod.hanging = true,
            Fault::WarmUp if at % 2 == 1 => (pod.served, pod.warm_up) = (0, 60),
            Fault::Pauses => {
                let (every_ms, lasting_ms) = (200.0 * self.mean_ms, 8.0 * self.mean_ms);
                let offset_ms = every_ms * at as f64 / self.pods as f64;
                pod.pauses = Some(Pauses { every_ms, lasting_ms, offset_ms });
            }
            Fault::SlowDatabase => pod.slowness = 1.0,
            Fault::QuickErrors(share, error) if at == 0 => pod.quick_errors = Some((share, error)),
            Fault::BrokenPage(error) => pod.quick_errors = Some((0.1, error)),
            _ => {}
        }
    }

    /// The share of the requests that fail, and p99 of the others.
    fn run(&self, policy: Policy, seed: u64) -> (f64, f64) {
        let (per_node, sizes) = (self.per_second() / self.nodes as f64, (self.nodes, self.pods));
        let mut sim =
            Simulation::new(policy, vec![vec![0.5]], sizes, per_node, (0.0, self.workers), seed);
        sim.traffic = self.traffic();
        if matches!(self.fault, Fault::SlowDatabase) {
            sim.targets.iter_mut().for_each(|pod| pod.slowness = 0.25);
        }
        let seconds = (2_000.0 / self.per_second()).max(6.0 * self.mean_ms / 1e3);
        sim.run(seconds / 3.0);
        let begun = sim.now;
        sim.targets.iter_mut().enumerate().for_each(|(at, pod)| self.begin_fault(at, pod));
        sim.run(seconds);
        // The requests in progress count too.
        sim.per_second = 1e-6;
        sim.run(200.0);
        sim.done.retain(|one| one.sent >= begun);
        let all = sim.done.len() as f64;
        sim.done.retain(|one| !one.failed);
        (1.0 - sim.done.len() as f64 / all, percentile(&sim.done, 99))
    }
}

#[test]
#[ignore = "slow"]
fn default_policy_matches_least_requests_on_most_random_workloads() {
    let (mut worse, mut ratios) = (Vec::new(), Vec::new());
    for seed in tradewind_test_support::seeds(20, 2_000) {
        let workload = Workload::draw(seed);
        let [ours, least] =
            [Policy::Latency, Policy::LeastRequests].map(|it| workload.run(it, seed));
        ratios.push(ours.1 / least.1);
        if ours.0 > least.0 + 0.01 || ours.1 > 1.3 * least.1 {
            worse.push(format!("seed {seed}: {ours:.3?} beside {least:.3?}, {workload:.2?}"));
        }
    }

    ratios.sort_by(f64::total_cmp);
    let quantiles = [5, 50, 95].map(|percent| ratios[ratios.len() * percent / 100]);
    println!("{}\nratios of p99 at 5, 50 and 95 %: {quantiles:.2?}", worse.join("\n"));
    assert!(worse.len() * 20 <= ratios.len(), "worse in {} of {}", worse.len(), ratios.len());
}

const PAGES: Service = Service::LogNormal { mean: 100.0, sigma: 0.3 };

/// Eight pods that have had requests for a minute.
fn eight_pods(traffic: &Traffic, per_second: f64, seed: u64) -> Simulation {
    let mut sim =
        Simulation::regions(Policy::Latency, &[0.5], 8, traffic.clone(), per_second, seed);
    sim.run(60.0);
    sim
}

#[test]
#[ignore = "slow"]
fn pod_rejecting_requests_gets_less_traffic_until_it_recovers() {
    let mut findings = Findings::default();
    let reports = Some((0.1, Service::Uniform(2_000.0, 6_000.0)));
    for (name, traffic, tunnels) in [
        ("pages", Traffic::of(PAGES), 0),
        ("reports", Traffic { others: reports, ..Traffic::of(PAGES) }, 0),
        ("streams", Traffic { streams: true, ..Traffic::of(PAGES) }, 0),
        ("tunnels at the others", Traffic::of(PAGES), 500),
    ] {
        let run = |seed| {
            let mut sim = eight_pods(&traffic, 40.0, seed);
            (1..8).for_each(|pod| sim.open_tunnels(pod, tunnels));

            sim.targets[0].quick_errors = Some((1.0, RequestOutcome::Refused));
            let during = sim.share(0, 60.0);

            sim.targets[0].quick_errors = None;
            sim.run(40.0);
            (during, sim.share(0, 30.0))
        };

        let all: Vec<_> = seeds().map(run).collect();
        findings.require(&format!("{name}, during"), all.iter().map(|it| it.0), 0.005..0.0625);
        findings.require(&format!("{name}, after"), all.iter().map(|it| it.1), 0.0625..0.4);
    }
    findings.assert_none();
}

#[test]
fn hung_pod_is_avoided_even_when_clients_time_out() {
    let mut findings = Findings::default();
    let impatient = Traffic { client_timeout: Some(Duration::from_secs(1)), ..Traffic::of(PAGES) };
    let two_rules = Traffic { others: Some((0.5, PAGES)), own_rule: true, ..impatient.clone() };

    for (traffic, faulty_rule) in [(impatient, None), (two_rules, Some(1))] {
        let run = |seed| {
            let mut sim = eight_pods(&traffic, 4.0, seed);
            (sim.targets[0].hanging, sim.targets[0].faulty_rule) = (true, faulty_rule);
            sim.done.clear();
            sim.run(600.0);
            sim.done.retain(|one| one.rule == faulty_rule.unwrap_or(0));
            let failed = sim.done.iter().filter(|one| one.failed).count();
            let failed = failed as f64 / sim.done.len() as f64;

            sim.targets[0].hanging = false;
            sim.run(30.0);
            (failed, sim.share(0, 200.0))
        };

        let all: Vec<_> = seeds().map(run).collect();
        findings.require(
            &format!("{faulty_rule:?}, failed"),
            all.iter().map(|it| it.0),
            0.0..0.045,
        );
        findings.require(&format!("{faulty_rule:?}, after"), all.iter().map(|it| it.1), 0.08..0.2);
    }
    findings.assert_none();
}

#[test]
fn slow_pod_receives_only_occasional_requests() {
    let mut findings = Findings::default();
    let run = |seed| {
        let mut sim = eight_pods(&Traffic::of(PAGES), 2.0, seed);
        sim.targets[0].slowness = 5.0;
        sim.run(1_500.0);
        sim.share(0, 1_500.0)
    };
    findings.require("share", seeds().map(run), 0.001..0.012);
    findings.assert_none();
}

#[test]
#[ignore = "slow"]
fn fast_requests_do_not_queue_behind_abandoned_slow_request() {
    let mut findings = Findings::default();
    // With many workers the report does not block other requests, and avoiding its pod must not do
    // harm either.
    for (workers, report_ms, timeout_ms, most) in
        [(1, 5_000.0, 600, 0.028), (1, 10_000.0, 3_000, 0.023), (16, 5_000.0, 600, 0.014)]
    {
        let run = |seed| {
            let per_second = 12.0 * workers as f64;
            let mut sim = Simulation::new(
                Policy::Latency,
                vec![vec![0.5]],
                (1, 6),
                per_second,
                (0.0, workers),
                seed,
            );
            sim.traffic = Traffic {
                others: Some((0.01, Service::Uniform(0.9 * report_ms, report_ms))),
                client_timeout: Some(Duration::from_millis(timeout_ms)),
                ..Traffic::of(PAGES)
            };

            sim.run(5_000.0 / per_second);
            sim.done.iter().filter(|one| one.failed).count() as f64 / sim.done.len() as f64
        };

        findings.require(
            &format!("{workers} workers, {report_ms} ms"),
            seeds().map(run),
            0.005..most,
        );
    }
    findings.assert_none();
}

#[test]
fn silently_restarted_pods_get_enough_traffic_to_warm_up() {
    let mut findings = Findings::default();
    for (reloaded, per_second) in [(1, 2.0), (3, 2.0), (3, 10.0), (3, 50.0)] {
        let run = |seed| {
            let traffic = Traffic::of(Service::LogNormal { mean: 20.0, sigma: 0.2 });
            let mut sim =
                Simulation::regions(Policy::Latency, &[0.5], 4, traffic, per_second, seed);
            sim.run(600.0 / per_second);

            sim.targets[..reloaded].iter_mut().for_each(|pod| (pod.served, pod.warm_up) = (0, 40));
            sim.run(600.0 / per_second);

            sim.share(3, 300.0 / per_second)
        };
        let what = format!("{reloaded} pods, {per_second}/s");
        findings.require(&what, seeds().map(run), 0.18..0.32);
    }
    findings.assert_none();
}
