//! Limits that a fleet shares: both sides of the guarantee in docs/reference/access.md.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::time::Duration;

use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use tradewind_model::ids::NodeId;
use tradewind_model::moment::Moment;
use tradewind_model::rule::rate_limit::{
    BucketId, REPORT_DELAY_MAX, RateLimit, Usage, UsageReport,
};
use tradewind_monitor::traffic::usage::UsageSums;
use tradewind_proxy::phases::rate_limit::gcra::{Bucket, may_defer_report};
use tradewind_test_support::seeded;

/// The time over which nodes and the orchestrator collect usage.
const COLLECTING: Duration = Duration::from_millis(100);

/// One client that spreads its requests over a fleet.
struct Scenario {
    limit: RateLimit,
    nodes: usize,
    /// The longest time that a message takes between a node and the orchestrator, in milliseconds.
    hop_ms_max: u64,
    /// Over how many of the nodes the client spreads, by second.
    spread: fn(u64, usize) -> usize,
    /// Whether reports are delivered, by second.
    connected: fn(u64) -> bool,
    /// Whether nodes defer slight usage, as they do without an orchestrator.
    defers: bool,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Event {
    Request,
    Report { node: usize },
    Collected { node: usize, passed: u32, tried: u32 },
    Sums,
    Learned { node: usize, passed: u32, tried: u32 },
}

impl Scenario {
    fn new(limit: RateLimit, nodes: usize) -> Scenario {
        Scenario {
            limit,
            nodes,
            hop_ms_max: 150,
            spread: |_, nodes| nodes,
            connected: |_| true,
            defers: false,
        }
    }

