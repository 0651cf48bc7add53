//! Nodes that send requests, targets that take their time, and the distance between them.
//!
//! Each target has a number of servers, and excess requests are queued. A target keeps working on a
//! request that its node has abandoned.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tradewind_balancer::pick::unmeasured;
use tradewind_balancer::prior::{PeerReport, triangulate};
use tradewind_balancer::{AffectedClient, Attempt, FailoverCost, HangStep, TargetCell};
use tradewind_model::moment::Moment;
use tradewind_model::reports::outcome::{AttemptFault, RequestOutcome};
use tradewind_model::rule::{Outlier, Timeouts};

use super::node::{Node, Policy};
use super::target::Target;
use super::traffic::{Request, Traffic};

#[derive(Clone, Copy)]
struct Job {
    id: u64,
    node: usize,
    target: usize,
    request: Request,
    /// When the request came, be it sent for the first time or again.
    sent: Moment,
}

/// An attempt, the cell at which it began, and when the head of its streamed response came.
struct Running {
    attempt: Attempt,
    cell: TargetCell,
    head: Option<Moment>,
}

pub struct Done {
    pub node: usize,
    pub target: usize,
    pub rule: usize,
    pub sent: Moment,
    pub took_ms: f64,
    pub failed: bool,
}

enum SimEvent {
    Send(usize),
    Connected {
        node: usize,
        target: usize,
    },
    Uploaded(Job),
    /// The comparison that this request has begun then is over.
    Compared(Job, Moment),
    Arrive(Job),
    /// The head of a streamed response reaches the node.
    Head(Job),
    Served(Job),
    Ended(Job, RequestOutcome),
}

pub struct Simulation {
    pub now: Moment,
    pub targets: Vec<Target>,
    pub done: Vec<Done>,
    /// The target of each attempt, in their order.
    pub chosen: Vec<usize>,
    pub traffic: Traffic,
    pub per_second: f64,
    /// Whether connections end at a load balancer next to the node, and so show no distance.
    pub hides_distance: bool,
    rtt_ms: Vec<Vec<f64>>,
    nodes: Vec<Node>,
    policy: Policy,
    attempts: BTreeMap<u64, Running>,
    /// The requests that wait for a worker, by target.
    waiting: Vec<VecDeque<Job>>,
    queue: BTreeMap<(Moment, u64), SimEvent>,
    sequence: u64,
    rng: ChaCha8Rng,
    /// Only for the requests, so that all policies get the same ones.
    clients: ChaCha8Rng,
}

fn ms(milliseconds: f64) -> Duration {
    Duration::from_secs_f64(milliseconds.max(0.0) / 1e3)
}

impl Simulation {
    /// `per_region` nodes and targets in each region of the matrix; `mean_ms` of service.
    pub fn new(
        policy: Policy,
        rtt_ms: Vec<Vec<f64>>,
        per_region: (usize, usize),
        per_second: f64,
        service: (f64, usize),
        seed: u64,
    ) -> Simulation {
        let nodes = (0..rtt_ms.len() * per_region.0).map(|index| index / per_region.0).collect();
        Simulation::with_nodes(policy, rtt_ms, (nodes, per_region.1), per_second, service, seed)
    }

    /// One node, and two targets at each of these distances.
    pub fn one_node(
        policy: Policy,
        distances_ms: &[f64],
        per_second: f64,
        service: (f64, usize),
        seed: u64,
    ) -> Simulation {
        let rtt_ms = vec![distances_ms.to_vec(); distances_ms.len()];
        Simulation::with_nodes(policy, rtt_ms, (vec![0], 2), per_second, service, seed)
    }

    /// One node, and a target with 200 servers in each of three regions: its own, and those at 90
    /// and 170 ms. The rule names the regions.
    pub fn three_regions(
        policy: Policy,
        traffic: Traffic,
        per_second: f64,
        seed: u64,
    ) -> Simulation {
        Simulation::regions(policy, &[0.5, 90.0, 170.0], 1, traffic, per_second, seed)
    }

    /// The same with so many targets at each of these distances.
    pub fn regions(
        policy: Policy,
        distances_ms: &[f64],
        pods: usize,
        traffic: Traffic,
        per_second: f64,
        seed: u64,
    ) -> Simulation {
        Simulation::regions_with_nodes(policy, distances_ms, (1, pods), traffic, per_second, seed)
    }

    /// The same with several nodes in the first region, each with this rate.
    pub fn regions_with_nodes(
        policy: Policy,
        distances_ms: &[f64],
        (nodes, pods): (usize, usize),
        traffic: Traffic,
        per_second: f64,
        seed: u64,
    ) -> Simulation {
        let (rtt_ms, nodes) = (vec![distances_ms.to_vec(); distances_ms.len()], vec![0; nodes]);
        let sim =
            Simulation::with_nodes(policy, rtt_ms, (nodes, pods), per_second, (0.0, 200), seed);
        for node in &sim.nodes {
            node.guess_distances(sim.targets.iter().map(|target| target.region));
        }
        Simulation { traffic, ..sim }
    }

