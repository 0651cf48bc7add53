//! Rollouts in fleets with unequal distances, quiet nodes, restarts and traffic that moves.

use std::collections::VecDeque;
use std::time::Duration;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tradewind_model::ids::{NodeId, Version};
use tradewind_model::moment::WallTime;
use tradewind_model::reports::latencies::Latencies;
use tradewind_model::reports::outcome_counts::{ObservedTraffic, Symptom};
use tradewind_model::reports::responses::Responses;
use tradewind_model::reports::summary::{NodeDetails, RolloutStats, TrafficSummary};
use tradewind_model::rule::rollout::{Rollout, Scope, Stage, Unclear};
use tradewind_model::samples::{id, s};
use tradewind_monitor::rollout::decision::{Decision, Situation, decide};
use tradewind_monitor::rollout::stages::Member;
use tradewind_monitor::traffic::fleet_traffic::FleetTraffic;
use tradewind_test_support::sized;

use crate::verdicts::arrivals;

/// What the new version does to a tenth of the requests.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    None,
    Fails,
    /// Clients give up after this many seconds.
    Hangs(u64),
}

struct Node {
    member: Member,
    region: usize,
    rate: f64,
    millis: f64,
    /// The share of its requests that get a 404 with every version.
    not_found: f64,
    now: ObservedTraffic,
    before: ObservedTraffic,
    /// When the clients of the hanging requests will give up.
    waiting: VecDeque<u64>,
}

impl Node {
    /// One second of its requests.
    fn serve(
        &mut self,
        rng: &mut ChaCha8Rng,
        load: f64,
        fault: Fault,
        second: u64,
    ) -> ObservedTraffic {
        let mut new = ObservedTraffic::default();
        for _ in 0..arrivals(rng, self.rate * load) {
            let status = match if rng.random_bool(0.1) { fault } else { Fault::None } {
                Fault::Hangs(patience) => {
                    self.waiting.push_back(second + patience);
                    continue;
                }
                Fault::Fails => 500,
                Fault::None if rng.random_bool(0.002) => 500,
                Fault::None if rng.random_bool(self.not_found) => 404,
                Fault::None => 200,
            };
            new.outcomes.requests += 1;
            if rng.random_bool(0.003) {
                new.outcomes[Symptom::Abandoned] += 1;
                continue;
            }
            new.outcomes[Symptom::Failed] += u64::from(status == 500);
            new.stats.responses.add(Responses::place(status, 900, true), 1);
            let millis = self.millis - 10.0 * (1.0 - rng.random::<f64>()).ln();
            new.stats.latencies.add(Latencies::bucket(Duration::from_secs_f64(millis / 1e3)), 1);
        }
        while let Fault::Hangs(patience) = fault
            && self.waiting.front().is_some_and(|at| *at <= second)
        {
            self.waiting.pop_front();
            new.outcomes.requests += 1;
            new.outcomes[Symptom::of_leaving(Duration::from_secs(patience))] += 1;
        }
        new.stats.requests = new.outcomes.answered();
        self.now.add(&new);
        self.member.requests = new.outcomes.requests;
        new
    }

    fn report(&self, new: &ObservedTraffic, version: Version, uses_new: bool) -> TrafficSummary {
        let (now, before, waiting) = (self.now, self.before, self.waiting.len() as u32);
        let rollouts =
            vec![RolloutStats { rule: id("shop"), version, uses_new, now, before, waiting }];
        TrafficSummary {
            total: new.stats.requests,
            rollouts,
            details: Some(NodeDetails { total: new.outcomes, ..NodeDetails::default() }),
            ..TrafficSummary::default()
        }
    }
}

