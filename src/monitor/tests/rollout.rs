//! Whole rollouts in virtual time, with random requests: good versions complete, bad ones are
//! rolled back. A failure names its seed.
//!
//! The tests check that at most 10 of 10,000 good versions are rolled back, and that a version
//! whose requests all fail is detected after five to eight requests, however rare they are.

use std::assert_matches;
use std::time::Duration;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tradewind_model::ids::{NodeId, RuleId, Version};
use tradewind_model::moment::{Moment, WallTime};
use tradewind_model::reports::latencies::Latencies;
use tradewind_model::reports::outcome_counts::ObservedTraffic;
use tradewind_model::reports::refusal::{
    RefusalCause, RefusalReason, RefusalSummary, Refusals, RuleRefusals,
};
use tradewind_model::reports::responses::Responses;
use tradewind_model::reports::summary::{RolloutStats, RuleSummary, TrafficSummary};
use tradewind_model::reports::traffic::{RequestStats, Requests};
use tradewind_model::rule::rollout::{Rollout, Scope, Stage, Unclear};
use tradewind_test_support::sized;

use super::decision::{ABSENCE, Decision, ENOUGH, LEAST_TIME, Situation, decide};
use super::stages::{Member, included, next};
use super::stats::{FEW, NodeStats, RolloutTraffic};

/// How the requests of a version end.
#[derive(Clone, Copy, Debug)]
struct Quality {
    failed: f64,
    /// The median.
    millis: f64,
    /// How all others end: a status and the bytes of the body; none where it breaks off.
    usual: (u16, Option<u64>),
}

const GOOD: Quality = Quality { failed: 0.002, millis: 20.0, usual: (200, Some(900)) };

struct RolloutSimulation {
    rng: ChaCha8Rng,
    now: Moment,
    members: Vec<Member>,
    rollout: Rollout,
    version: Version,
    since: Moment,
    stats: Vec<(RequestStats, RequestStats)>,
    /// Requests a second at each node.
    rate: f64,
    old: Quality,
    new: Quality,
    /// The new version matches nothing.
    misses: bool,
    /// Nor does any other rule match those requests.
    is_unmatched: bool,
    /// This node reports wrong stats of the new version, these.
    liar: Option<(usize, RequestStats)>,
    traffic: RolloutTraffic,
}

fn member(number: usize) -> Member {
    let region = ["fra", "iad", "sin"][number % 3].to_owned();
    Member { node: NodeId::parse(&format!("n{number}")).unwrap(), region, requests: 100 }
}

fn rollout() -> Rollout {
    Rollout {
        id: "r1".to_owned(),
        next: bytes::Bytes::new(),
        stages: Stage::usual(),
        begun: 0,
        scope: Scope::default(),
        paused: false,
        stage_time: Duration::from_mins(1),
        unclear: Unclear::Wait,
        began: WallTime(0),
        author: String::new(),
        message: String::new(),
    }
}

impl RolloutSimulation {
    fn new(seed: u64, nodes: usize, rate: f64, new: Quality) -> RolloutSimulation {
        let mut sim = RolloutSimulation {
            rng: ChaCha8Rng::seed_from_u64(seed),
            now: Moment::START + Duration::from_secs(100),
            members: (0..nodes).map(member).collect(),
            rollout: rollout(),
            version: Version::FIRST,
            since: Moment::START + Duration::from_secs(100),
            stats: vec![Default::default(); nodes],
            rate,
            old: GOOD,
            new,
            misses: false,
            is_unmatched: false,
            liar: None,
            traffic: RolloutTraffic::default(),
        };
        sim.begin_with(GOOD);
        sim
    }

    /// The requests of all nodes before the rollout.
    fn begin_with(&mut self, quality: Quality) {
        for node in 0..self.members.len() {
            let before = self.requests(node, self.rate * 90.0, quality);
            self.stats[node].1 = before;
        }
    }

