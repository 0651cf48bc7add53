//! The requests and pauses of one run. All policies get the same ones.
//!
//! The other regions have clients of their own, at the usual rate.

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::model::{Position, Scope, Situation};
use crate::latency::oracle::draw_pause_ms;
use crate::latency::oracle::world::{Answer, Pod, Policy, Request, Setup, World};

/// A run is divided into this many periods. The first one is not measured.
pub const PERIODS: usize = 12;

/// One of the nodes that get requests.
struct Serving {
    node: usize,
    next_import_ms: f64,
}

impl Situation {
    pub fn run_ms(&self, rate: f64) -> f64 {
        1e3 * (1_500.0 / rate).max(600.0 / rate.powf(0.42)).max(0.06 * self.mean_ms())
    }

    /// `rate` is the usual number of requests a second in each region.
    pub fn run(&self, policy: Policy, rate: f64, seed: u64) -> Vec<Answer> {
        let (positions, run_ms) = (self.positions(), self.run_ms(rate));
        let phase = |now_ms: f64| (now_ms / run_ms).min(0.9999);
        let condition = |pod: usize, now_ms| (self.condition)(positions[pod], phase(now_ms));
        let mut world = World::new(self.setup(&positions, rate, seed), &condition, policy, seed);
        let serve = |_| Serving { node: world.add_node(1), next_import_ms: 0.0 };
        let mut serving = Vec::from_iter((0..self.nodes).map(serve));

        let clients = &mut ChaCha8Rng::seed_from_u64(seed);
        let mut next_ms = vec![0.0f64; self.round_trips_ms.len()];
        loop {
            let regions = 0..next_ms.len();
            let region = regions.min_by(|a, b| next_ms[*a].total_cmp(&next_ms[*b])).unwrap();
            if next_ms[region] >= run_ms {
                return world.answers();
            }
            world.wait_until(next_ms[region]);

            if region > 0 {
                next_ms[region] += draw_pause_ms(rate, clients);
                let turn = clients.random_range(0..self.pods);
                let pods =
                    (0..self.pods).map(|at| (region + 1) * self.pods + (at + turn) % self.pods);
                world.foreign_request(pods, self.draw_work(clients));
                continue;
            }

            let bursts = rate * (self.demand)(phase(world.now_ms)) / self.burst as f64;
            next_ms[0] += draw_pause_ms(bursts, clients);
            let at = clients.random_range(0..self.nodes);
            let node = self.prepare_node(&mut world, &mut serving, at, rate);
            let is_measured = world.now_ms >= run_ms / PERIODS as f64;
            for _ in 0..self.burst {
                let (work_ms, mean_ms) = (self.draw_work(clients), self.mean_ms());
                world.request(Request { node, rule: 0, work_ms, mean_ms, is_measured });
            }
        }
    }

    /// Replaces a node if it is due, and lets it ask a neighbour about unmeasured pods.
    fn prepare_node(&self, world: &mut World, all: &mut [Serving], at: usize, rate: f64) -> usize {
        let mut neighbour = all[(at + 1) % all.len()].node;
        let own = &mut all[at];
        if world.nodes[own.node].requests >= self.node_lifetime.max((10.0 * rate) as usize) {
            neighbour = own.node;
            *own = Serving { node: world.add_node(1), next_import_ms: 0.0 };
        }

        if world.now_ms >= own.next_import_ms {
            world.ask_neighbour(own.node, neighbour);
            own.next_import_ms = world.now_ms + 5_000.0;
        }
        own.node
    }

    fn positions(&self) -> Vec<Position> {
        let of_region = |region| {
            let count = self.pods * if region == 0 { 2 } else { 1 };
            (0..count).map(move |number| Position { region, number, is_spare: number >= self.pods })
        };
        (0..self.round_trips_ms.len()).flat_map(of_region).collect()
    }

    fn setup(&self, positions: &[Position], rate: f64, seed: u64) -> Setup {
        let pod = |(at, position): (usize, &Position)| {
            let service_ms = self.mean_ms() + (self.condition)(*position, 0.0).added_ms;
            let needed = rate * service_ms / 1e3 / self.load / self.pods as f64;
            Pod {
                region: position.region,
                round_trip_ms: self.round_trips_ms[position.region],
                workers: (needed.round() as usize).max(self.min_workers),
                cold: position.is_spare.then_some(self.cold),
                pauses_ms: self.draw_pauses(at, self.run_ms(rate), seed),
            }
        };
        Setup {
            pods: positions.iter().enumerate().map(pod).collect(),
            shares_cores: self.shares_cores,
            streams: self.streams,
            ..Setup::default()
        }
    }

    fn draw_pauses(&self, pod: usize, run_ms: f64, seed: u64) -> Vec<(f64, f64)> {
        let Some(pauses) = self.pauses else { return Vec::new() };
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        rng.set_stream(1 + if pauses.scope == Scope::EachPod { pod as u64 } else { 0 });

        let (mut all, mut end) = (Vec::new(), 0.0);
        while end < run_ms {
            let start = end + 1e3 * pauses.every_seconds * rng.random_range(0.2..1.8);
            end = start + rng.random_range(pauses.lasting_ms.0..pauses.lasting_ms.1);
            all.push((start, end));
        }
        all
    }
}
