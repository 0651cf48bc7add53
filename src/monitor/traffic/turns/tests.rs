//! What an orchestrator learns from a node that has more rules than a summary lists.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tradewind_model::ids::Version;
use tradewind_model::reports::latencies::Latencies;
use tradewind_model::reports::outcome_counts::{
    MAX_LISTED_TARGETS, Outcomes, RuleOutcomes, Symptom,
};
use tradewind_model::reports::summary::{RuleSummary, TrafficSummary};
use tradewind_model::reports::traffic::{Attempts, TargetCondition, TargetTraffic};
use tradewind_model::samples::{forwarding, id, node, s};

use super::*;
use crate::traffic::fleet_traffic::FleetTraffic;
use crate::traffic::overview::{Overview, Rules};

const ROOM: usize = 48;

#[derive(Default)]
struct Fleet {
    turns: Turns,
    traffic: FleetTraffic,
    second: u64,
}

/// Good requests of this duration. All rules have the same target.
fn update(rule: &str, requests: u64, ms: u64) -> (RuleId, RuleUpdate) {
    let mut latencies = Latencies::default();
    latencies.add(Latencies::bucket(Duration::from_millis(ms)), requests);
    let attempts = Attempts { succeeded: requests, ..Attempts::default() };
    let target = TargetTraffic { number: 0, attempts, latencies, state: TargetCondition::Used };
    let update = RuleUpdate {
        outcomes: RuleOutcomes {
            outcomes: Outcomes::from_counts(&[requests]),
            ended: requests,
            ..RuleOutcomes::default()
        },
        version: Some(Version::FIRST),
        failed_with: 0,
        targets: vec![(Arc::new(forwarding(&[1]).targets()[0].address.clone()), target)],
    };
    (id(rule), update)
}

fn crowd(requests: u64) -> impl Iterator<Item = (RuleId, RuleUpdate)> {
    (0..500).map(move |number| update(&format!("good-{number}"), requests, 10))
}

impl Fleet {
    fn report(&mut self, all: impl IntoIterator<Item = (RuleId, RuleUpdate)>) -> Vec<RuleSummary> {
        let now = s(self.second);
        self.second += 1;
        all.into_iter().for_each(|(id, news)| self.turns.add(&id, news, now));

        let mut summary = TrafficSummary::default();
        self.turns.fill(ROOM, &mut summary, now);
        let entries =
            summary.traffic().map(|(_, it)| it.targets.len().div_ceil(MAX_LISTED_TARGETS));
        assert!(summary.rules.len() <= ROOM && entries.sum::<usize>() <= 2 * ROOM);
        self.traffic.add_summary(&node(), "", &summary, now);
        summary.rules
    }
}

#[test]
fn failing_rule_is_always_reported_while_others_take_turns() {
    let mut fleet = Fleet::default();
    let mut arrived = BTreeMap::new();
    for report in 0..30 {
        let mut quiet = update("quiet", 1, 10);
        quiet.1.outcomes.outcomes[Symptom::Failed] = 1;
        let listed = fleet.report(crowd(2).take(if report < 15 { 500 } else { 0 }).chain([quiet]));
        assert_eq!(listed[0].id, id("quiet"));
        for rule in listed {
            *arrived.entry(rule.id).or_insert(0) += rule.outcomes.unwrap().outcomes.requests;
        }
    }
    assert_eq!(arrived.into_values().collect::<Vec<_>>(), [30; 501]);
}

#[test]
fn newly_slow_rule_is_reported_first() {
    for (usual_ms, is_first) in [(10, true), (3_000, false)] {
        let mut fleet = Fleet::default();
        fleet.report(crowd(100).chain([update("quiet", 3, usual_ms)]));
        let listed = fleet.report(crowd(100).chain([update("quiet", 3, 3_000)]));
        assert_eq!(listed[0].id == id("quiet"), is_first);
    }
}

#[test]
fn shared_target_stats_include_unlisted_rules() {
    let mut fleet = Fleet::default();
    fleet.report(crowd(1));
    let rule = (Version::FIRST, Arc::new(forwarding(&[1])));
    let rules: Rules = crowd(1).map(|(id, _)| (id, rule.clone())).collect();

    let overview = Overview::of_rules(&fleet.traffic, &rules, s(1));
    assert_eq!(overview.rules.len(), ROOM);
    assert_eq!(Vec::from_iter(overview.targets.values().map(|it| it.attempts.total())), [500]);
    assert!(fleet.traffic.has_waiting_rules(s(1)));
}

#[test]
fn all_dead_targets_are_reported_despite_summary_size_limit() {
    let dead = |number| {
        let (id, mut idle) = update(&format!("dead-{number}"), 0, 0);
        let (address, target) = idle.targets.remove(0);
        let numbers = 0..if number == 0 { 21 } else { 1 };
        idle.targets.extend(numbers.map(|number| {
            (address.clone(), TargetTraffic { number, state: TargetCondition::Down, ..target })
        }));
        (id, idle)
    };

    let mut fleet = Fleet::default();
    for second in 0..40 {
        fleet.report(crowd(100).chain((0..300).map(dead)));
        assert!(second < 10 || fleet.traffic.refused(s(second)).count() == 320, "{second}");
    }
}
