//! Faults and harmless events at 0.05 to 500 requests a second, as far as the messages of the webhook.

use std::collections::BTreeSet;
use std::ops::Range;

use rand::RngExt;
use tempfile::TempDir;
use tradewind_control::messages::fleet::document::problems::ProblemEntry;
use tradewind_control::messages::paging::Paging;
use tradewind_model::reports::outcome_counts::Symptom;
use tradewind_model::reports::traffic::TargetCondition;
use tradewind_orchestrator::on_call::state::OnCall;
use tradewind_test_support::{seeded, sized};

use super::claims::draw_fault;
use super::node::PODS;
use super::{Audience, BLOG, Event, Fault, FaultSimulation, PROMO, Place, RULES, SHOP, Scanner};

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
    /// A node dies, and a load balancer sends its clients to another.
    Failover,
    /// The same after an orderly shutdown.
    Shutdown,
    /// A few crawlers fail on a page that has never worked.
    Crawlers,
    /// All requests are slow for up to twelve seconds.
    ColdStart,
    Other(Event),
}

const HARMLESS: [Harmless; 18] = [
    Harmless::Bot(Symptom::Slow),
    Harmless::Bot(Symptom::Failed),
    Harmless::Bot(Symptom::Rejected),
    Harmless::Bot(Symptom::Refused),
    Harmless::Bot(Symptom::Abandoned),
    Harmless::Handful,
    Harmless::Restart,
    Harmless::DeadPod,
    Harmless::Maintenance,
    Harmless::Failover,
    Harmless::Shutdown,
    Harmless::Crawlers,
    Harmless::ColdStart,
    Harmless::Other(Event::Stop),
    Harmless::Other(Event::Move),
    Harmless::Other(Event::HandshakeScan),
    Harmless::Other(Event::Redirect),
    Harmless::Other(Event::Delete),
];

/// A simulation whose orchestrator evaluates every two seconds, and posts every ten.
struct PagingSimulation {
    sim: FaultSimulation,
    on_call: OnCall,
    posted: Vec<ProblemEntry>,
    /// So many pods fail their health checks.
    dead_pods: usize,
    _directory: TempDir,
}

impl PagingSimulation {
    fn new(seed: u64) -> PagingSimulation {
        let mut sim = FaultSimulation::new(seed);
        // The tide multiplies the rate by 1 to 2.
        sim.rates[SHOP] = 0.05 * sized(400f64, 10_000.0).powf(sim.rng.random()) / 1.5;
        sim.audience = match sim.rng.random_range(0..4) {
            0 => Audience::Strangers,
            1 => Audience::Shared(sim.rng.random_range(1..=3)),
            _ => Audience::Sessions,
        };
        // A new orchestrator takes 150 s to learn whether a rule has long polls.
        let warm_up = (200.0 / sim.rates[SHOP]).clamp(150.0, 900.0) as u64 + seed % 10;
        sim.run(warm_up, BLOG..3);

        let directory = tempfile::tempdir().unwrap();
        PagingSimulation {
            sim,
            on_call: OnCall::open(directory.path(), None),
            posted: Vec::new(),
            dead_pods: 0,
            _directory: directory,
        }
    }

