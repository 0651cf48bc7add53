//! The requests of one run. All policies get the same ones.

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::situations::{MEAN_MS, Machine, ROUND_TRIPS_MS, Situation};
use crate::latency::oracle::draw_pause_ms;
use crate::latency::oracle::world::{Answer, Condition, Pod, Policy, Request, Setup, World};
use crate::latency::traffic::Service;

impl Situation {
    /// `rate` is the number of requests a second for each node and rule.
    pub fn run(&self, policy: Policy, rate: f64, nodes: usize, seed: u64) -> Vec<Answer> {
        // An episode takes a third of its cycle. Busy rules have shorter episodes, to save time.
        let episode_ms = 1e3 * (3_000.0 / rate).clamp(10.0, 600.0);
        let run_ms = 1e3 * (1_000.0 / rate / self.rules as f64).max(10.0);
        let run_ms = match (self.has_episodes(), self.rules) {
            (true, _) => run_ms.max(3.0 * episode_ms),
            (_, 1) => run_ms,
            _ => 3.0 * run_ms,
        };
        let condition = |at: usize, now_ms: f64| Condition {
            is_present: !self.machines[at].is_new || now_ms > run_ms / 3.0,
            factor: self.machines[at].factors[usize::from((now_ms / episode_ms) as u64 % 3 == 1)],
            ..Condition::USUAL
        };
        let mut world = World::new(self.setup(rate * nodes as f64), &condition, policy, seed);

        // A fresh node has the last slot, and is replaced after 20 requests.
        let slots = nodes + usize::from(self.fresh.is_some());
        let mut serving = Vec::from_iter((0..slots).map(|_| world.add_node(self.rules + 1)));
        let clients = &mut ChaCha8Rng::seed_from_u64(seed);
        let per_node = rate * self.rules as f64 + self.busy_rule;

        while world.now_ms < run_ms {
            let slot = clients.random_range(0..slots);
            let rule = ((clients.random_range(0.0..per_node) / rate) as usize).min(self.rules);
            match self.fresh {
                None => world.ask_neighbour(slot, (slot + 1) % slots),
                Some(has_priors) if slot == nodes && world.nodes[serving[slot]].requests == 20 => {
                    serving[slot] = world.add_node(self.rules + 1);
                    if has_priors {
                        world.ask_neighbour(serving[slot], 0);
                    }
                }
                Some(_) => {}
            }

            let is_measured = rule < self.rules
                && world.now_ms > run_ms / 10.0
                && (self.fresh.is_none() || slot == nodes);
            world.request(Request { node: serving[slot], is_measured, ..self.draw(rule, clients) });
            world.wait_until(world.now_ms + draw_pause_ms(per_node * slots as f64, clients));
        }
        world.answers()
    }

    fn setup(&self, rate: f64) -> Setup {
        let pod = |(machine, workers): (&Machine, usize)| Pod {
            region: machine.region,
            round_trip_ms: ROUND_TRIPS_MS[machine.region],
            workers,
            cold: machine.is_new.then_some((5.0, 60)),
            ..Pod::default()
        };
        Setup {
            pods: self.machines.iter().zip(self.workers_for(rate)).map(pod).collect(),
            connects_at_once: true,
            lacks_hints: !self.has_hints,
            ..Setup::default()
        }
    }

    /// The rules' means range from half to twice the usual one.
    fn draw(&self, rule: usize, clients: &mut ChaCha8Rng) -> Request {
        let (share, factor) = self.others;
        let usual_ms = MEAN_MS * [1.0, 0.5, 2.0][rule % 3];
        let mean = usual_ms * if clients.random_bool(share) { factor } else { 1.0 };
        Request {
            rule,
            work_ms: Service::LogNormal { mean, sigma: self.sigma }.draw(clients),
            mean_ms: usual_ms * (1.0 - share + share * factor),
            ..Request::default()
        }
    }
}