    fn requests(&mut self, node: usize, count: f64, quality: Quality) -> RequestStats {
        let mut stats = RequestStats::default();
        for _ in 0..count as u64 + u64::from(self.rng.random_bool(count.fract())) {
            let fails = self.rng.random_bool(quality.failed);
            stats.requests.answered += 1;
            stats.requests.failed += u64::from(fails);
            let (status, bytes) = if fails { (502, Some(30)) } else { quality.usual };
            let response_class = Responses::place(status, bytes.unwrap_or(0), bytes.is_some());
            stats.responses.add(response_class, 1);
            // Other regions are farther from the targets; a tenth takes much longer.
            let distance = 1.0 + (node % 3) as f64 * 4.0;
            let spread = 0.7 + 0.6 * self.rng.random::<f64>();
            let tail = if self.rng.random_bool(0.1) { 4.0 } else { 1.0 };
            let took = Duration::from_secs_f64(quality.millis * distance * spread * tail / 1e3);
            stats.latencies.add(Latencies::bucket(took), 1);
        }
        stats
    }

    fn uses_new(&self, node: usize) -> bool {
        let Member { node, region, .. } = &self.members[node];
        self.rollout.includes(node, region)
    }

    /// A second of requests, and the summaries of all nodes.
    fn second(&mut self) {
        self.now = self.now + Duration::from_secs(1);
        for node in 0..self.members.len() {
            let uses_new = self.uses_new(node);
            let quality = if uses_new { self.new } else { self.old };
            let rate = if uses_new && self.misses { 0.0 } else { self.rate };
            let more = self.requests(node, rate, quality);
            self.stats[node].0.add(&more);
            let (mut now, before) = self.stats[node];
            if let Some((_, wrong)) = self.liar.filter(|(liar, _)| uses_new && *liar == node) {
                now = wrong;
            }
            let rule = RuleId::parse("shop").unwrap();
            let (version, mut refused) = (self.version, RuleRefusals::default());
            if uses_new && self.is_unmatched {
                let reason = RefusalReason { cause: RefusalCause::NoRule, by: None };
                refused.causes.push(Refusals {
                    reason,
                    requests: self.rate as u64,
                    clients: Default::default(),
                });
            }
            let entry = RuleSummary { refusals: Some(refused), ..RuleSummary::new(rule.clone()) };
            let [now, before] =
                [now, before].map(|stats| ObservedTraffic { stats, ..Default::default() });
            let stats = RolloutStats { rule, version, uses_new, now, before, waiting: 0 };
            let summary = TrafficSummary {
                rollouts: vec![stats],
                rules: vec![entry],
                refusals: Some(RefusalSummary::default()),
                total: Requests { answered: 1_000, failed: 0 },
                ..TrafficSummary::default()
            };
            self.traffic.add_summary(&self.members[node].node, &summary, self.now);
        }
    }

    fn decide(&self) -> Decision {
        self.decide_on(&self.rollout)
    }

    fn decide_on(&self, rollout: &Rollout) -> Decision {
        let (situation, nodes) = self.situation();
        decide(rollout, &situation, &nodes)
    }

    fn situation(&self) -> (Situation, [Vec<NodeStats>; 1]) {
        let rule = RuleId::parse("shop").unwrap();
        let region = |node: &NodeId, _| {
            let member = self.members.iter().find(|one| one.node == *node)?;
            Some(member.region.as_str())
        };
        let (groups, nodes) = self.traffic.by_node(&rule, self.version, region);
        let situation = Situation {
            elapsed: self.now.since(self.since),
            age: Duration::ZERO,
            rules: vec![(rule, groups)],
            members: self.members.clone(),
            rejected: Vec::new(),
        };
        (situation, [nodes])
    }

    /// Runs to the end: how many nodes had the new version then, and why it was rolled back, if so.
    fn run(&mut self) -> (usize, Option<String>) {
        for _ in 0..100_000 {
            let used = included(&self.rollout.id, &self.rollout.scope, &self.members);
            match self.decide() {
                Decision::Complete => return (self.members.len(), None),
                Decision::Revert(why) => return (used, Some(why)),
                Decision::Advance(step) => {
                    (self.rollout.begun, self.rollout.scope) = (step.begun, step.scope);
                    self.version = self.version.next().unwrap();
                    self.since = self.now;
                    self.stats.iter_mut().for_each(|(now, _)| *now = RequestStats::default());
                }
                Decision::Wait(_) | Decision::Unclear(_) => self.second(),
            }
        }
        panic!("it never ends: {:?}", self.decide());
    }
}

