//! One run in virtual time. All policies get the same requests.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::time::Duration;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tradewind_balancer::Attempt;
use tradewind_model::moment::Moment;
use tradewind_model::reports::outcome::RequestOutcome;
use tradewind_model::rule::Outlier;

use super::node::Node;
use super::situations::{MEAN_MS, ROUND_TRIPS_MS, Situation};

#[derive(Clone, Copy, PartialEq)]
pub enum Policy {
    /// The shortest expected time, given the true speed, workers and queue of every target.
    Oracle,
    /// The real balancer.
    Latency,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Event {
    Request,
    Arrived(usize),
    Served(usize),
    Answered(usize),
}

struct Job {
    node: usize,
    rule: usize,
    target: usize,
    sent: Moment,
    work_ms: f64,
    counts: bool,
    attempt: Attempt,
}

#[derive(Default)]
struct Target {
    workers: usize,
    busy: usize,
    /// The requests of all nodes that were sent and not yet served.
    open: usize,
    served: u32,
    waiting: VecDeque<usize>,
}

pub struct Simulation<'a> {
    situation: &'a Situation,
    policy: Policy,
    rate: f64,
    /// The nodes that get requests. A fresh node replaces the last one.
    serving: Vec<usize>,
    nodes: Vec<Node>,
    targets: Vec<Target>,
    jobs: Vec<Job>,
    events: BinaryHeap<Reverse<(u64, Event)>>,
    now: Moment,
    seconds: f64,
    episode_seconds: f64,
    clients: ChaCha8Rng,
    rng: ChaCha8Rng,
}

