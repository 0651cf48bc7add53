//! Faults and harmless events at 0.05 to 500 requests a second, as far as the messages of the webhook.

use std::collections::BTreeSet;
use std::ops::Range;

use rand::RngExt;
use tempfile::TempDir;
use tradewind_control::wire::fleet::document::problems::ProblemEntry;
use tradewind_control::wire::paging::Paging;
use tradewind_model::reports::outcome_counts::Symptom;
use tradewind_model::reports::traffic::TargetCondition;
use tradewind_orchestrator::on_call::state::OnCall;
use tradewind_test_support::{seeded, sized};

use super::claims::draw_fault;
use super::node::PODS;
use super::{BLOG, Event, Fault, PROMO, Place, RULES, SHOP, Scanner, World};

#[derive(Clone, Copy, Debug)]
enum Harmless {
    /// One client gets this symptom for minutes.
    Bot(Symptom),
    /// Up to five requests fail within a minute.
    Handful,
    /// All requests fail for up to twelve seconds.
    Restart,
    /// One pod fails its health check, and the others serve.
    DeadPod,
    /// All pods are stopped during maintenance.
    Maintenance,
    /// A node dies, and a load balancer sends its visitors to another.
    Failover,
    Other(Event),
}

const HARMLESS: [Harmless; 14] = [
    Harmless::Bot(Symptom::Failed),
    Harmless::Bot(Symptom::Rejected),
    Harmless::Bot(Symptom::Refused),
    Harmless::Bot(Symptom::Abandoned),
    Harmless::Handful,
    Harmless::Restart,
    Harmless::DeadPod,
    Harmless::Maintenance,
    Harmless::Failover,
    Harmless::Other(Event::Stop),
    Harmless::Other(Event::Move),
    Harmless::Other(Event::HandshakeScan),
    Harmless::Other(Event::Redirect),
    Harmless::Other(Event::Delete),
];

/// A world whose orchestrator evaluates every two seconds, and posts every ten.
struct Night {
    world: World,
    on_call: OnCall,
    posted: Vec<ProblemEntry>,
    /// So many pods fail their health checks.
    dead_pods: usize,
    _directory: TempDir,
}

impl Night {
    fn new(seed: u64) -> Night {
        let mut world = World::new(seed);
        // The tide multiplies the rate by 1 to 2.
        world.rates[SHOP] = 0.05 * sized(400f64, 10_000.0).powf(world.rng.random()) / 1.5;
        let warm_up = (200.0 / world.rates[SHOP]).clamp(120.0, 900.0) as u64 + seed % 10;
        world.run(warm_up, BLOG..3);

        let directory = tempfile::tempdir().unwrap();
        Night {
            world,
            on_call: OnCall::open(directory.path(), None),
            posted: Vec::new(),
            dead_pods: 0,
            _directory: directory,
        }
    }

    /// The rules beyond `RULES` fail all the time.
    fn run(&mut self, seconds: u64) {
        let world = &mut self.world;
        for _ in 0..seconds {
            for node in world.nodes.iter_mut().filter(|_| self.dead_pods > 0) {
                node.counted(SHOP).states[..self.dead_pods].fill(TargetCondition::Down);
            }
            (RULES.len()..world.services.len())
                .for_each(|rule| world.request(rule, Some(Symptom::Failed)));
            world.step();

            let now = world.second * 1_000;
            if world.second.is_multiple_of(2) {
                self.on_call.record(
                    &world.findings(),
                    &world.traffic,
                    |it| ProblemEntry::of(it, |_| 0),
                    now,
                );
            }
            if world.second.is_multiple_of(10) {
                let notifications = self.on_call.due(now);
                self.posted.extend(notifications.iter().map(|it| it.problem.clone()).filter(
                    |it| {
                        it.rules.iter().all(|id| !id.starts_with("other-"))
                            || it.concerns_rule("shop")
                    },
                ));
                self.on_call.merge(Paging { notifications, ..Paging::default() }, now);
            }
        }
    }

    fn begin(&mut self, event: Harmless) {
        let world = &mut self.world;
        match event {
            Harmless::Bot(symptom) => {
                let client = world.client();
                let rate = 0.2 * 100f64.powf(world.rng.random());
                world.scanners.push(Scanner {
                    rule: SHOP,
                    symptom,
                    client,
                    rate,
                    until: world.second + 240,
                });
            }
            Harmless::Handful => {
                for _ in 0..world.rng.random_range(1..=5) {
                    let wait = world.rng.random_range(0..60);
                    world.end_after(wait, SHOP, Some(Symptom::Failed));
                }
            }
            Harmless::Restart => {
                world.fault = Some((Fault::ServerError, 1.0));
                let seconds = world.rng.random_range(1..=12);
                self.run(seconds);
                self.world.fault = None;
            }
            Harmless::DeadPod => {
                world.fault = Some((Fault::DeadPod, 0.0));
                self.dead_pods = 1;
            }
            Harmless::Maintenance => {
                world.maintenance = BTreeSet::from(["*".to_owned()]);
                world.rates.fill(0.0);
                self.dead_pods = PODS;
            }
            Harmless::Failover => {
                world.node_died = Some(world.second);
                world.events.push((world.second, Event::Move));
            }
            Harmless::Other(event) => world.events.push((world.second, event)),
        }
    }
}

