//! The default policy between two or three regions, compared with least connections over all of them.

use std::time::Duration;

use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tradewind_test_support::seeds;

use super::node::Policy;
use super::simulation::{Simulation, mean_and_p99};
use super::target::Target;
use super::traffic::{Service, Traffic};

/// A random service. Its nodes are in the first region.
#[derive(Debug)]
struct Workload {
    distances: Vec<f64>,
    nodes: usize,
    /// In each region.
    pods: usize,
    /// What a pod works on at full speed.
    workers: usize,
    /// Whether further requests share its cores, instead of waiting.
    shares_cores: bool,
    /// The part of one region's capacity.
    load: f64,
    page_ms: f64,
    sigma: f64,
    mix: Mix,
    streams: bool,
    /// After so many times the duration of a page, clients give up.
    patience: f64,
    fault: Fault,
}

#[derive(Clone, Copy, Debug)]
enum Mix {
    Pages,
    /// Seven of ten requests take a twentieth of the time.
    Files,
    /// 3 % take ten times as long.
    Reports,
}

/// What happens during the measurement. Slowdowns begin with it, and last for a third of it.
#[derive(Clone, Copy, Debug)]
enum Fault {
    None,
    /// The load rises steadily to this part of one region's capacity.
    Ramp(f64),
    /// It jumps there.
    Overload(f64),
    /// It does so for a tenth of the time, in four bursts.
    Bursts(f64),
    /// The near region takes so many times as long.
    Slow(f64),
    /// The same from the first request on.
    SlowStart(f64),
    /// The same for pages, and not for files.
    SlowPages(f64),
    /// The same for this share of its requests.
    Stalls(f64, f64),
    /// All regions take twice as long.
    SlowDatabase,
}

/// What the clients of one run saw. Times are in ms, and include requests that were given up.
#[derive(Clone, Copy, Debug)]
struct Stats {
    failed: f64,
    mean: f64,
    p99: f64,
    /// The share that left the region.
    left: f64,
}

/// The parts of a measurement, between which the load and the speeds change.
const STEPS: usize = 40;

impl Workload {
    /// One with 1 to 2,000 requests a second.
    fn draw(seed: u64) -> Workload {
        let rng = &mut ChaCha8Rng::seed_from_u64(seed);
        let mut all = std::iter::repeat_with(|| Workload::any(rng));
        all.find(|it| (1.0..2_000.0).contains(&(it.load * it.capacity()))).unwrap()
    }

    fn any(rng: &mut ChaCha8Rng) -> Workload {
        let mut spread = |least: f64, most: f64| rng.random_range(least.ln()..most.ln()).exp();
        let second = spread(15.0, 120.0);
        let mut distances = vec![0.5, second, second * spread(1.5, 3.0)];
        let (nodes, pods, workers) = (spread(1.0, 9.0), spread(1.0, 9.0), spread(1.0, 65.0));
        let (page_ms, patience) = (spread(20.0, 1e3), spread(15.0, 100.0));
        let (peak, slowness) = (spread(1.0, 1.5), spread(2.0, 10.0));
        let faults = [
            Fault::None,
            Fault::None,
            Fault::Ramp(peak),
            Fault::Overload(peak),
            Fault::Bursts(peak),
            Fault::Slow(slowness),
            Fault::SlowStart(slowness),
            Fault::SlowPages(slowness),
            Fault::Stalls(spread(5.0, 20.0), spread(0.1, 0.5)),
            Fault::SlowDatabase,
        ];
        let fault = *faults.choose(rng).unwrap();
        let mix = match fault {
            Fault::SlowPages(_) => Mix::Files,
            _ => *[Mix::Pages, Mix::Pages, Mix::Files, Mix::Reports].choose(rng).unwrap(),
        };
        distances.truncate(rng.random_range(2..=3));
        Workload {
            distances,
            nodes: nodes as usize,
            pods: pods as usize,
            workers: workers as usize,
            shares_cores: rng.random_bool(0.3),
            load: rng.random_range(0.1..0.8),
            page_ms,
            sigma: rng.random_range(0.1..1.0),
            mix,
            streams: rng.random_bool(0.15),
            patience,
            fault,
        }
    }

    /// The share of the requests that are not pages, and their duration in pages.
    fn others(&self) -> (f64, f64) {
        match self.mix {
            Mix::Pages => (0.0, 1.0),
            Mix::Files => (0.7, 0.05),
            Mix::Reports => (0.03, 10.0),
        }
    }

