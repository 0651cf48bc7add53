//! Nodes and pods in virtual time. The nodes are in region 0.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::time::Duration;

use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;
use tradewind_balancer::Attempt;
use tradewind_model::moment::Moment;
use tradewind_model::reports::outcome::RequestOutcome;
use tradewind_model::rule::Outlier;

use super::node::Node;
use super::other_proxies::OtherProxy;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Policy {
    /// The shortest expected time, given the true speed, queue and pause of every pod.
    Oracle,
    /// The real balancer.
    Latency,
    Other(OtherProxy),
}

#[derive(Clone, Default)]
pub struct Pod {
    pub region: usize,
    pub round_trip_ms: f64,
    pub workers: usize,
    /// It starts so many times as slow, and is warm after so many requests.
    pub cold: Option<(f64, u32)>,
    /// The start and end of each time in which it does no work, in order.
    pub pauses_ms: Vec<(f64, f64)>,
}

/// The state of a pod at one moment.
#[derive(Clone, Copy)]
pub struct Condition {
    pub is_present: bool,
    /// A request takes this multiple of its work, plus `added_ms`.
    pub factor: f64,
    pub added_ms: f64,
}

impl Condition {
    pub const USUAL: Condition = Condition { is_present: true, factor: 1.0, added_ms: 0.0 };
}

/// What does not change during a run.
#[derive(Default)]
pub struct Setup {
    pub pods: Vec<Pod>,
    /// Whether requests beyond the workers share the cores, instead of waiting.
    pub shares_cores: bool,
    /// Whether the response head comes at once, and the body after the work.
    pub streams: bool,
    pub connects_at_once: bool,
    /// Whether the nodes do not know their region, and so cannot assume that the others are far.
    pub lacks_hints: bool,
}

#[derive(Clone, Copy, Default)]
pub struct Request {
    pub node: usize,
    pub rule: usize,
    pub work_ms: f64,
    /// The mean work of the rule, which only the oracle knows.
    pub mean_ms: f64,
    pub is_measured: bool,
}

/// The result of a measured request.
#[derive(Clone, Copy)]
pub struct Answer {
    pub begun_ms: f64,
    pub took_ms: f64,
    pub has_left: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Event {
    Connected { node: usize, pod: usize },
    Arrived(usize),
    Head(usize),
    Served(usize),
    Answered(usize),
}

#[derive(Clone, Copy, Default)]
struct Job {
    request: Request,
    /// Whether the request comes from a client in the pod's region, and passes no node.
    is_foreign: bool,
    pod: usize,
    begun_ms: f64,
    head_ms: Option<f64>,
    attempt: Attempt,
}

#[derive(Clone, Default)]
struct Queue {
    busy: usize,
    /// The requests of all nodes that were sent and not yet served.
    open: usize,
    served: u32,
    waiting: VecDeque<usize>,
}

pub struct World<'a> {
    pub nodes: Vec<Node>,
    pub now_ms: f64,
    setup: Setup,
    /// Maps a pod and a time to its condition.
    condition: &'a dyn Fn(usize, f64) -> Condition,
    policy: Policy,
    queues: Vec<Queue>,
    jobs: Vec<Job>,
    free_jobs: Vec<usize>,
    events: BinaryHeap<Reverse<(u64, Event)>>,
    rng: ChaCha8Rng,
    answers: Vec<Answer>,
}

