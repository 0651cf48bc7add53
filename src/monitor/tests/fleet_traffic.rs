//! Summaries of several nodes over time, as the orchestrator adds them up.

use std::time::Duration;

use tradewind_model::ids::{NodeId, RuleId, Version};
use tradewind_model::moment::Moment;
use tradewind_model::reports::latencies::Latencies;
use tradewind_model::reports::summary::TrafficSummary;
use tradewind_model::reports::traffic::{
    Attempts, Requests, RuleTraffic, TargetCondition, TargetTraffic,
};
use tradewind_model::samples::{first_traffic, rule_traffic};

use super::*;
use crate::traffic::overview::{Overview, Rules};
use crate::traffic::window::WINDOW;

fn summary(answered: u64, failed: u64, state: TargetCondition) -> TrafficSummary {
    let mut latencies = Latencies::default();
    latencies.add(Latencies::bucket(Duration::from_millis(10)), answered - failed);
    let requests = Requests { answered, failed };
    let attempts = Attempts { succeeded: answered - failed, failed, ..Attempts::default() };
    let targets = vec![TargetTraffic { number: 1, attempts, latencies, state }];
    let rule = RuleId::parse("shop").unwrap();
    let version = Version::new(3);
    let rules =
        vec![rule_traffic(rule, RuleTraffic { version, requests, failed_with: 502, targets })];
    let window = Duration::from_secs(1);
    TrafficSummary { window, total: requests, latencies, rules, ..TrafficSummary::default() }
}

fn node(name: &str) -> NodeId {
    NodeId::parse(name).unwrap()
}

fn at(seconds: u64) -> Moment {
    Moment::START + Duration::from_secs(seconds)
}

#[test]
fn traffic_is_summed_by_region_over_sliding_window() {
    let mut traffic = FleetTraffic::default();
    for second in 100..130 {
        traffic.add_summary(
            &node("fra1"),
            "fra",
            &summary(10, 0, TargetCondition::Used),
            at(second),
        );
        traffic.add_summary(
            &node("iad1"),
            "iad",
            &summary(30, 3, TargetCondition::Ejected),
            at(second),
        );
    }

    let sums = Overview::of_rules(&traffic, &Rules::new(), at(130));
    let covered = sums.covered;
    assert_eq!(covered, WINDOW);
    assert_eq!(sums.requests, Requests { answered: 400, failed: 30 });
    assert_eq!(sums.regions["iad"].0, Requests { answered: 300, failed: 30 });
    let shop = &sums.rules[&RuleId::parse("shop").unwrap()];
    assert_eq!((shop.requests.answered, shop.failed_with), (400, 502));
    assert_eq!(traffic.recent_flows(&RuleId::parse("shop").unwrap(), at(130)).len(), 2);
    let unused_targets = traffic.nodes(at(130)).filter(|(_, node)| !node.unused_targets.is_empty());
    assert_eq!(unused_targets.map(|(node, _)| node.as_str()).collect::<Vec<_>>(), ["iad1"]);

    assert_eq!(Overview::of_rules(&traffic, &Rules::new(), at(145)).requests.answered, 0);
    assert_eq!(traffic.nodes(at(145)).count(), 0, "they are silent");
}

#[test]
fn hourly_history_shows_gaps_for_missing_reports() {
    let mut traffic = FleetTraffic::default();
    assert!(traffic.hour(at(0)).is_empty());
    for second in (0..8_000).filter(|second| !(7_000..7_020).contains(second)) {
        traffic.add_summary(
            &node("fra1"),
            "fra",
            &summary(1, 0, TargetCondition::Used),
            at(second),
        );
    }
    let hour = traffic.hour(at(8_000));
    assert_eq!(hour.len(), 360);
    let counts: Vec<u64> =
        hour.iter().map(|step| step.map_or(0, |step| step.requests.answered)).collect();
    assert_eq!(counts.iter().filter(|count| **count == 10).count(), 358);
    assert_eq!(hour.iter().filter(|step| step.is_none()).count(), 2);
}

#[test]
fn target_is_unreachable_only_when_all_nodes_fail() {
    let mut traffic = FleetTraffic::default();
    let refused = |traffic: &FleetTraffic, now: u64| traffic.refused(at(now)).next().is_some();

    for second in 0..20 {
        let is_dead = (10..15).contains(&second);
        let (failed, state) =
            if is_dead { (10, TargetCondition::Ejected) } else { (0, TargetCondition::Used) };
        traffic.add_summary(&node("fra1"), "fra", &summary(10, failed, state), at(second));
        assert_eq!(refused(&traffic, second), is_dead && second > 10, "after {second} s");
    }

    for second in 20..30 {
        traffic.add_summary(
            &node("iad1"),
            "iad",
            &summary(1, 1, TargetCondition::Ejected),
            at(second),
        );
        traffic.add_summary(
            &node("fra1"),
            "fra",
            &summary(5, 0, TargetCondition::Used),
            at(second),
        );
        assert!(!refused(&traffic, second), "one region reaches it");
    }
}

#[test]
fn slow_target_stays_above_latency_baseline_for_minutes() {
    let mut traffic = FleetTraffic::default();
    let mut with = |second: u64, ms: u64| {
        let mut summary = summary(0, 0, TargetCondition::Used);
        let latencies = &mut first_traffic(&mut summary).targets[0];
        latencies.attempts.succeeded = 5;
        latencies.latencies.add(Latencies::bucket(Duration::from_millis(ms)), 5);
        traffic.add_summary(&node("fra1"), "fra", &summary, at(second));
        let median = traffic.rule_targets().flat_map(|it| it.medians.iter()).next();
        median.map_or(1.0, |(_, median)| median.last_ms / median.usual_ms)
    };
    let before: Vec<f64> = (0..100).map(|second| with(second, 10)).collect();
    assert!(before.iter().all(|ratio| (0.9..1.1).contains(ratio)), "{before:?}");
    assert!((100..220).map(|second| with(second, 300)).last().unwrap() > 3.0);
    assert!((220..300).map(|second| with(second, 10)).last().unwrap() < 1.1);
}