    /// The rules beyond `RULES` fail all the time.
    fn run(&mut self, seconds: u64) {
        let sim = &mut self.sim;
        for _ in 0..seconds {
            for node in sim.nodes.iter_mut().filter(|_| self.dead_pods > 0) {
                node.counted(SHOP).states[..self.dead_pods].fill(TargetCondition::Down);
            }
            (RULES.len()..sim.services.len())
                .for_each(|rule| sim.request(rule, Some(Symptom::Failed)));
            sim.step();

            let now = sim.second * 1_000;
            if sim.second.is_multiple_of(2) {
                self.on_call.record(
                    &sim.findings(),
                    &sim.traffic,
                    |it| ProblemEntry::of(it, |_| 0),
                    now,
                );
            }
            if sim.second.is_multiple_of(10) {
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
        let sim = &mut self.sim;
        match event {
            Harmless::Bot(symptom) => add_bot(sim, symptom, false),
            Harmless::Crawlers => {
                (0..sim.rng.random_range(2..=4)).for_each(|_| add_bot(sim, Symptom::Failed, true))
            }
            Harmless::Handful => {
                for _ in 0..sim.rng.random_range(1..=5) {
                    let wait = sim.rng.random_range(0..60);
                    sim.end_after(wait, SHOP, Some(Symptom::Failed));
                }
            }
            Harmless::Restart | Harmless::ColdStart => {
                let is_cold = matches!(event, Harmless::ColdStart);
                sim.fault = Some((if is_cold { Fault::Slowness } else { Fault::ServerError }, 1.0));
                let seconds = sim.rng.random_range(1..=12);
                self.run(seconds);
                self.sim.fault = None;
            }
            Harmless::DeadPod => {
                sim.fault = Some((Fault::DeadPod, 0.0));
                self.dead_pods = 1;
            }
            Harmless::Maintenance => {
                sim.maintenance = BTreeSet::from(["*".to_owned()]);
                sim.rates.fill(0.0);
                self.dead_pods = PODS;
            }
            Harmless::Failover | Harmless::Shutdown => {
                sim.has_shut_down = matches!(event, Harmless::Shutdown);
                sim.node_died = Some(sim.second);
                sim.events.push((sim.second, Event::Move));
            }
            Harmless::Other(event) => sim.events.push((sim.second, event)),
        }
    }
}

fn add_bot(sim: &mut FaultSimulation, symptom: Symptom, is_crawler: bool) {
    let client = sim.client();
    let rate = 0.2 * 100f64.powf(sim.rng.random());
    let until = sim.second + 240;
    sim.scanners.push(Scanner { rule: SHOP, symptom, client, rate, until, is_crawler });
}

fn draw_harmless(seed: u64) -> Harmless {
    HARMLESS[seed as usize % HARMLESS.len()]
}

fn pages_needlessly(seed: u64) -> bool {
    let mut paging = PagingSimulation::new(seed);
    let rate = paging.sim.rates[SHOP];
    let audience = paging.sim.audience;
    let event = draw_harmless(seed);
    paging.begin(event);
    paging.run(300);

    paging
        .posted
        .first()
        .inspect(|it| {
            println!("seed {seed}: {event:?} of {audience:?} at {rate:.2}/s pages: {}", it.text)
        })
        .is_some()
}

/// Whether a fault is posted within 90 s, and whether it is resolved while it lasts. None if it costs fewer
/// than ten clients their requests in its first minute.
fn follow_fault(seed: u64, other_faults: usize) -> Option<(bool, bool)> {
    let mut paging = PagingSimulation::new(seed);
    let sim = &mut paging.sim;
    let (fault, place, _) = draw_fault(seed, sim.rng.random_range(1..20));
    let drawn: f64 = [0.1, 0.3, 1.0, 1.0][sim.rng.random_range(0..4)];
    let share = match (fault, place) {
        (Fault::Slowness, Place::Anywhere) => drawn.max(1.0 / 3.0),
        // A rule that still serves most of its pages may redirect the others on purpose.
        (Fault::RedirectLoop | Fault::EmptyPages | Fault::Malformed, _) => 1.0,
        (_, Place::Path | Place::Pod | Place::Replica) => drawn.min(0.25),
        _ => drawn,
    };
    match fault {
        // A new filter that refuses one address and serves the others is a ban.
        Fault::Lockout
            if matches!(sim.audience, Audience::Shared(_)) && place != Place::Anywhere =>
        {
            return None;
        }
        Fault::Malformed => sim.rates[BLOG..].fill(0.0),
        Fault::ClosedPort => {
            sim.node_died = Some(sim.second);
            sim.has_shut_down = sim.rng.random();
        }
        Fault::Takeover => sim.commits[PROMO].push(sim.second),
        Fault::Lockout => sim.commits[SHOP].push(sim.second),
        Fault::NotFound if share < 1.0 => sim.commits[SHOP].push(sim.second),
        _ => {}
    }
    sim.fault = Some((fault, share));
    sim.place = place;

    paging.run(60);
    let FaultSimulation { victims, audience, .. } = paging.sim;
    if victims < 10 {
        return None;
    }
    paging.run(30);
    let is_posted = !paging.posted.is_empty();
    let seen = Vec::from_iter(paging.sim.problems().iter().map(|it| (it.severity, it.text())));

    paging.sim.add_other_rules(other_faults);
    paging.run(210);
    let ends = paging.posted.iter().scan(0, |open, it| {
        *open += if it.ended.is_some() { -1 } else { 1 };
        Some(*open)
    });
    let is_resolved = ends.min() == Some(0);
    if !is_posted || is_resolved {
        println!(
            "seed {seed}: {fault:?} of {share} at {place:?} for {audience:?} with {victims} victims: posted {is_posted}, resolved {is_resolved}: {seen:?}"
        );
    }
    Some((is_posted, is_resolved))
}

fn seeds(count: u64) -> Range<u64> {
    let first = u64::from(seeded().random::<u32>());
    first..first + count
}

/// The share of so many harmless events that page.
fn needless_share(count: u64) -> f64 {
    let needless = seeds(count).filter(|seed| pages_needlessly(*seed)).count();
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
fn faults_page_on_call_but_harmless_events_do_not() {
    let count = sized(3, 50);

    assert!(needless_share(count) <= 0.1);
    assert!(missed_share(count) <= 0.25);
}

/// Two to three per cent page, mostly crashed nodes whose clients cannot be traced. The limit leaves
/// room for sampling noise.
#[test]
#[ignore = "nightly: needs an optimised build"]
fn nightly_harmless_events_rarely_page() {
    assert!(needless_share(500) <= 0.045);
}

/// About six per cent are late, mostly partial hangs that resemble long polls.
#[test]
#[ignore = "nightly: needs an optimised build"]
fn nightly_most_faults_page_within_90_seconds() {
    assert!(missed_share(500) <= 0.1);
}