impl Simulation<'_> {
    /// Returns the latency of each measured request, in milliseconds. `rate` is the number of
    /// requests a second for each node and rule.
    pub fn run(
        situation: &Situation,
        policy: Policy,
        rate: f64,
        nodes: usize,
        seed: u64,
    ) -> Vec<f64> {
        // An episode takes a third of its cycle. Busy rules have shorter episodes, to save time.
        let episode_seconds = (3_000.0 / rate).clamp(10.0, 600.0);
        let seconds = (1_000.0 / rate / situation.rules as f64).max(10.0);
        let seconds = match (situation.has_episodes(), situation.rules) {
            (true, _) => seconds.max(3.0 * episode_seconds),
            (_, 1) => seconds,
            _ => 3.0 * seconds,
        };

        let now = Moment::START + Duration::from_secs(1);
        let workers = situation.workers_for(rate * nodes as f64);
        let nodes = nodes + usize::from(situation.fresh.is_some());
        let mut sim = Simulation {
            situation,
            policy,
            rate,
            serving: (0..nodes).collect(),
            nodes: (0..nodes).map(|_| Node::new(situation)).collect(),
            targets: workers.map(|workers| Target { workers, ..Target::default() }).collect(),
            jobs: Vec::new(),
            events: BinaryHeap::new(),
            now,
            seconds,
            episode_seconds,
            clients: ChaCha8Rng::seed_from_u64(seed),
            rng: ChaCha8Rng::seed_from_u64(!seed),
        };

        let mut samples = Vec::new();
        sim.after(0.0, Event::Request);
        while let Some(Reverse((at, event))) = sim.events.pop() {
            sim.now = Moment::from_nanos(at);
            match event {
                Event::Request => sim.request(),
                Event::Arrived(job) => sim.arrive(job),
                Event::Served(job) => sim.finish(job),
                Event::Answered(job) => samples.extend(sim.answer(job)),
            }
        }
        samples
    }

    fn elapsed(&self) -> f64 {
        self.now.as_nanos() as f64 / 1e9 - 1.0
    }

    /// The target's present service time as a multiple of the request's, once it is warm.
    fn factor(&self, target: usize) -> f64 {
        let is_episode = (self.elapsed() / self.episode_seconds) as u64 % 3 == 1;
        self.situation.machines[target].factors[usize::from(is_episode)]
    }

    fn round_trip_ms(&self, target: usize) -> f64 {
        ROUND_TRIPS_MS[self.situation.machines[target].region]
    }

    fn request(&mut self) {
        let Situation { rules, busy_rule, sigma, others, .. } = *self.situation;
        let per_node = self.rate * rules as f64 + busy_rule;
        let [pause, a, b] = [(); 3].map(|()| self.clients.random_range(1e-9..1.0f64));
        if self.elapsed() < self.seconds {
            self.after(-pause.ln() * 1e3 / per_node / self.serving.len() as f64, Event::Request);
        }

        // Draw the request. The rules' means range from half to twice the usual one.
        let slot = self.clients.random_range(0..self.serving.len());
        let rule = ((self.clients.random_range(0.0..per_node) / self.rate) as usize).min(rules);
        let mean_ms = MEAN_MS * [1.0, 0.5, 2.0][rule % 3];
        let kind = if self.clients.random_bool(others.0) { others.1 } else { 1.0 };
        let normal = (-2.0 * a.ln()).sqrt() * (std::f64::consts::TAU * b).cos();
        let work_ms = mean_ms * kind * (sigma * normal - sigma * sigma / 2.0).exp();

        let counts = rule < rules && self.counts(slot);
        let node = self.serving[slot];
        let (target, attempt) =
            self.choose(node, rule, mean_ms * (1.0 - others.0 + others.0 * others.1));
        self.nodes[node].requests += 1;
        self.targets[target].open += 1;
        self.after(self.round_trip_ms(target) / 2.0, Event::Arrived(self.jobs.len()));
        self.jobs.push(Job { node, rule, target, sent: self.now, work_ms, counts, attempt });
    }

    /// Whether a request at this node is measured. Replaces a fresh node that has had 20 requests.
    fn counts(&mut self, slot: usize) -> bool {
        let Some(has_priors) = self.situation.fresh else {
            return self.elapsed() > self.seconds / 10.0;
        };
        if slot + 1 < self.serving.len() {
            return false;
        }

        if self.nodes[self.serving[slot]].requests == 20 {
            let fresh = Node::new(self.situation);
            if has_priors {
                fresh.import(&self.nodes[0], self.now);
            }
            self.serving[slot] = self.nodes.len();
            self.nodes.push(fresh);
        }
        self.elapsed() > self.seconds / 10.0
    }

    fn choose(&mut self, node: usize, rule: usize, mean_ms: f64) -> (usize, Attempt) {
        let machines = &self.situation.machines;
        let is_present = |at: &usize| !machines[*at].is_new || self.elapsed() > self.seconds / 3.0;
        let present: Vec<usize> = (0..machines.len()).filter(is_present).collect();
        if self.policy == Policy::Oracle {
            return (self.fastest(&present, mean_ms), Attempt::default());
        }

        // Ask a neighbour about the targets whose measurements have expired.
        if self.situation.fresh.is_none() && self.nodes.len() > 1 {
            self.nodes[node].import(&self.nodes[(node + 1) % self.nodes.len()], self.now);
        }

        let node = &self.nodes[node];
        let (target, mut measured) = node.pick(rule, &present, self.now, &mut self.rng);
        if !node.cells[target].is_sampled(self.now) {
            measured.push(target);
        }
        for at in measured {
            let round_trip = Duration::from_secs_f64(self.round_trip_ms(at) / 1e3);
            node.cells[at].observe_connect(round_trip, self.now);
        }
        (target, node.cells[target].begin(&node.rules[rule].0, None, self.now))
    }

    /// The oracle's choice. Ties are broken at random.
    fn fastest(&mut self, present: &[usize], mean_ms: f64) -> usize {
        let mut best = (f64::INFINITY, 0, 0);
        for &at in present {
            let Target { open, workers, .. } = self.targets[at];
            let ahead = (open + 1).saturating_sub(workers) as f64 / workers as f64;
            let expected = self.round_trip_ms(at) + mean_ms * self.factor(at) * (1.0 + ahead);
            let offer = (expected, self.rng.random::<u32>(), at);
            if offer < best {
                best = offer;
            }
        }
        best.2
    }

    fn arrive(&mut self, job: usize) {
        let at = self.jobs[job].target;
        let target = &mut self.targets[at];
        if target.busy == target.workers {
            return target.waiting.push_back(job);
        }

        target.busy += 1;
        target.served += 1;
        let is_new = self.situation.machines[at].is_new;
        let cold = if is_new { f64::from(60u32.saturating_sub(target.served)) / 60.0 } else { 0.0 };
        self.after(
            self.jobs[job].work_ms * self.factor(at) * (1.0 + 4.0 * cold),
            Event::Served(job),
        );
    }

    fn finish(&mut self, job: usize) {
        let at = self.jobs[job].target;
        self.targets[at].busy -= 1;
        self.targets[at].open -= 1;
        if let Some(next) = self.targets[at].waiting.pop_front() {
            self.arrive(next);
        }
        self.after(self.round_trip_ms(at) / 2.0, Event::Answered(job));
    }

    fn answer(&mut self, job: usize) -> Option<f64> {
        let Job { node, rule, target, sent, counts, attempt, .. } = self.jobs[job];
        if self.policy == Policy::Latency {
            let Node { cells, rules, .. } = &self.nodes[node];
            let outlier = &Outlier::default();
            cells[target].end(
                attempt,
                self.now,
                RequestOutcome::Good,
                &rules[rule].0,
                outlier,
                0.5,
            );
        }
        counts.then(|| self.now.since(sent).as_secs_f64() * 1e3)
    }

    fn after(&mut self, ms: f64, event: Event) {
        self.events.push(Reverse((self.now.as_nanos() + (ms * 1e6) as u64, event)));
    }
}