    /// One region, with nodes and targets in the zones that these lists give for each. Zones are a
    /// millisecond apart.
    pub fn zones(
        (nodes, targets): (&[usize], &[usize]),
        names_zones: bool,
        traffic: Traffic,
        per_second: f64,
        seed: u64,
    ) -> Simulation {
        let rtt_ms =
            |from: usize| targets.iter().map(move |to| if *to == from { 0.2 } else { 1.2 });
        let rtt_ms = (0..targets.len()).map(|zone| rtt_ms(zone).collect()).collect();
        let sizes = (nodes.to_vec(), 1);
        let sim =
            Simulation::with_nodes(Policy::Latency, rtt_ms, sizes, per_second, (0.0, 1), seed);

        for node in &sim.nodes {
            node.selectors[0].set_has_zones(names_zones);
            for (cell, zone) in node.cells.iter().zip(targets) {
                cell.set_region(1);
                cell.set_zone(*zone as u32 + 1, *zone == node.region);
            }
        }
        Simulation { traffic, ..sim }
    }

    fn with_nodes(
        policy: Policy,
        rtt_ms: Vec<Vec<f64>>,
        (nodes, targets_per_region): (Vec<usize>, usize),
        per_second: f64,
        service: (f64, usize),
        seed: u64,
    ) -> Simulation {
        let regions = rtt_ms.len();
        let count = regions * targets_per_region;
        let targets =
            (0..count).map(|index| Target::new(index / targets_per_region, service.1)).collect();
        let nodes = nodes
            .into_iter()
            .enumerate()
            .map(|(index, region)| Node::new(region, count, index))
            .collect();
        let mut sim = Simulation {
            now: Moment::START + Duration::from_secs(1),
            targets,
            done: Vec::new(),
            chosen: Vec::new(),
            traffic: Traffic::of_benchmark(service.0),
            per_second,
            hides_distance: false,
            rtt_ms,
            nodes,
            policy,
            attempts: BTreeMap::new(),
            queue: BTreeMap::new(),
            sequence: 0,
            rng: ChaCha8Rng::seed_from_u64(seed),
            clients: ChaCha8Rng::seed_from_u64(!seed),
            waiting: vec![VecDeque::new(); count],
        };
        for node in 0..sim.nodes.len() {
            let first = sim.pause();
            sim.at(first, SimEvent::Send(node));
        }
        sim
    }

    /// Another node beside this one, which tells it what it has measured, or does not.
    pub fn join(&mut self, beside: usize, told: bool) -> usize {
        let number = self.nodes.len();
        let old = &self.nodes[beside];
        let new = Node::new(old.region, old.cells.len(), number);
        let mut typical = Vec::new();
        for (cell, measured) in new.cells.iter().zip(&old.cells) {
            let Some(readings) = measured.readings(self.now).filter(|_| told) else { continue };
            let row = readings.row(String::new());
            let words = [PeerReport { row: &row, rtt: ms(NEXT_DOOR_MS) }];
            if let Some(prior) = triangulate(&words) {
                assert!(cell.import(&prior, self.now));
                typical.push(prior.svc_ms);
            }
        }
        if !typical.is_empty() {
            new.selectors[0].import(typical.iter().sum::<f64>() / typical.len() as f64);
        }
        self.nodes.push(new);
        let first = self.pause();
        self.at(first, SimEvent::Send(number));
        number
    }

    pub fn run(&mut self, seconds: f64) {
        let until = self.now + Duration::from_secs_f64(seconds);
        while let Some(entry) = self.queue.first_entry().filter(|entry| entry.key().0 <= until) {
            let ((at, _), event) = entry.remove_entry();
            self.now = at;
            self.happen(event);
        }
        self.now = until;
    }

    /// Runs, and returns the share of the attempts that went to this target meanwhile.
    pub fn share(&mut self, target: usize, seconds: f64) -> f64 {
        self.chosen.clear();
        self.run(seconds);
        let hits = self.chosen.iter().filter(|chosen| **chosen == target).count();
        hits as f64 / self.chosen.len().max(1) as f64
    }

    /// The same for all targets of a region.
    pub fn region_share(&mut self, region: usize, seconds: f64) -> f64 {
        self.chosen.clear();
        self.run(seconds);
        let hits = self.chosen.iter().filter(|chosen| self.targets[**chosen].region == region);
        hits.count() as f64 / self.chosen.len().max(1) as f64
    }