    /// The times of those requests that are admitted.
    fn run(&self, requests: &[Duration], rng: &mut ChaCha8Rng) -> Vec<Duration> {
        let mut buckets = vec![Bucket::shared(self.limit, Moment::START); self.nodes];
        let names: Vec<NodeId> =
            (0..self.nodes).map(|node| NodeId::parse(&format!("n{node}")).unwrap()).collect();
        let mut will_report = vec![false; self.nodes];
        let mut sums = UsageSums::default();
        let mut admitted = Vec::new();
        let mut events: BinaryHeap<_> =
            requests.iter().map(|time| Reverse((*time, Event::Request))).collect();
        let hop =
            |rng: &mut ChaCha8Rng| Duration::from_millis(rng.random_range(1..=self.hop_ms_max));
        while let Some(Reverse((time, event))) = events.pop() {
            let now = Moment::START + time;
            match event {
                Event::Request => {
                    let node = rng.random_range(0..(self.spread)(time.as_secs(), self.nodes));
                    if buckets[node].take(&self.limit, now).is_ok() {
                        admitted.push(time);
                    }
                    if !std::mem::replace(&mut will_report[node], true) {
                        events.push(Reverse((time + COLLECTING, Event::Report { node })));
                    }
                }
                Event::Report { node } => {
                    will_report[node] = false;
                    if !(self.defers && may_defer_report(&buckets[node], self.nodes, now))
                        && let Some((passed, tried)) = buckets[node].report(self.nodes, now)
                        && (self.connected)(time.as_secs())
                    {
                        let collected = Event::Collected { node, passed, tried };
                        events.push(Reverse((time + hop(rng), collected)));
                    }
                }
                Event::Collected { node, passed, tried } => {
                    if sums.is_empty() {
                        events.push(Reverse((time + COLLECTING, Event::Sums)));
                    }
                    let usage =
                        Usage { bucket: BucketId([0; 16]), limit: self.limit, passed, tried };
                    let node = names[node].clone();
                    sums.add(UsageReport { node, started: 0, number: 0, usage: vec![usage] });
                }
                Event::Sums => {
                    for (node, name) in names.iter().enumerate() {
                        for Usage { passed, tried, .. } in sums.without(name) {
                            let learned = Event::Learned { node, passed, tried };
                            events.push(Reverse((time + hop(rng), learned)));
                        }
                    }
                    sums = UsageSums::default();
                }
                Event::Learned { node, passed, tried } => {
                    buckets[node].learn(passed, tried, now, rng.random());
                }
            }
        }
        admitted
    }
}

fn limit(count: u32, window_seconds: u64, burst: u32) -> RateLimit {
    RateLimit { count, window: Duration::from_secs(window_seconds), burst }
}

/// Requests a second.
fn rate(limit: &RateLimit) -> f64 {
    f64::from(limit.count) / limit.window.as_secs_f64()
}

/// Rates from 10/s to 100/h, bursts from 1 to the default, 1 to 50 nodes, and reports that take up to the
/// longest delay for which the guarantee holds.
fn scenarios(rng: &mut ChaCha8Rng) -> Vec<Scenario> {
    let mut scenarios = Vec::new();
    for (count, window) in [(10, 1), (1, 1), (600, 60), (20, 60), (1_000, 3_600), (100, 3_600)] {
        for burst in [1, rng.random_range(1..=count), count] {
            for nodes in [1, rng.random_range(2..10), 50] {
                let hop_ms_max = [5, 150, 400][rng.random_range(0..3)];
                scenarios.push(Scenario {
                    hop_ms_max,
                    ..Scenario::new(limit(count, window, burst), nodes)
                });
            }
        }
    }

    // Only a fast limit leaves room for deferred usage, which takes a quarter of the allowed delay.
    for (burst, nodes) in [(30, 3), (600, 2), (600, 10)] {
        let scenario = Scenario::new(limit(100, 1, burst), nodes);
        scenarios.push(Scenario { hop_ms_max: 275, defers: true, ..scenario });
    }
    scenarios
}

/// Requests that one exact bucket would admit: whole bursts, exactly the rate, and pauses.
fn within_the_limit(limit: &RateLimit, rng: &mut ChaCha8Rng) -> Vec<Duration> {
    let (mut bucket, mut time) = (Bucket::new(Moment::START), Duration::ZERO);
    let mut requests = Vec::new();
    while requests.len() < limit.burst as usize + 200 {
        match bucket.take(limit, Moment::START + time) {
            Ok(()) => requests.push(time),
            Err(_) if rng.random_ratio(1, 20) => time += limit.filling().mul_f64(rng.random()),
            Err(wait) => time += wait,
        }
    }
    requests
}

/// Requests at random times, at `load` times the rate.
fn flood(limit: &RateLimit, load: f64, length: Duration, rng: &mut ChaCha8Rng) -> Vec<Duration> {
    let gap = |rng: &mut ChaCha8Rng| {
        Duration::from_secs_f64(-rng.random::<f64>().max(1e-12).ln() / (rate(limit) * load))
    };
    let times = std::iter::successors(Some(Duration::ZERO), |time| Some(*time + gap(rng)));
    times.take_while(|time| *time < length).collect()
}

/// The worst case: all nodes get more than the burst at the same moment, again and again.
fn volleys(scenario: &Scenario) -> Vec<Duration> {
    let size = (scenario.nodes * (scenario.limit.burst as usize + 2) * 2).min(20_000);
    let pause = scenario.limit.filling() * 3 + REPORT_DELAY_MAX;
    (0..5).flat_map(|volley| std::iter::repeat_n(pause * volley, size)).collect()
}

/// The most by which the admitted requests of any period exceed the rate times its length.
fn largest_excess(admitted: &[Duration], limit: &RateLimit) -> f64 {
    let (mut excess, mut largest, mut last) = (0.0_f64, 0.0_f64, Duration::ZERO);
    for time in admitted {
        excess = (excess - time.saturating_sub(last).as_secs_f64() * rate(limit)).max(0.0) + 1.0;
        largest = largest.max(excess);
        last = *time;
    }
    largest
}

/// The admitted requests of these seconds, as a multiple of the rate.
fn share(admitted: &[Duration], limit: &RateLimit, seconds: std::ops::Range<u64>) -> f64 {
    let count = admitted.iter().filter(|time| seconds.contains(&time.as_secs())).count();
    count as f64 / (rate(limit) * (seconds.end - seconds.start) as f64)
}

#[test]
fn client_within_shared_rate_limit_is_never_refused() {
    let rng = &mut seeded();
    for scenario in scenarios(rng) {
        let requests = within_the_limit(&scenario.limit, rng);
        let admitted = scenario.run(&requests, rng);
        assert_eq!(
            admitted.len(),
            requests.len(),
            "{:?} at {} nodes",
            scenario.limit,
            scenario.nodes
        );
    }
}

#[test]
#[ignore = "slow"]
fn rate_limit_overshoot_stays_within_documented_bound() {
    let rng = &mut seeded();
    for scenario in scenarios(rng) {
        let Scenario { limit, nodes, .. } = scenario;
        let for_each_node = f64::from(limit.burst) + rate(&limit) * REPORT_DELAY_MAX.as_secs_f64();
        let length = limit.filling() + limit.interval() * 50;
        for requests in [flood(&limit, 5.0, length, rng), volleys(&scenario)] {
            let admitted = scenario.run(&requests, rng);
            assert!(admitted.len() < requests.len(), "the client exceeds {limit:?}");
            let excess = largest_excess(&admitted, &limit);
            let bound = nodes as f64 * for_each_node;
            assert!(excess <= bound + 1e-6, "{limit:?} at {nodes} nodes: {excess} > {bound}");
        }
    }
}

#[test]
fn shared_rate_limit_holds_for_any_fleet_size() {
    let rng = &mut seeded();
    let limit = limit(100, 1, 50);
    for (nodes, load) in [(5, 3.0), (9, 3.0), (50, 3.0), (500, 3.0), (50, 20.0)] {
        let requests = flood(&limit, load, Duration::from_secs(40), rng);
        let admitted = Scenario::new(limit, nodes).run(&requests, rng);
        let whole = share(&admitted, &limit, 20..40);
        assert!((0.95..=1.05).contains(&whole), "{nodes} nodes, load {load}: {whole}");
        for second in 20..40 {
            let share = share(&admitted, &limit, second..second + 1);
            assert!(share > 0.4, "{nodes} nodes, load {load}: only {share} in second {second}");
        }
    }
}

#[test]
fn rate_limit_holds_when_usage_reports_are_deferred() {
    let rng = &mut seeded();
    let limit = limit(1_000, 1, 2_000);
    let requests = flood(&limit, 1.5, Duration::from_secs(30), rng);

    let admitted = Scenario { defers: true, ..Scenario::new(limit, 40) }.run(&requests, rng);

    let share = share(&admitted, &limit, 15..30);
    assert!((0.95..=1.05).contains(&share), "{share}");
}

#[test]
fn low_rate_limit_holds_over_long_periods() {
    let rng = &mut seeded();
    for (limit, load) in [(limit(5, 60, 5), 5.0), (limit(1_000, 3_600, 10), 50.0)] {
        let requests = flood(&limit, load, limit.interval() * 300, rng);
        let admitted = Scenario::new(limit, 9).run(&requests, rng);
        let allowed = 300 + limit.burst as usize;
        assert!(admitted.len().abs_diff(allowed) <= 10, "{limit:?}: {}", admitted.len());
    }
}

#[test]
fn rate_limit_holds_when_client_switches_nodes() {
    let rng = &mut seeded();
    let limit = limit(100, 1, 50);
    let spread = |second, nodes| if second < 10 { nodes } else { 1 };
    let requests = flood(&limit, 3.0, Duration::from_secs(30), rng);
    let admitted = Scenario { spread, ..Scenario::new(limit, 9) }.run(&requests, rng);
    let share = share(&admitted, &limit, 12..30);
    assert!((0.9..=1.1).contains(&share), "{share}");
}

#[test]
fn disconnected_nodes_enforce_rate_limit_independently() {
    let rng = &mut seeded();
    let limit = limit(100, 1, 50);
    let scenario = Scenario { connected: |second| second < 10, ..Scenario::new(limit, 3) };
    let admitted = scenario.run(&flood(&limit, 9.0, Duration::from_secs(40), rng), rng);
    let share = share(&admitted, &limit, 25..40);
    assert!((2.8..=3.1).contains(&share), "{share}");
}