/// Good versions that are rolled back, with their seeds: at nodes with many requests and with few,
/// and with targets that never, seldom, often or mostly fail.
fn wrongly_reverted(seeds: std::ops::Range<u64>) -> Vec<(u64, String)> {
    let reverted = seeds.filter_map(|seed| {
        let rate = [0.2, 1.0, 5.0, 20.0][seed as usize % 4];
        let failed = [0.0, 0.002, 0.03, 0.5][seed as usize / 4 % 4];
        let quality = Quality { failed, ..GOOD };
        let mut sim = RolloutSimulation::new(seed, 12, rate, quality);
        sim.old = quality;
        sim.begin_with(quality);
        Some((seed, sim.run().1?))
    });
    reverted.collect()
}

#[test]
#[ignore = "slow"]
fn good_rollouts_complete_despite_noise() {
    let reverted = wrongly_reverted(0..sized(16, 64));
    assert!(reverted.is_empty(), "seeds: {reverted:?}");
}

#[test]
#[ignore = "nightly: needs an optimised build"]
fn nightly_at_most_one_in_thousand_good_rollouts_is_reverted() {
    let reverted = wrongly_reverted(1_000..11_000);
    println!("{} were rolled back: {reverted:?}", reverted.len());
    assert!(reverted.len() <= 10, "seeds: {reverted:?}");
}

/// What a version can do to every request without a status from 500 on, and what is said then.
const WRONG: [(Quality, &str); 6] = [
    (Quality { failed: 1.0, ..GOOD }, "requests failed"),
    (Quality { usual: (404, Some(20)), ..GOOD }, "had a 4xx status"),
    (Quality { usual: (307, Some(0)), ..GOOD }, "were redirects"),
    (Quality { usual: (200, Some(0)), ..GOOD }, "were empty or nearly empty"),
    (Quality { usual: (200, Some(5)), ..GOOD }, "were empty or nearly empty"),
    (Quality { usual: (200, None), ..GOOD }, "were truncated"),
];

#[test]
fn broken_version_is_rolled_back_within_eight_requests() {
    for seed in 0..sized(6, 60) {
        for (quality, expected) in WRONG {
            let rate = [0.01, 0.1, 2.0][seed as usize % 3];
            let mut sim = RolloutSimulation::new(seed, 12, rate, quality);
            let (used, why) = sim.run();
            let why = why.unwrap_or_else(|| panic!("seed {seed}: {expected}: it completed"));
            // Where the first one had no requests, another one has joined it.
            assert!(used <= 3 && why.contains(expected), "seed {seed}: {expected}: {why}");
            let groups = &sim.situation().0.rules[0].1;
            let needed = groups.new.now.requests.answered;
            assert!(needed <= 8 || rate > 1.0, "seed {seed}: after {needed}: {why}");
        }
    }
}

#[test]
fn rollout_stage_waits_for_enough_requests() {
    let mut sim = RolloutSimulation::new(9, 12, 0.0, GOOD);
    let Decision::Advance(step) = sim.decide() else { panic!() };
    (sim.rollout.begun, sim.rollout.scope) = (step.begun, step.scope);

    (0..3_600).for_each(|_| sim.second());
    let unclear = "too few requests to evaluate the stage: 0 of 10 for shop";
    assert_eq!(sim.decide(), Decision::Unclear(unclear.to_owned()));

    let hour = Duration::from_hours(1);
    let told = |unclear| Rollout { unclear, ..sim.rollout.clone() };
    let later = hour + LEAST_TIME;
    assert_matches!(sim.decide_on(&told(Unclear::Continue(hour))), Decision::Advance(_));
    assert_matches!(sim.decide_on(&told(Unclear::Continue(later))), Decision::Unclear(_));
    assert_eq!(sim.decide_on(&told(Unclear::Revert(hour))), Decision::Revert(unclear.to_owned()));

    sim.rate = 1.0;
    for _ in 0..FEW {
        assert_matches!(sim.decide(), Decision::Unclear(_));
        sim.second();
    }
    assert_matches!(sim.decide(), Decision::Advance(_));
}