    /// Opens so many tunnels from each node to a target, which then stay idle.
    pub fn open_tunnels(&self, target: usize, count: u32) {
        for node in &self.nodes {
            (0..count).for_each(|_| node.cells[target].body_begin());
        }
    }

    /// The time until a node's next request.
    fn pause(&mut self) -> Duration {
        let unit: f64 = self.clients.random_range(1e-9..1.0);
        let intervals = if self.traffic.regular { 1.0 } else { -unit.ln() };
        Duration::from_secs_f64(intervals / self.per_second)
    }

    fn happen(&mut self, event: SimEvent) {
        match event {
            SimEvent::Send(node) => {
                let next = self.pause();
                self.at(next, SimEvent::Send(node));
                let request = self.traffic.draw(&mut self.clients);
                self.send(node, request, self.now, &[]);
            }
            SimEvent::Connected { node, target } => {
                let rtt = self.connect_time(node, target);
                self.nodes[node].cells[target].observe_connect(rtt, self.now);
            }
            SimEvent::Compared(job, begun) => self.compared(job, begun),
            SimEvent::Uploaded(job) => {
                let Running { attempt, cell, .. } =
                    self.attempts.get_mut(&job.id).expect("uploads have no timeout");
                cell.resume(attempt, &self.nodes[job.node].selectors[job.request.rule], self.now);
                attempt.sent(self.now);
                self.wait(job, Duration::ZERO, self.traffic.timeout);
            }
            SimEvent::Arrive(job) => self.arrive(job),
            SimEvent::Head(job) => {
                if let Some(Running { attempt, cell, head }) = self.attempts.get_mut(&job.id) {
                    cell.respond(
                        attempt,
                        self.now,
                        &self.nodes[job.node].selectors[job.request.rule],
                    );
                    cell.body_begin();
                    *head = Some(self.now);
                }
            }
            SimEvent::Served(job) => {
                self.targets[job.target].busy -= 1;
                if let Some(next) = self.waiting[job.target].pop_front() {
                    self.serve(next);
                }
                self.at(
                    self.one_way(job.node, job.target),
                    SimEvent::Ended(job, RequestOutcome::Good),
                );
            }
            SimEvent::Ended(job, outcome) => self.end(job, outcome),
        }
    }

    /// Sends a request that came at `sent`, and not to those that have had it.
    fn send(&mut self, node: usize, request: Request, sent: Moment, tried: &[usize]) {
        let (now, rng) = (self.now, &mut self.rng);
        let Some(target) =
            self.nodes[node].choose(self.policy, &self.targets, request.rule, tried, now, rng)
        else {
            return;
        };
        self.chosen.push(target);
        let connecting = self.connect(node, request.rule, target);
        let Node { cells, selectors, ewma, .. } = &mut self.nodes[node];
        let selector = &selectors[request.rule];
        let cell = selector.cells().of(&cells[target]).share();
        let mut attempt = cell.begin(selector, None, now);
        let outlier = Outlier::default();
        let timeout = Timeouts::default().request;
        let is_compared = attempt.is_watched()
            && cell
                .ask_for(&mut attempt, "/", selector, &outlier, timeout, || FailoverCost::Moving)
                == Some(HangStep::Compare);
        attempt.sent(now + connecting);
        let may_retry = self.traffic.retries && tried.is_empty();
        let trial = may_retry.then(|| cell.trial(selector, now)).flatten();
        ewma[target].1 += 1;
        self.sequence += 1;
        let job = Job { id: self.sequence, node, target, request, sent };
        if let Some(upload) = request.upload {
            cell.pause_for_upload(&mut attempt, selector);
            self.at(upload, SimEvent::Uploaded(job));
        } else {
            self.wait(job, connecting, trial.unwrap_or(Duration::MAX).min(self.traffic.timeout));
        }
        if is_compared {
            self.at(COMPARISON_TIME, SimEvent::Compared(job, now));
        }
        self.attempts.insert(job.id, Running { attempt, cell, head: None });
    }

    fn compared(&self, job: Job, begun: Moment) {
        let hangs =
            |at: usize| self.targets[at].hanging && self.targets[at].is_faulty_for(&job.request);
        if hangs(job.target) && !(0..self.targets.len()).all(hangs) {
            let Node { cells, selectors, .. } = &self.nodes[job.node];
            selectors[job.request.rule]
                .cells()
                .of(&cells[job.target])
                .lose_comparison(begun, self.now);
        }
    }

    /// Takes or opens a connection to the chosen target, and returns how long that takes. Also opens
    /// those that only measure a distance.
    fn connect(&mut self, node: usize, rule: usize, chosen: usize) -> Duration {
        let own = &mut self.nodes[node];
        let cells = own.selectors[rule].cells();
        let all = (own.cells.len(), |index| own.candidate(&cells, &self.targets, index));
        let mut targets = unmeasured(all, chosen, &own.selectors[rule], self.now);
        let is_new = own.idle[chosen] == 0;
        own.idle[chosen] = own.idle[chosen].saturating_sub(1);
        if is_new {
            targets.push(chosen);
        }
        for target in targets {
            self.at(self.connect_time(node, target), SimEvent::Connected { node, target });
        }
        if is_new { self.connect_time(node, chosen) } else { Duration::ZERO }
    }

