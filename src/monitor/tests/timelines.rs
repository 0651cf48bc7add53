//! What the charts of rules and nodes show, and what they cost.

use tradewind_model::reports::outcome_counts::{Outcomes, RuleOutcomes};
use tradewind_model::reports::summary::{NodeDetails, TrafficSummary};
use tradewind_model::reports::traffic::{Attempts, Requests, RuleTraffic, TargetTraffic};
use tradewind_model::samples::{id, node, rule_traffic, s};

use super::*;
use crate::traffic::fleet_traffic::FleetTraffic;
use crate::traffic::window::STEP;

/// One step of these rules, each with 100 requests, of which the given number fail.
fn summary(rules: impl IntoIterator<Item = (RuleId, u64)>) -> TrafficSummary {
    let mut summary = TrafficSummary { window: STEP, ..TrafficSummary::default() };
    for (rule, failed) in rules {
        let mut latencies = Latencies::default();
        latencies.add(Latencies::bucket(Duration::from_millis(10)), 100 - failed);
        let state = if failed == 100 { TargetCondition::Down } else { TargetCondition::Used };
        let targets =
            vec![TargetTraffic { number: 0, attempts: Attempts::default(), latencies, state }];
        let requests = Requests { answered: 100, failed };
        summary.total.add(requests);
        summary
            .rules
            .push(rule_traffic(rule, RuleTraffic { requests, targets, ..RuleTraffic::default() }));
    }
    summary
}

fn add(traffic: &mut FleetTraffic, summary: &TrafficSummary, step: u32) {
    traffic.add_summary(&node(), "", summary, s(10 * u64::from(step)));
}

fn kept<'a>(traffic: &'a FleetTraffic, rule: &str) -> &'a Vec<Interval> {
    &traffic.rules.timeline(&id(rule)).unwrap().closed
}

fn rates(
    traffic: &FleetTraffic,
    subject: &TimelineSubject,
    end: u32,
    length: u32,
) -> Vec<Option<f32>> {
    let series = traffic.series(subject, end, length, 6);
    series.iter().map(|it| Some(it.as_ref()?.total_rate())).collect()
}

#[test]
fn chart_shows_zero_for_idle_rule_and_gap_for_silent_node() {
    let mut traffic = FleetTraffic::default();
    for step in [11, 12, 15] {
        add(&mut traffic, &summary([(id("shop"), 0)]), step);
    }
    let (shop, ten) = (TimelineSubject::Rule(id("shop")), Some(10.0));
    assert_eq!(rates(&traffic, &shop, 16, 1), [None, ten, ten, Some(0.0), Some(0.0), ten]);
    assert_eq!(rates(&traffic, &shop, 16, 2)[3..], [ten, Some(5.0), Some(5.0)]);
    assert_eq!(
        rates(&traffic, &TimelineSubject::Node(node()), 16, 1),
        [None, ten, ten, None, ten, ten]
    );

    traffic.forget(&node());
    assert_eq!(rates(&traffic, &TimelineSubject::Node(node()), 16, 1), [None; 6]);
}

#[test]
fn infrequent_node_reports_leave_no_gaps_in_chart() {
    let mut traffic = FleetTraffic::default();
    for step in [10, 14, 18] {
        let rare = TrafficSummary { window: 4 * STEP, ..summary([(id("shop"), 0)]) };
        add(&mut traffic, &rare, step);
    }
    assert_eq!(rates(&traffic, &TimelineSubject::Node(node()), 19, 1), [Some(2.5); 6]);
}

#[test]
fn chart_assigns_each_request_one_outcome() {
    // Requests, failed, rejected, refused, cancelled and abandoned.
    let outcomes = Outcomes::from_counts(&[200, 10, 20, 30, 15, 25]);
    let mut summary = summary([(id("shop"), 0)]);
    summary.rules[0].outcomes = Some(RuleOutcomes { outcomes, ended: 200, ..Default::default() });
    summary.details = Some(NodeDetails { total: outcomes, ..Default::default() });
    let mut traffic = FleetTraffic::default();
    add(&mut traffic, &summary, 0);
    for subject in [TimelineSubject::Rule(id("shop")), TimelineSubject::Node(node())] {
        let step = traffic.series(&subject, 1, 1, 1)[0].unwrap();
        assert_eq!(ChartOutcome::ALL.map(|it| step.rate(it)), [10.0, 2.0, 3.0, 4.0, 1.0]);
    }
}

#[test]
#[ignore = "slow"]
fn downsampled_timeline_preserves_start_and_end_of_incident() {
    let mut traffic = FleetTraffic::default();
    let (incident, end) = (3_001..3_004, RETENTION + 1_000);
    for step in 0..=end {
        let failed = if incident.contains(&step) { 100 } else { u64::from(step % 3) };
        add(&mut traffic, &summary([(id("shop"), failed)]), step);
    }

    let shop = TimelineSubject::Rule(id("shop"));
    assert_eq!(kept(&traffic, "shop").len(), MAX_PER_TIMELINE);
    assert!(kept(&traffic, "shop")[0].from > 500, "it keeps more than a day");
    let day = traffic.series(&shop, end, RETENTION, 1)[0].unwrap();
    assert!((day.total_rate() - 10.0).abs() < 0.01 && (8.0..13.0).contains(&day.p50_ms), "{day:?}");

    let around = traffic.series(&shop, incident.end + 1, 1, 5).into_iter().flatten();
    let is_down = around.map(|it| it.unusable_targets == 1 && it.rate(ChartOutcome::Failed) > 9.9);
    let is_down: Vec<bool> = is_down.collect();
    let [before, first, second, third, after] = is_down[..] else { panic!("{is_down:?}") };
    assert!(!before, "the step before the incident");
    assert!(first, "the first step of the incident");
    assert!(second, "the second step of the incident");
    assert!(third, "the last step of the incident");
    assert!(!after, "the step after the incident");
}

#[test]
#[ignore = "slow"]
fn timelines_of_ten_thousand_rules_fit_memory_limit() {
    let mut traffic = FleetTraffic::default();
    let ids: Vec<RuleId> = (0..10_000).map(|number| id(&format!("rule-{number}"))).collect();
    for step in 0..40 {
        let failed = if step < 7 { 0 } else { 30 };
        add(&mut traffic, &summary(ids.iter().map(|id| (id.clone(), failed))), step);
    }
    let allocated: usize = ids.iter().map(|id| kept(&traffic, id.as_str()).capacity()).sum();
    assert!(allocated <= MAX_INTERVALS + ids.len(), "{allocated}");
    assert_eq!(size_of::<Interval>(), 40);
    let around =
        traffic.series(&TimelineSubject::Rule(id("rule-9999")), 8, 1, 2).into_iter().flatten();
    assert_eq!(
        around.map(|it| it.rate(ChartOutcome::Failed).round()).collect::<Vec<_>>(),
        [0., 3.]
    );
}

#[test]
fn timeline_limit_evicts_longest_idle_rules() {
    let mut traffic = FleetTraffic::default();
    // A rule's row ends after an hour.
    for hour in 0..7 {
        let passing = (0..5_000).map(|number| (id(&format!("rule-{hour}-{number}")), 0));
        add(&mut traffic, &summary(passing.chain([(id("shop"), 0)])), 361 * hour);
        assert!(traffic.rules.timeline_count() <= 20_000 + 5_000);
    }
    assert_eq!(kept(&traffic, "shop").len(), 6);
    assert!(traffic.rules.timeline(&id("rule-0-0")).is_none());
    assert_eq!(kept(&traffic, "rule-5-0").len(), 1);
}