fn fleet(rng: &mut ChaCha8Rng) -> Vec<Node> {
    let regions = [2.0, 90.0, 300.0].map(|millis| {
        (millis, rng.random_range(0.0..0.15), [0.5, 3.0, 15.0, 60.0][rng.random_range(0..4)])
    });
    let size = rng.random_range(3..10);
    let node = |number: usize| {
        let region = number % regions.len();
        let (millis, not_found, rate) = regions[region];
        let member = Member {
            node: NodeId::parse(&format!("n{number}")).unwrap(),
            region: format!("r{region}"),
            requests: 0,
        };
        let (now, before, waiting) = Default::default();
        let mut node = Node { member, region, rate, millis, not_found, now, before, waiting };
        node.serve(rng, 90.0, Fault::None, 0);
        node.before = std::mem::take(&mut node.now);
        node
    };
    (0..size).map(node).collect()
}

/// Why the version was reverted, unless it completed.
fn roll_out(seed: u64, fault: Fault) -> Result<(), String> {
    let rng = &mut ChaCha8Rng::seed_from_u64(seed);
    let (mut nodes, mut traffic) = (fleet(rng), FleetTraffic::default());
    let mut rollout = Rollout {
        id: format!("r{seed}"),
        next: Default::default(),
        stages: Stage::usual(),
        begun: 0,
        scope: Scope::default(),
        paused: false,
        stage_time: Duration::from_mins(1),
        unclear: Unclear::Wait,
        began: WallTime(0),
        author: String::new(),
        message: String::new(),
    };
    let (mut version, mut since, mut loads) = (Version::FIRST, 0, [1.0; 3]);
    for second in 0..7_200 {
        if rng.random_ratio(1, 60) {
            loads = [0.02, 3.0, 1.0];
            loads.rotate_left(rng.random_range(0..3));
        }
        for node in &mut nodes {
            if rng.random_ratio(1, 2_000) {
                (node.now, node.before, node.waiting) = Default::default();
            }
            let uses_new = rollout.includes(&node.member.node, &node.member.region);
            let new = node.serve(
                rng,
                loads[node.region],
                if uses_new { fault } else { Fault::None },
                second,
            );
            let summary = node.report(&new, version, uses_new);
            traffic.add_summary(&node.member.node, "", &summary, s(second));
        }
        let members: Vec<Member> = nodes.iter().map(|node| node.member.clone()).collect();
        let region =
            |node: &NodeId, _| Some(members.iter().find(|it| it.node == *node)?.region.as_str());
        let (groups, by_node) = traffic.rollouts.by_node(&id("shop"), version, region);
        let [elapsed, age] = [second - since, second].map(Duration::from_secs);
        let situation = Situation {
            elapsed,
            age,
            rules: vec![(id("shop"), groups)],
            members,
            rejected: Vec::new(),
        };
        match decide(&rollout, &situation, &[by_node]) {
            Decision::Complete => return Ok(()),
            Decision::Revert(why) => return Err(why),
            Decision::Advance(step) => {
                (rollout.begun, rollout.scope) = (step.begun, step.scope);
                (version, since) = (version.next().unwrap(), second);
                nodes.iter_mut().for_each(|node| node.now = ObservedTraffic::default());
            }
            Decision::Wait(_) | Decision::Unclear(_) => {}
        }
    }
    panic!("seed {seed}: it never ends");
}

#[test]
#[ignore = "slow"]
fn healthy_rollouts_are_rarely_reverted() {
    let reverted: Vec<_> = (0..sized(40, 200))
        .filter_map(|seed| Some((seed, roll_out(seed, Fault::None).err()?)))
        .collect();
    println!("{} were reverted", reverted.len());
    assert!(reverted.len() <= 1, "{reverted:#?}");
}

#[test]
fn rollout_is_reverted_when_ten_percent_of_requests_fail() {
    let faults =
        [Fault::Fails, Fault::Hangs(3), Fault::Fails, Fault::Hangs(30)].into_iter().cycle();
    let completed: Vec<_> = (200..sized(240, 400))
        .zip(faults)
        .filter(|(seed, fault)| roll_out(*seed, *fault).is_ok())
        .collect();
    assert_eq!(completed, []);
}