    /// The node has sent all of the request, and waits for the response.
    fn wait(&mut self, job: Job, connecting: Duration, timeout: Duration) {
        self.at(connecting + self.one_way(job.node, job.target), SimEvent::Arrive(job));
        match self.traffic.client_timeout.filter(|client| *client < timeout) {
            Some(client) => self.at(client, SimEvent::Ended(job, RequestOutcome::Abandoned)),
            None => self.at(timeout, SimEvent::Ended(job, TIMED_OUT)),
        }
    }

    fn arrive(&mut self, job: Job) {
        let (target, back) = (&self.targets[job.target], self.one_way(job.node, job.target));
        if let Some(error) = target.quick_error(&job.request, &mut self.rng) {
            return self.at(ms(0.1) + back, SimEvent::Ended(job, error));
        }
        if target.hanging && target.is_faulty_for(&job.request) {
            return;
        }
        if target.busy < target.servers {
            self.serve(job);
        } else {
            self.waiting[job.target].push_back(job);
        }
        if self.traffic.streams {
            self.at(back, SimEvent::Head(job));
        }
    }

    fn serve(&mut self, job: Job) {
        let took = self.targets[job.target].serve(&job.request, self.now, &mut self.rng);
        self.at(ms(took), SimEvent::Served(job));
    }

    /// Ends an attempt, unless it has ended before. `outcome` is that for the client.
    fn end(&mut self, job: Job, outcome: RequestOutcome) {
        let Some(Running { mut attempt, cell, head }) = self.attempts.remove(&job.id) else {
            return;
        };
        let Job { node, target, request, sent, .. } = job;
        let unit = self.rng.random_range(0.0..1.0);
        let Node { selectors, ewma, idle, .. } = &mut self.nodes[node];
        let is_answered = ![TIMED_OUT, RequestOutcome::Abandoned].contains(&outcome);
        idle[target] += u32::from(is_answered);
        if is_answered {
            attempt.set_client(AffectedClient::new(job.id, 0));
        }
        if let Some(head) = head {
            cell.body_done();
            attempt.waited_for_body(self.now.since(head));
            if !is_answered {
                attempt.leave_body();
            }
        }
        let for_target = if head.is_some() { RequestOutcome::Good } else { outcome };
        cell.end(
            attempt,
            self.now,
            for_target,
            &selectors[request.rule],
            &Outlier::default(),
            unit,
        );
        let (mean, outstanding) = &mut ewma[target];
        *outstanding -= 1;
        if outcome == TIMED_OUT && self.traffic.retries {
            return self.send(node, request, sent, &[target]);
        }
        let took_ms = self.now.since(sent).as_secs_f64() * 1e3;
        // A peak counts at once, and is forgotten slowly.
        *mean = if took_ms > *mean { took_ms } else { *mean + 0.1 * (took_ms - *mean) };
        self.done.push(Done {
            node,
            target,
            rule: request.rule,
            sent,
            took_ms,
            failed: outcome != RequestOutcome::Good,
        });
    }

    fn connect_time(&self, node: usize, target: usize) -> Duration {
        if self.hides_distance { ms(NEXT_DOOR_MS) } else { 2 * self.one_way(node, target) }
    }

    fn one_way(&self, node: usize, target: usize) -> Duration {
        ms(self.rtt_ms[self.nodes[node].region][self.targets[target].region] / 2.0)
    }

    fn at(&mut self, delay: Duration, event: SimEvent) {
        self.sequence += 1;
        self.queue.insert((self.now + delay, self.sequence), event);
    }
}

/// Mean and p99 of what these took, in ms.
pub fn mean_and_p99(done: &[Done]) -> (f64, f64) {
    let mean = done.iter().map(|one| one.took_ms).sum::<f64>() / done.len() as f64;
    (mean, percentile(done, 99))
}

/// The time within which so many of a hundred ended, in ms.
pub fn percentile(done: &[Done], percent: usize) -> f64 {
    let mut times: Vec<f64> = done.iter().map(|one| one.took_ms).collect();
    times.sort_by(f64::total_cmp);
    times[times.len() * percent / 100]
}

const TIMED_OUT: RequestOutcome = RequestOutcome::Failed(AttemptFault::TimedOut);
/// Between two nodes in the same house.
const NEXT_DOOR_MS: f64 = 0.5;

/// How long the tests of a hanging target take.
const COMPARISON_TIME: Duration = Duration::from_secs(3);