fn draw_harmless(seed: u64) -> Harmless {
    HARMLESS[seed as usize % HARMLESS.len()]
}

/// Chance hides whether the few visitors of a quiet node have moved, and its death is urgent in doubt.
fn is_decidable(event: Harmless) -> bool {
    !matches!(event, Harmless::Failover)
}

fn wakes_needlessly(seed: u64) -> bool {
    let mut night = Night::new(seed);
    let rate = night.world.rates[SHOP];
    let event = draw_harmless(seed);
    night.begin(event);
    night.run(300);

    night
        .posted
        .first()
        .inspect(|it| println!("seed {seed}: {event:?} at {rate:.2}/s pages: {}", it.text))
        .is_some()
}

/// Whether a fault is posted within 90 s, and whether it is resolved while it lasts. None if it costs fewer
/// than ten clients their requests in its first minute.
fn follow_fault(seed: u64, other_faults: usize) -> Option<(bool, bool)> {
    let mut night = Night::new(seed);
    let world = &mut night.world;
    let (fault, place, _) = draw_fault(seed, world.rng.random_range(1..20));
    let drawn: f64 = [0.1, 0.3, 1.0, 1.0][world.rng.random_range(0..4)];
    let share = match (fault, place) {
        (Fault::Slowness, _) => return None,
        // A rule that still serves most of its pages may redirect the others on purpose.
        (Fault::RedirectLoop | Fault::EmptyPages | Fault::Malformed, _) => 1.0,
        (_, Place::Path | Place::Pod | Place::Replica) => drawn.min(0.25),
        _ => drawn,
    };
    match fault {
        Fault::Malformed => world.rates[BLOG..].fill(0.0),
        Fault::ClosedPort => world.node_died = Some(world.second),
        Fault::Takeover => world.commits[PROMO].push(world.second),
        Fault::Lockout => world.commits[SHOP].push(world.second),
        Fault::NotFound if share < 1.0 => world.commits[SHOP].push(world.second),
        _ => {}
    }
    world.fault = Some((fault, share));
    world.place = place;

    night.run(60);
    let victims = night.world.victims;
    if victims < 10 {
        return None;
    }
    night.run(30);
    let is_posted = !night.posted.is_empty();
    let seen = Vec::from_iter(night.world.problems().iter().map(|it| (it.severity, it.text())));

    night.world.add_other_rules(other_faults);
    night.run(210);
    let ends = night.posted.iter().scan(0, |open, it| {
        *open += if it.ended.is_some() { -1 } else { 1 };
        Some(*open)
    });
    let is_resolved = ends.min() == Some(0);
    if !is_posted || is_resolved {
        println!(
            "seed {seed}: {fault:?} of {share} at {place:?} with {victims} victims: posted {is_posted}, resolved {is_resolved}: {seen:?}"
        );
    }
    Some((is_posted, is_resolved))
}

fn seeds(count: u64) -> Range<u64> {
    let first = u64::from(seeded().random::<u32>());
    first..first + count
}

/// The share of so many harmless events that page.
fn needless_share(count: u64, is_counted: fn(Harmless) -> bool) -> f64 {
    let drawn = Vec::from_iter(seeds(count).filter(|seed| is_counted(draw_harmless(*seed))));
    let count = drawn.len();
    let needless = drawn.into_iter().filter(|seed| wakes_needlessly(*seed)).count();
    println!("{needless} of {count} harmless events page");
    needless as f64 / count as f64
}

/// The share of the harmful ones among so many faults that are not posted in time.
fn missed_share(count: u64) -> f64 {
    let others = |number: u64| if number.is_multiple_of(51) { 500 } else { 0 };
    let faults: Vec<_> = seeds(count)
        .zip(1..)
        .filter_map(|(seed, number)| follow_fault(seed, others(number)))
        .collect();
    let missed = faults.iter().filter(|(is_posted, _)| !is_posted).count();
    let resolved = faults.iter().filter(|(_, is_resolved)| *is_resolved).count();

    println!("of {} faults, {missed} are late and {resolved} resolved", faults.len());
    assert_eq!(resolved, 0);
    missed as f64 / faults.len() as f64
}

#[test]
#[ignore = "slow"]
fn faults_wake_somebody_and_harmless_events_do_not() {
    let count = sized(3, 14);
    assert!(needless_share(count, is_decidable) <= 0.1 && missed_share(count) <= 0.25);
}

#[test]
#[ignore = "nightly: needs an optimised build"]
fn nightly_of_100_harmless_events_at_most_2_page_apart_from_failovers() {
    assert!(needless_share(500, is_decidable) <= 0.02);
    assert!(needless_share(500, |event| !is_decidable(event)) <= 0.75);
}

#[test]
#[ignore = "nightly: needs an optimised build"]
fn nightly_of_100_faults_95_are_posted_within_90_s() {
    assert!(missed_share(500) <= 0.05);
}