impl<'a> World<'a> {
    pub fn new(
        setup: Setup,
        condition: &'a dyn Fn(usize, f64) -> Condition,
        policy: Policy,
        seed: u64,
    ) -> World<'a> {
        World {
            nodes: Vec::new(),
            now_ms: 0.0,
            queues: vec![Queue::default(); setup.pods.len()],
            setup,
            condition,
            policy,
            jobs: Vec::new(),
            free_jobs: Vec::new(),
            events: BinaryHeap::new(),
            rng: ChaCha8Rng::seed_from_u64(!seed),
            answers: Vec::new(),
        }
    }

    /// Starts a node with so many rules, and returns its index.
    pub fn add_node(&mut self, rules: usize) -> usize {
        self.nodes.push(Node::new(&self.setup, rules));
        self.nodes.len() - 1
    }

    /// Lets a node import a neighbour's measurements of the pods that it has not measured.
    pub fn ask_neighbour(&self, node: usize, neighbour: usize) {
        self.nodes[node].import(&self.nodes[neighbour], self.now());
    }

    pub fn wait_until(&mut self, end_ms: f64) {
        let is_due = |it: &Reverse<(u64, Event)>| it.0.0 as f64 <= end_ms * 1e6;
        while self.events.peek().is_some_and(is_due) {
            let Reverse((at, event)) = self.events.pop().unwrap();
            self.now_ms = at as f64 / 1e6;
            match event {
                Event::Connected { node, pod } => self.connected(node, pod),
                Event::Arrived(job) => self.arrive(job),
                Event::Head(job) => self.head(job),
                Event::Served(job) => self.finish(job),
                Event::Answered(job) => self.answer(job),
            }
        }
        self.now_ms = end_ms;
    }

    /// Completes the open requests, and returns the results of all measured ones.
    pub fn answers(mut self) -> Vec<Answer> {
        self.wait_until(f64::INFINITY);
        self.answers
    }

    pub fn request(&mut self, request: Request) {
        let Request { node, rule, .. } = request;
        let now = self.now();
        let (pod, mut connections) = self.choose(&request);

        // A request without an idle connection opens one.
        let round_trip_ms = self.setup.pods[pod].round_trip_ms;
        let connects = self.nodes[node].take_connection(pod);
        let connecting_ms =
            if connects && !self.setup.connects_at_once { round_trip_ms } else { 0.0 };

        let mut attempt = Attempt::default();
        if self.policy == Policy::Latency {
            connections.extend(connects.then_some(pod));
            for pod in connections {
                if self.setup.connects_at_once {
                    self.connected(node, pod);
                } else {
                    self.after(self.setup.pods[pod].round_trip_ms, Event::Connected { node, pod });
                }
            }

            let Node { cells, rules, .. } = &self.nodes[node];
            attempt = cells[pod].begin(&rules[rule].0, None, now);
            attempt.sent(now + time(connecting_ms));
        }

        let job = Job { request, pod, begun_ms: self.now_ms, attempt, ..Job::default() };
        self.send(job, connecting_ms + round_trip_ms / 2.0);
    }

    /// Sends a request of a region's own clients to the least busy of these pods.
    pub fn foreign_request(&mut self, pods: impl Iterator<Item = usize>, work_ms: f64) {
        let pod = pods.min_by_key(|pod| self.queues[*pod].open).expect("a region has pods");
        let request = Request { work_ms, ..Request::default() };
        self.send(Job { request, is_foreign: true, pod, ..Job::default() }, 0.0);
    }

    /// Returns the policy's choice, and the pods whose distance it wants measured.
    fn choose(&mut self, request: &Request) -> (usize, Vec<usize>) {
        let is_local = matches!(self.policy, Policy::Other(proxy) if proxy.stays_local());
        let is_used = |pod: &usize| {
            (self.condition)(*pod, self.now_ms).is_present
                && (!is_local || self.setup.pods[*pod].region == 0)
        };
        let present = Vec::from_iter((0..self.queues.len()).filter(is_used));

        let (node, now) = (&self.nodes[request.node], self.now());
        match self.policy {
            Policy::Oracle => (self.fastest(&present, request.mean_ms), Vec::new()),
            Policy::Latency => node.pick(request.rule, &present, now, &mut self.rng),
            Policy::Other(proxy) => {
                (proxy.pick(&node.records, &present, self.now_ms, &mut self.rng), Vec::new())
            }
        }
    }

    /// The oracle's choice. It ignores cold caches, because it would never warm them otherwise.
    fn fastest(&self, present: &[usize], mean_ms: f64) -> usize {
        let mut best = (f64::INFINITY, 0, 0);
        for &at in present {
            let Condition { factor, added_ms, .. } = (self.condition)(at, self.now_ms);
            let (pod, open) = (&self.setup.pods[at], self.queues[at].open);
            let ahead = (open + 1).saturating_sub(pod.workers) as f64 / pod.workers as f64;
            let pause = pod.pauses_after(self.now_ms).first().filter(|it| it.0 <= self.now_ms);
            let paused_ms = pause.map_or(0.0, |it| it.1 - self.now_ms);

            let service_ms = (mean_ms * factor + added_ms) * (1.0 + ahead);
            let offer = (pod.round_trip_ms + paused_ms + service_ms, open, at);
            if offer < best {
                best = offer;
            }
        }
        best.2
    }

    fn connected(&self, node: usize, pod: usize) {
        let round_trip = time(self.setup.pods[pod].round_trip_ms);
        self.nodes[node].cells[pod].observe_connect(round_trip, self.now());
    }

    fn send(&mut self, job: Job, delay_ms: f64) {
        self.queues[job.pod].open += 1;
        let at = self.free_jobs.pop().unwrap_or(self.jobs.len());
        if at == self.jobs.len() {
            self.jobs.push(job);
        }
        self.jobs[at] = job;
        self.after(delay_ms, Event::Arrived(at));
    }

    fn arrive(&mut self, job: usize) {
        let Job { pod, is_foreign, .. } = self.jobs[job];
        if self.setup.streams && !is_foreign {
            self.after(self.setup.pods[pod].round_trip_ms / 2.0, Event::Head(job));
        }
        if self.queues[pod].busy >= self.setup.pods[pod].workers && !self.setup.shares_cores {
            return self.queues[pod].waiting.push_back(job);
        }
        self.serve(job);
    }

    fn serve(&mut self, job: usize) {
        let Job { pod: at, request, .. } = self.jobs[job];
        let Condition { factor, added_ms, .. } = (self.condition)(at, self.now_ms);
        let (pod, queue) = (&self.setup.pods[at], &mut self.queues[at]);
        queue.busy += 1;
        queue.served += 1;

        let cold = pod.cold.map_or(1.0, |(factor, warm_after)| {
            let missing = warm_after.saturating_sub(queue.served);
            1.0 + (factor - 1.0) * f64::from(missing) / f64::from(warm_after)
        });
        let sharing = (queue.busy as f64 / pod.workers as f64).max(1.0);

        let mut end_ms = self.now_ms + request.work_ms * factor * cold * sharing + added_ms;
        for (start, end) in pod.pauses_after(self.now_ms) {
            if *start >= end_ms {
                break;
            }
            end_ms += end - start.max(self.now_ms);
        }
        self.after(end_ms - self.now_ms, Event::Served(job));
    }

    fn finish(&mut self, job: usize) {
        let Job { pod, is_foreign, .. } = self.jobs[job];
        self.queues[pod].busy -= 1;
        self.queues[pod].open -= 1;
        if let Some(next) = self.queues[pod].waiting.pop_front() {
            self.serve(next);
        }

        if is_foreign {
            self.free_jobs.push(job);
        } else {
            self.after(self.setup.pods[pod].round_trip_ms / 2.0 + 1e-3, Event::Answered(job));
        }
    }

    fn head(&mut self, job: usize) {
        let now = self.now();
        let Job { request, pod, attempt, head_ms, .. } = &mut self.jobs[job];
        *head_ms = Some(self.now_ms);
        if self.policy == Policy::Latency {
            let Node { cells, rules, .. } = &self.nodes[request.node];
            cells[*pod].respond(attempt, now, &rules[request.rule].0);
            cells[*pod].body_begin();
        }
    }

    fn answer(&mut self, job: usize) {
        let now = self.now();
        let Job { request, pod, begun_ms, head_ms, mut attempt, .. } = self.jobs[job];
        self.free_jobs.push(job);

        let node = &mut self.nodes[request.node];
        node.return_connection(pod);
        node.records[pod].add(head_ms.unwrap_or(self.now_ms) - begun_ms, self.now_ms);
        if self.policy == Policy::Latency {
            let (cell, rule) = (&node.cells[pod], &node.rules[request.rule].0);
            if let Some(head_ms) = head_ms {
                cell.body_done();
                attempt.waited_for_body(time(self.now_ms - head_ms));
            }
            cell.end(attempt, now, RequestOutcome::Good, rule, &Outlier::default(), 0.5);
        }

        if request.is_measured {
            let has_left = self.setup.pods[pod].region > 0;
            self.answers.push(Answer { begun_ms, took_ms: self.now_ms - begun_ms, has_left });
        }
    }

    fn now(&self) -> Moment {
        Moment::from_nanos(((self.now_ms + 1e3) * 1e6).round() as u64)
    }

    fn after(&mut self, ms: f64, event: Event) {
        self.events.push(Reverse((((self.now_ms + ms) * 1e6).round() as u64, event)));
    }
}

impl Pod {
    /// The pauses that are not over at this time.
    fn pauses_after(&self, ms: f64) -> &[(f64, f64)] {
        &self.pauses_ms[self.pauses_ms.partition_point(|it| it.1 <= ms)..]
    }
}

fn time(ms: f64) -> Duration {
    Duration::from_secs_f64(ms.max(0.0) / 1e3)
}