#[test]
fn rollout_adds_node_when_canary_gets_no_traffic() {
    let mut sim = RolloutSimulation::new(10, 12, 1.0, GOOD);
    let Decision::Advance(step) = sim.decide() else { panic!() };
    (sim.rollout.begun, sim.rollout.scope) = (step.begun, step.scope);
    sim.misses = true;
    (0..60).for_each(|_| sim.second());
    let Decision::Advance(step) = sim.decide() else { panic!() };
    assert_eq!((step.begun, step.scope.nodes.len()), (1, 2));
}

#[test]
fn single_node_with_wrong_stats_cannot_decide_rollout() {
    let of = |answered, failed| RequestStats {
        requests: Requests { answered, failed },
        ..RequestStats::default()
    };

    for seed in 0..20 {
        // All nodes get a good version, but one reports that every request fails.
        let mut sim = RolloutSimulation::new(seed, 12, 5.0, GOOD);
        sim.rollout.stages = vec![Stage::Share(100)];
        sim.liar = Some((seed as usize % 12, of(1 << 40, 1 << 40)));
        let (_, why) = sim.run();
        assert_eq!(why, None, "seed {seed}");

        // The version is bad, but one node reports no failures.
        let mut sim = RolloutSimulation::new(seed, 12, 0.2, Quality { failed: 0.5, ..GOOD });
        sim.rollout.stages = vec![Stage::Share(50)];
        sim.liar = Some((seed as usize % 12, of(1 << 40, 0)));
        let (_, why) = sim.run();
        assert!(why.is_some_and(|why| why.contains("requests failed at")), "seed {seed}");
    }
}

#[test]
fn version_failing_in_one_region_is_rolled_back() {
    let mut sim = RolloutSimulation::new(12, 12, 5.0, GOOD);
    sim.rollout.stages = vec![Stage::Share(100)];
    let Decision::Advance(step) = sim.decide() else { panic!() };
    (sim.rollout.begun, sim.rollout.scope) = (step.begun, step.scope);
    sim.members[4].region = "gru".to_owned();
    let nothing_works = Requests { answered: 9, failed: 9 };
    sim.liar = Some((4, RequestStats { requests: nothing_works, ..RequestStats::default() }));
    (0..60).for_each(|_| sim.second());
    let Decision::Revert(why) = sim.decide() else { panic!() };
    assert!(why.starts_with("shop: 100.0 % of 9 requests failed at n4; "), "{why}");
}

#[test]
fn ten_percent_error_rate_stops_rollout_at_first_node() {
    for seed in 0..60 {
        let mut sim = RolloutSimulation::new(seed, 12, 50.0, Quality { failed: 0.1, ..GOOD });
        let (used, why) = sim.run();
        let why = why.unwrap_or_else(|| panic!("seed {seed}: it completed"));
        assert_eq!(used, 1, "seed {seed}: {why}");
        assert!(why.contains("requests failed at 1 node"), "seed {seed}: {why}");
        let took = sim.now.since(sim.since);
        assert!(took <= Duration::from_secs(6), "seed {seed}: after {took:?}: {why}");
    }
}

#[test]
fn three_times_slower_version_is_rolled_back() {
    for seed in 0..60 {
        let slow = Quality { millis: GOOD.millis * 3.0, ..GOOD };
        let mut sim = RolloutSimulation::new(seed, 12, 50.0, slow);
        let (used, why) = sim.run();
        let why = why.unwrap_or_else(|| panic!("seed {seed}: it completed"));
        assert!(used == 1 && why.contains("the median latency of"), "seed {seed}: {why}");
        let took = sim.now.since(sim.since);
        assert!(took <= Duration::from_secs(6), "seed {seed}: after {took:?}: {why}");
    }
}

#[test]
fn version_matching_no_requests_is_rolled_back() {
    let mut sim = RolloutSimulation::new(7, 12, 50.0, GOOD);
    sim.misses = true;
    let (used, why) = sim.run();
    assert_eq!(used, 1);
    assert_eq!(why.unwrap(), "shop: received 0 requests, but expected about 250");
}