    /// The requests that one region can serve in a second.
    fn capacity(&self) -> f64 {
        let (share, pages) = self.others();
        (self.pods * self.workers) as f64 / (self.page_ms * (1.0 - share + share * pages)) * 1e3
    }

    fn traffic(&self) -> Traffic {
        let about = |mean| Service::LogNormal { mean, sigma: self.sigma };
        let (share, pages) = self.others();
        let patience_ms = (self.patience * self.page_ms).max(1e3);
        Traffic {
            others: Some((share, about(pages * self.page_ms))),
            streams: self.streams,
            client_timeout: Some(Duration::from_secs_f64(patience_ms / 1e3)),
            ..Traffic::of(about(self.page_ms))
        }
    }

    fn load_at(&self, step: usize) -> f64 {
        match self.fault {
            Fault::Ramp(peak) => self.load + (peak - self.load) * step as f64 / STEPS as f64,
            Fault::Overload(peak) => peak,
            Fault::Bursts(peak) if step % 10 == 2 => peak,
            _ => self.load,
        }
    }

    fn set_speed(&self, pod: &mut Target, is_faulty: bool) {
        let is_near = pod.region == 0;
        (pod.slowness, pod.slow_share, pod.slow_from_ms) = match self.fault {
            _ if !is_faulty => (1.0, 1.0, 0.0),
            Fault::Slow(slowness) | Fault::SlowStart(slowness) if is_near => (slowness, 1.0, 0.0),
            Fault::SlowPages(slowness) if is_near => (slowness, 1.0, self.page_ms / 5.0),
            Fault::Stalls(slowness, share) if is_near => (slowness, share, 0.0),
            Fault::SlowDatabase => (2.0, 1.0, 0.0),
            _ => (1.0, 1.0, 0.0),
        };
    }

    fn run(&self, policy: Policy, seed: u64) -> Stats {
        let per_node = |load: f64| load * self.capacity() / self.nodes as f64;
        let (sizes, rate) = ((self.nodes, self.pods), per_node(self.load));
        let mut sim = Simulation::regions_with_nodes(
            policy,
            &self.distances,
            sizes,
            self.traffic(),
            rate,
            seed,
        );
        for pod in &mut sim.targets {
            pod.cores = self.shares_cores.then_some(self.workers);
            pod.servers = self.workers * if self.shares_cores { 16 } else { 1 };
            self.set_speed(pod, matches!(self.fault, Fault::SlowStart(_)));
        }
        // Each node has a thousand requests, and a hundred pages fit after one another.
        let seconds = (1_000.0 / rate).max(self.page_ms / 10.0);
        sim.run(seconds / 2.0);
        let begun = sim.now;
        for step in 0..STEPS {
            sim.per_second = per_node(self.load_at(step));
            sim.targets.iter_mut().for_each(|pod| self.set_speed(pod, step < STEPS / 3));
            sim.run(seconds / STEPS as f64);
        }
        // The requests in progress count too.
        sim.per_second = 1e-6;
        sim.run(200.0);
        sim.done.retain(|one| one.sent >= begun);
        let share = |count: usize| count as f64 / sim.done.len() as f64;
        let (mean, p99) = mean_and_p99(&sim.done);
        Stats {
            failed: share(sim.done.iter().filter(|one| one.failed).count()),
            mean,
            p99,
            left: share(sim.done.iter().filter(|one| one.target >= self.pods).count()),
        }
    }
}

#[test]
#[ignore = "slow"]
fn default_policy_matches_least_connections_with_less_cross_region_traffic() {
    let (mut worse, mut count, mut left) = (Vec::new(), 0, [0.0; 2]);
    for seed in seeds(8, 2_000) {
        let workload = Workload::draw(seed);
        let [ours, least] = [Policy::Latency, Policy::LeastConn].map(|it| workload.run(it, seed));
        (count, left) = (count + 1, [left[0] + ours.left, left[1] + least.left]);
        let is_slower = ours.mean > 1.15 * least.mean || ours.p99 > 1.25 * least.p99;
        if is_slower || ours.failed > least.failed + 0.01 {
            worse.push(format!("seed {seed}: {ours:.3?} beside {least:.3?}, {workload:.2?}"));
        }
    }

    let [ours, least] = left.map(|sum| sum / count as f64);
    let summary = format!("worse in {} of {count}; {ours:.3} leave beside {least:.3}", worse.len());
    println!("{}\n{summary}", worse.join("\n"));
    assert!(worse.len() * 100 <= 12 * count && ours <= 0.55 * least, "{summary}");
}
