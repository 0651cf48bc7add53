//! Some time after a fault has ended, each target again gets the traffic that it would have had,
//! including overflow.
//!
//! One node runs the same requests twice, with and without the fault. It has no health checks, so
//! the balancer must notice the recovery by itself.

use std::collections::BTreeMap;
use std::time::Duration;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tradewind_balancer::levels::{Level, Levels};
use tradewind_balancer::pick::{Candidate, Criteria, Picked, Steering, pick};
use tradewind_balancer::{AffectedClient, Attempt, FailoverCost, Selector, TargetCell};
use tradewind_model::moment::Moment;
use tradewind_model::reports::outcome::{AttemptFault, RequestOutcome};
use tradewind_model::rule::sets::{self, SetNumber};
use tradewind_model::rule::{Action, Balance, Outlier};
use tradewind_model::samples::forwarding;
use tradewind_test_support::seeds;

const WARM_UP: Duration = Duration::from_secs(20);
/// From the start of the fault to the start of the comparison.
const FAULT_AND_RECOVERY: Duration = Duration::from_secs(150);
const COMPARED: Duration = Duration::from_mins(1);
/// The longest fault.
const MAX_FAULT: Duration = Duration::from_secs(40);
const TIMEOUT: Duration = Duration::from_secs(30);

/// About eight requests are open at a time.
const MEAN_GAP_SECONDS: f64 = 0.05;
const MEAN_SERVICE_SECONDS: f64 = 0.4;

/// By how much a target's share of the requests may differ between the two runs. It is well below
/// the share of any target that gets overflow.
const TOLERANCE: f64 = 0.08;

#[derive(Clone, Copy, Debug)]
struct Server {
    priority: u8,
    weight: u32,
    capacity: Option<u16>,
}

const fn server(priority: u8, weight: u32, capacity: Option<u16>) -> Server {
    Server { priority, weight, capacity }
}

const POLICIES: [Balance; 4] =
    [Balance::Latency, Balance::LeastRequests, Balance::RoundRobin, Balance::First];

const LAYOUTS: [&[Server]; 4] = [
    &[server(0, 1, None), server(0, 1, None), server(1, 1, None)],
    &[server(0, 1, Some(2)), server(1, 1, None)],
    &[server(0, 1, Some(2)), server(0, 2, Some(4)), server(1, 1, None)],
    &[server(0, 1, Some(2)), server(1, 1, Some(4)), server(2, 1, None)],
];

#[derive(Clone, Copy, Debug)]
enum Symptom {
    /// The target does not respond, and its clients leave after two seconds.
    ClientsLeave,
    TimesOut,
    Unreachable,
    Errors,
    Slow,
}

const SYMPTOMS: [Symptom; 5] = [
    Symptom::ClientsLeave,
    Symptom::TimesOut,
    Symptom::Unreachable,
    Symptom::Errors,
    Symptom::Slow,
];

#[derive(Clone, Copy, Debug)]
struct Fault {
    symptom: Symptom,
    /// The affected target, or `None` for all.
    target: Option<usize>,
    duration: Duration,
}

struct Node<'a> {
    servers: &'a [Server],
    policy: &'a Balance,
    levels: Option<Levels>,
    sets: Vec<Option<SetNumber>>,
    cells: Vec<TargetCell>,
    selector: Selector,
    /// The open requests, by their end and their number.
    open: BTreeMap<(Moment, u64), (TargetCell, Attempt, RequestOutcome)>,
    rng: ChaCha8Rng,
}