#[test]
fn traffic_growth_on_other_nodes_does_not_revert_rollout() {
    // The first node gets the new version. All others had next to no requests before the rollout.
    let run = |rate: f64, misses: bool| {
        let mut sim = RolloutSimulation::new(7, 12, rate, GOOD);
        sim.misses = misses;
        for node in 1..12 {
            sim.stats[node].1 = sim.requests(node, 1.0, GOOD);
        }
        sim.rollout.stages = vec![Stage::Node, Stage::Region("fra".to_owned())];
        sim.rollout.begun = 1;
        sim.rollout.scope.nodes.push(member(0).node);
        sim.run()
    };
    for rate in [0.5, 5.0, 50.0] {
        assert_eq!(run(rate, false), (12, None), "{rate} requests/s");
        let (used, why) = run(rate, true);
        assert!(used == 1 && why.unwrap().contains("received 0 requests"), "{rate} requests/s");
    }
}

#[test]
fn rollout_detects_missing_traffic_with_short_baseline() {
    let mut sim = RolloutSimulation::new(7, 12, 50.0, GOOD);
    sim.misses = true;
    for node in 0..12 {
        sim.stats[node].1 = sim.requests(node, 150.0, GOOD);
    }
    let why = "shop: received 0 requests, but expected about 250";
    assert_eq!(sim.run(), (1, Some(why.to_owned())));
}

#[test]
fn rollout_verdict_is_unaffected_by_new_nodes() {
    // Only the first nodes have stats from before the rollout. The very first gets the new version.
    let run = |with_baseline: usize, new: Quality, misses: bool| {
        let mut sim = RolloutSimulation::new(7, 24, 50.0, new);
        sim.misses = misses;
        sim.stats[with_baseline..].fill(Default::default());
        sim.rollout.begun = 1;
        sim.rollout.scope.nodes.push(member(0).node);
        sim.run().1
    };
    assert_eq!(run(1, GOOD, false), None);
    assert_eq!(run(2, GOOD, false), None);
    let slow = Quality { millis: GOOD.millis * 3.0, ..GOOD };
    assert!(run(2, slow, false).unwrap().contains("the median latency of"));
    assert_eq!(run(2, GOOD, true).unwrap(), "shop: received 0 requests, but expected about 250");
}

#[test]
fn fleet_wide_incident_does_not_revert_rollout() {
    for seed in 0..40 {
        let bad = Quality { failed: 0.3, millis: GOOD.millis * 4.0, ..GOOD };
        let mut sim = RolloutSimulation::new(seed, 12, 50.0, bad);
        sim.old = bad;
        // As long as some nodes have the old version, they show that it performs just as badly.
        sim.rollout.stages = vec![Stage::Node, Stage::Share(10), Stage::Region("fra".to_owned())];
        assert_eq!(sim.run().1, None, "seed {seed}");
    }
}

#[test]
fn empty_rollout_stage_does_not_release_version_everywhere() {
    for (new, is_reverted) in [(Quality { failed: 1.0, ..GOOD }, true), (GOOD, false)] {
        let mut sim = RolloutSimulation::new(1, 12, 50.0, new);
        sim.rollout.stages = vec![Stage::Region("not connected".to_owned())];
        let (nodes, reverted) = sim.run();
        assert_eq!((nodes, reverted.is_some()), (if is_reverted { 1 } else { 12 }, is_reverted));
    }
}

#[test]
fn low_traffic_rollout_advances_after_stage_timeout() {
    let mut sim = RolloutSimulation::new(1, 12, 0.5, GOOD);
    let begun = sim.now;
    assert_eq!(sim.run(), (12, None));
    // One node, a tenth, three regions.
    assert_eq!(sim.now.since(begun), Duration::from_mins(5));
}

#[test]
fn rollout_grows_from_one_node_to_all_regions() {
    for seed in 0..50 {
        let members: Vec<Member> = (0..40 + seed as usize).map(member).collect();
        let mut rollout = Rollout { id: format!("r{seed}"), ..rollout() };
        let (mut sizes, mut stages) = (Vec::new(), Vec::new());

        while let Some(step) = next(&rollout, &members) {
            let was_in = |one: &&Member| rollout.includes(&one.node, &one.region);
            let before: Vec<&Member> = members.iter().filter(was_in).collect();
            let stays = |one: &&Member| step.scope.includes(&rollout.id, &one.node, &one.region);
            assert!(before.iter().all(stays), "seed {seed}");
            (rollout.begun, rollout.scope) = (step.begun, step.scope.clone());
            sizes.push(included(&rollout.id, &rollout.scope, &members));
            stages.push(rollout.stage().unwrap());
        }

        assert_eq!(sizes[0], 1, "seed {seed}");
        assert_eq!(sizes[1], members.len().div_ceil(10), "seed {seed}");
        assert_eq!(sizes.last(), Some(&members.len()), "seed {seed}");
        assert_eq!(stages[..2], ["node", "10%"], "seed {seed}");
        assert!(stages[2..].iter().all(|stage| stage.starts_with("region ")), "{stages:?}");
    }
}

