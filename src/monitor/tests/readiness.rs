//! Tests which problems `check` reports for `ready` rules and drains.

use tradewind_model::reports::refusal::{RefusalReason, RefusalSummary, Refusals, RuleRefusals};
use tradewind_model::reports::summary::TrafficSummary;
use tradewind_model::reports::traffic::Requests;
use tradewind_model::samples::hello;

use super::*;
use crate::traffic::overview::Rules;

const NOW: Moment = Moment::START;

fn id(text: &str) -> RuleId {
    RuleId::parse(text).unwrap()
}

/// Nodes with these names. A node's region is its name without the digit.
fn fleet(nodes: &[&str]) -> Followers {
    let mut followers = Followers::default();
    for name in nodes {
        followers.hello(Hello { region: name[..3].to_owned(), ..hello(name) }, NOW);
    }
    followers
}

fn in_regions(regions: &[&str]) -> NodeSelector {
    NodeSelector {
        regions: regions.iter().map(ToString::to_string).collect(),
        ..Default::default()
    }
}

fn ready(regions: &[&str]) -> ReadyRule {
    ReadyRule { id: id("ready"), nodes: in_regions(regions), rules: vec![id("shop")] }
}

fn drained(region: &str) -> DrainedRegion {
    let drain = Drain { region: region.to_owned(), message: "power work".to_owned() };
    DrainedRegion { drain, since: WallTime(0), author: "anna".to_owned() }
}

#[test]
fn reports_unready_regions_with_cause() {
    let mut traffic = FleetTraffic::default();
    for (node, cause) in [
        ("fra1", None),
        ("iad1", Some(NotReadyCause::Drained)),
        ("sin1", Some(NotReadyCause::NoTarget)),
        ("sin2", Some(NotReadyCause::NoTarget)),
        ("sin3", Some(NotReadyCause::Draining)),
    ] {
        let failed_rule = (cause == Some(NotReadyCause::NoTarget)).then(|| id("shop"));
        let not_ready = cause.map(|cause| NotReady { rule: id("ready"), cause, failed_rule });
        let summary = TrafficSummary { not_ready, ..TrafficSummary::default() };
        traffic.add_summary(&NodeId::parse(node).unwrap(), &node[..3], &summary, NOW);
    }

    let problems = not_ready_problems(&traffic, NOW);
    let severities: Vec<Severity> = problems.iter().map(|problem| problem.severity).collect();
    assert_eq!(severities, [Severity::Error, Severity::Notice]);
    assert_eq!(
        problems[0].text(),
        "region sin: rule ready returns 503 at 2 nodes (sin1, sin2): rule shop has no usable \
         target on the affected nodes"
    );

    assert!(not_ready_problems(&traffic, NOW + Duration::from_mins(1)).is_empty());
}

#[test]
fn drain_notice_shows_remaining_request_rate() {
    for (answered, silent, expected) in [
        (0, "fra1", "requests have stopped arriving"),
        (1, "fra1", "up to 1 request per second is still arriving"),
        (120, "fra1", "24 requests per second are still arriving"),
        (0, "sin2", "the request rate at sin2 is unknown"),
        (120, "sin2", "24 requests per second are still arriving, and an unknown number at sin2"),
    ] {
        let (mut traffic, later) = (FleetTraffic::default(), NOW + Duration::from_secs(5));
        let summary =
            TrafficSummary { total: Requests { answered, failed: 0 }, ..Default::default() };
        traffic.add_summary(&NodeId::parse("sin1").unwrap(), "sin", &summary, NOW);
        let overview = Overview::of_rules(&traffic, &Rules::new(), later);
        let followers = fleet(&["sin1", silent]);
        let uncounted = |drained: &_| unreported_nodes(drained, &followers, &traffic, later);

        let notices =
            drain_notices(&[drained("sin")], &overview, uncounted, later, WallTime(1_000));

        assert_eq!(
            notices[0].text(),
            format!("region sin is drained by anna (power work): {expected}")
        );
        assert_eq!(notices[0].since, Some(NOW + Duration::from_secs(4)));
    }
}

#[test]
fn reports_drain_that_cannot_move_all_clients() {
    let kinds = |drains: &[&str], ready: &[ReadyRule]| -> Vec<&str> {
        let drains: Vec<DrainedRegion> = drains.iter().copied().map(drained).collect();
        let followers = fleet(&["fra1", "sin1"]);
        drain_problems(&drains, ready, &followers)
            .iter()
            .map(|problem| problem.kind.as_str())
            .collect()
    };
    assert!(kinds(&[], &[]).is_empty());
    assert!(kinds(&["SIN"], &[ready(&["sin"])]).is_empty());
    assert_eq!(kinds(&["sin"], &[]), ["drain_without_effect"]);
    assert_eq!(kinds(&["sin"], &[ready(&["fra"])]), ["drain_without_effect"]);
    assert_eq!(kinds(&["fra", "sin"], &[ready(&[])]), ["all_regions_drained"]);
}

#[test]
fn warns_when_readiness_depends_on_unusable_rule() {
    let followers = fleet(&["fra1", "sin1"]);
    let warning = |ready_in: &[&str], shop: Option<(&[&str], bool)>| {
        let required = |_: &RuleId| {
            let (regions, has_health_check) = shop?;
            Some(RequiredRule { nodes: in_regions(regions), has_health_check })
        };
        let problem = ignored_rule_problems(&[ready(ready_in)], required, &followers).pop()?;
        Some(problem.text().split_once(": ")?.1.to_owned())
    };
    assert_eq!(warning(&[], Some((&[], true))), None);
    assert_eq!(warning(&["fra"], Some((&["fra"], true))), None);
    assert_eq!(warning(&[], Some((&["fra"], true))).unwrap(), "shop does not apply to sin1");
    assert_eq!(warning(&[], Some((&[], false))).unwrap(), "shop has no health.active");
    assert_eq!(warning(&[], None).unwrap(), "shop does not exist");
}

#[test]
fn warns_when_access_filter_blocks_readiness_checks() {
    // One request is refused in each of so many seconds, and `check` runs so much later.
    let warnings = |rule: &str, seconds: u64, later: u64| {
        let reason = RefusalReason { cause: RefusalCause::Access, by: Some(id("office")) };
        let causes = vec![Refusals { reason, requests: 1, clients: Default::default() }];
        let refusals = Some(RefusalSummary { refused: 1, ..Default::default() });
        let mut summary = TrafficSummary { refusals, ..Default::default() };
        summary.rule_mut(&id(rule)).refusals =
            Some(RuleRefusals { answered: 1, causes, ..Default::default() });
        let mut traffic = FleetTraffic::default();
        for at in (0..seconds).map(|second| NOW + Duration::from_secs(second)) {
            traffic.add_summary(&NodeId::parse("fra1").unwrap(), "fra", &summary, at);
        }
        refused_check_problems(&[ready(&[])], &traffic, NOW + Duration::from_secs(seconds + later))
    };

    let found = warnings("ready", 3, 0);
    assert!(found[0].text().contains("site office refuses health checks of rule ready"));
    assert!(warnings("ready", 2, 0).is_empty(), "a stray client");
    assert!(warnings("ready", 3, 300).is_empty(), "it has ended");
    assert!(warnings("shop", 3, 0).is_empty(), "not a ready rule");
}