#[test]
#[ignore = "slow"]
fn targets_regain_their_traffic_after_any_fault() {
    let mut wrong = Vec::new();

    // Consecutive seeds go through the policies, symptoms and layouts.
    for seed in seeds(20, 1_000) {
        let servers = LAYOUTS[(seed / 5 + seed / 20) as usize % LAYOUTS.len()];
        let policy = &POLICIES[seed as usize % POLICIES.len()];
        let symptom = SYMPTOMS[seed as usize % SYMPTOMS.len()];
        let duration = MAX_FAULT.mul_f64(ChaCha8Rng::seed_from_u64(seed).random_range(0.05..1.0));
        let expected = shares(servers, policy, None, seed);

        // Let all targets have the fault, and then only one.
        for target in [None, Some((seed / 80 + 1) as usize % servers.len())] {
            let fault = Fault { symptom, target, duration };
            let found = shares(servers, policy, Some(fault), seed);
            if found.iter().zip(&expected).any(|(a, b)| (a - b).abs() > TOLERANCE) {
                wrong.push(format!(
                    "seed {seed}: {found:.2?} instead of {expected:.2?} with {policy:?} after \
                     {fault:?} in {servers:?}"
                ));
            }
        }
    }

    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// Returns each target's share of the requests at the end of a run.
fn shares(servers: &[Server], policy: &Balance, fault: Option<Fault>, seed: u64) -> Vec<f64> {
    let mut node = Node::new(servers, policy, seed);
    let mut clients = ChaCha8Rng::seed_from_u64(!seed);
    let fault_start = Moment::START + WARM_UP;
    let compared_from = fault_start + FAULT_AND_RECOVERY;

    let mut counts = vec![0.0; servers.len()];
    let mut now = Moment::START + Duration::from_secs(1);
    for number in 0.. {
        let gap = -clients.random_range(1e-9..1.0f64).ln() * MEAN_GAP_SECONDS;
        let service =
            Duration::from_secs_f64(clients.random_range(0.5..1.5) * MEAN_SERVICE_SECONDS);
        now = now + Duration::from_secs_f64(gap);
        if now > compared_from + COMPARED {
            break;
        }

        node.finish_requests(now);
        let target = node.choose(now);
        let current = fault.filter(|fault| {
            (fault_start..fault_start + fault.duration).contains(&now)
                && fault.target.is_none_or(|faulty| faulty == target)
        });
        node.send(target, number, response(current.map(|it| it.symptom), service), now);

        if now >= compared_from {
            counts[target] += 1.0;
        }
    }

    let total: f64 = counts.iter().sum();
    counts.iter().map(|count| count / total).collect()
}

/// When and how a request ends that takes `service` at a healthy target.
fn response(symptom: Option<Symptom>, service: Duration) -> (Duration, RequestOutcome) {
    let at_once = Duration::from_millis(1);
    match symptom {
        None => (service, RequestOutcome::Good),
        Some(Symptom::ClientsLeave) => (Duration::from_secs(2), RequestOutcome::Abandoned),
        Some(Symptom::TimesOut) => (TIMEOUT, RequestOutcome::Failed(AttemptFault::TimedOut)),
        Some(Symptom::Unreachable) => (at_once, RequestOutcome::Failed(AttemptFault::Unreachable)),
        Some(Symptom::Errors) => (at_once, RequestOutcome::Failed(AttemptFault::Application)),
        Some(Symptom::Slow) => (20 * service, RequestOutcome::Good),
    }
}

impl<'a> Node<'a> {
    fn new(servers: &'a [Server], policy: &'a Balance, seed: u64) -> Node<'a> {
        let mut rule = forwarding(&Vec::from_iter(servers.iter().map(|server| server.weight)));
        let Action::Forward(targets) = &mut rule.action else { panic!("the rule forwards") };
        for (target, server) in targets.iter_mut().zip(servers) {
            target.priority = server.priority;
        }

        let selector = Selector::default();
        selector.set_target_count(servers.len());

        // A real node connects first. Otherwise the fastest response would count as the distance.
        let connected = |_| {
            let cell = TargetCell::new(None);
            cell.observe_connect(Duration::from_millis(1), Moment::START + Duration::from_secs(1));
            cell
        };

        Node {
            servers,
            policy,
            levels: Levels::new(&rule, &Level::of_rule(&rule, "")),
            sets: sets::number(rule.targets()),
            cells: servers.iter().map(connected).collect(),
            selector,
            open: BTreeMap::new(),
            rng: ChaCha8Rng::seed_from_u64(seed),
        }
    }

    fn choose(&mut self, now: Moment) -> usize {
        let of_rule = self.selector.cells();
        let candidate = |(at, server): (usize, &Server)| Candidate {
            weight: server.weight,
            set: self.sets[at],
            usage: server.capacity.map_or(0.0, |it| self.cells[at].open() as f32 / f32::from(it)),
            ..Candidate::seen_by(&of_rule, &self.cells[at])
        };
        let candidates: Vec<_> = self.servers.iter().enumerate().map(candidate).collect();

        let criteria = Criteria { balance: self.policy, outlier: &Outlier::default(), key: None };
        let steering = Steering { levels: self.levels.as_ref(), ..Steering::default() };
        match pick(criteria, steering, &candidates, &self.selector, now, &mut self.rng, &[]) {
            Picked::Target(index) => index,
            Picked::NoneReady(why) => panic!("no target: {why:?}"),
        }
    }

    fn send(
        &mut self,
        target: usize,
        number: u64,
        response: (Duration, RequestOutcome),
        now: Moment,
    ) {
        let Node { selector, .. } = self;
        let cell = selector.cells().of(&self.cells[target]).share();
        let mut attempt = cell.begin(selector, self.sets[target], now);
        if attempt.is_watched() {
            let cost = || FailoverCost::Moving;
            cell.ask_for(&mut attempt, "/", selector, &Outlier::default(), TIMEOUT, cost);
        }
        attempt.set_client(AffectedClient::new(number, 0));

        let (took, outcome) = response;
        self.open.insert((now + took, number), (cell, attempt, outcome));
    }

    fn finish_requests(&mut self, now: Moment) {
        while let Some(entry) = self.open.first_entry().filter(|entry| entry.key().0 <= now) {
            let ((end, _), (cell, attempt, outcome)) = entry.remove_entry();
            let unit = self.rng.random_range(0.0..1.0);
            cell.end(attempt, end, outcome, &self.selector, &Outlier::default(), unit);
        }
    }
}