#[test]
fn rollout_picks_another_node_when_canary_disconnects() {
    let mut sim = RolloutSimulation::new(3, 4, 10.0, GOOD);
    let Decision::Advance(step) = sim.decide() else { panic!() };
    (sim.rollout.begun, sim.rollout.scope) = (step.begun, step.scope);
    let first = sim.rollout.scope.nodes[0].clone();
    sim.members.retain(|one| one.node != first);
    assert_matches!(sim.decide(), Decision::Wait(_));
    sim.now = sim.now + ABSENCE;
    let Decision::Advance(step) = sim.decide() else { panic!() };
    assert_eq!((step.begun, step.scope.nodes.len()), (1, 2));
    assert_eq!(step.scope.nodes[0], first, "it is not sent back when it returns");
}

#[test]
fn paused_rollout_still_reverts_on_failures() {
    let mut sim = RolloutSimulation::new(4, 4, 500.0, GOOD);
    let Decision::Advance(step) = sim.decide() else { panic!() };
    (sim.rollout.begun, sim.rollout.scope) = (step.begun, step.scope);
    sim.rollout.paused = true;
    (0..10).for_each(|_| sim.second());
    assert!(sim.now.since(sim.since) > LEAST_TIME && 500 * 10 > ENOUGH);
    assert_eq!(sim.decide(), Decision::Wait("paused".to_owned()));
    sim.new = Quality { failed: 0.5, ..GOOD };
    (0..10).for_each(|_| sim.second());
    assert_matches!(sim.decide(), Decision::Revert(_));
}

#[test]
fn hanging_requests_revert_rollout_at_stage_timeout() {
    let mut sim = RolloutSimulation::new(5, 4, 0.0, GOOD);
    let Decision::Advance(step) = sim.decide() else { panic!() };
    (sim.rollout.begun, sim.rollout.scope) = (step.begun, step.scope);
    sim.second();
    let (mut situation, nodes) = sim.situation();
    situation.rules[0].1.new.waiting = 40;
    assert_matches!(decide(&sim.rollout, &situation, &nodes), Decision::Wait(_));
    situation.elapsed = sim.rollout.stage_time;
    let Decision::Revert(why) = decide(&sim.rollout, &situation, &nodes) else { panic!() };
    assert_eq!(why, "shop: 40 requests awaiting a response, 0 answered");
}

#[test]
fn version_rejected_by_node_is_rolled_back() {
    let mut sim = RolloutSimulation::new(6, 4, 0.0, GOOD);
    sim.rollout.begun = 1;
    let (mut situation, nodes) = sim.situation();
    let (node, rule) = (sim.members[0].node.clone(), RuleId::parse("shop").unwrap());
    situation.rejected = vec![(node, rule, "no such file".to_owned())];
    let Decision::Revert(why) = decide(&sim.rollout, &situation, &nodes) else { panic!() };
    assert_eq!(why, "shop cannot be activated at n0: no such file");
}

#[test]
fn misspelt_host_stops_rollout_at_first_node() {
    let mut sim = RolloutSimulation::new(7, 3, 1.0, GOOD);
    (sim.misses, sim.is_unmatched) = (true, true);
    assert_eq!(sim.run(), (1, Some("shop: received 0 requests, but expected about 10".to_owned())));
}

#[test]
fn errors_shared_with_old_version_do_not_revert_last_stage() {
    let failing = Quality { failed: 0.3, ..GOOD };
    let mut sim = RolloutSimulation::new(7, 6, 50.0, failing);
    sim.old = failing;
    assert_eq!(sim.run(), (6, None));
}
