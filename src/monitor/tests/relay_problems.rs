//! Tests which relay problems `check` and `apply` report.

use std::time::Duration;

use tradewind_model::ledger::key::PublicKey;
use tradewind_model::protocol::follow::Hello;
use tradewind_model::reports::relay_problem::RelayName;
use tradewind_model::reports::summary::TrafficSummary;
use tradewind_model::rule::NodeSelector;
use tradewind_model::samples::hello;

use super::*;
use crate::fleet::followers::Followers;
use crate::fleet::problem::{Harm, Urgency};
use crate::problems::assessment::{UrgencyContext, assess};
use crate::problems::relay_states::{RelayCondition, cut_off_nodes, relay_overviews};
use crate::problems::relay_warnings::{RelayUse, relay_warnings};
use crate::traffic::overview::Rules;

const NOW: Moment = Moment::START;
const RELAY: &str = "10.2.0.5:7600";

/// Nodes with certificates and these relay addresses. A node's region is its name without the digit.
fn fleet(nodes: &[(&str, &str)]) -> Followers {
    let mut followers = Followers::default();
    for (name, relay_address) in nodes {
        let (region, relay_address) = (name[..3].to_owned(), (*relay_address).to_owned());
        let certified_by = Some(PublicKey([2; 32]));
        followers.hello(Hello { region, relay_address, certified_by, ..hello(name) }, NOW);
    }
    followers
}

fn regions(followers: &Followers) -> RelayRegions<'_> {
    RelayRegions {
        followers,
        closest: |written, known| known.iter().copied().find(|it| it.eq_ignore_ascii_case(written)),
    }
}

fn id(name: &str) -> NodeId {
    NodeId::parse(name).unwrap()
}

/// Each node reports a fault about `sin`, and the relays that it cannot reach.
fn reports(nodes: &[(&str, RelayFault, &[&str])]) -> FleetTraffic {
    let mut traffic = FleetTraffic::default();
    for (node, fault, unreachable) in nodes {
        let relay = |node: &&str| RelayName { node: (*node).to_owned(), address: RELAY.to_owned() };
        let problem = RelayProblem {
            fault: *fault,
            region: "sin".to_owned(),
            rule: RuleId::parse("shop").unwrap(),
            unreachable: unreachable.iter().map(relay).collect(),
        };
        let summary = TrafficSummary { relay_problems: vec![problem], ..Default::default() };
        traffic.add_summary(&id(node), &node[..3], &summary, NOW);
    }
    traffic
}

fn lines(traffic: &FleetTraffic, followers: &Followers) -> Vec<String> {
    relay_problems(traffic, Some(&regions(followers)), NOW)
        .iter()
        .map(|found| found.line())
        .collect()
}

fn written(rule: &str, region: &str, only_in: &[&str]) -> RelayUse {
    let regions = only_in.iter().map(ToString::to_string).collect();
    let nodes = NodeSelector { regions, ..NodeSelector::default() };
    RelayUse {
        rule: RuleId::parse(rule).unwrap(),
        nodes,
        regions: [region.to_owned()].into(),
        preferences: Vec::new(),
    }
}

fn warnings(rules: &[RelayUse], followers: &Followers, traffic: &FleetTraffic) -> Vec<String> {
    let warnings = relay_warnings(rules, &regions(followers), traffic, NOW);
    warnings.into_iter().map(|(rule, text)| format!("{rule}: {text}")).collect()
}

#[track_caller]
fn assert_one(lines: &[String], parts: &[&str]) {
    assert_eq!(lines.len(), 1, "{lines:?}");
    assert!(parts.iter().all(|part| lines[0].contains(part)), "{lines:?}");
}

#[test]
fn region_without_relay_is_reported_once() {
    let followers = fleet(&[("fra1", "none"), ("fra2", "none"), ("sin1", "none")]);
    let mut traffic =
        reports(&[("fra1", RelayFault::NoRelay, &[]), ("fra2", RelayFault::NoRelay, &[])]);
    let expected = "rule shop: 2 nodes (fra1, fra2) cannot reach the targets in region sin: the \
                    region has no relay; next: restart sin1 with --relay-listen";
    assert_one(&lines(&traffic, &followers), &[expected]);
    let at_node = &relay_problems(&traffic, None, NOW)[0];
    assert_eq!((at_node.kind.as_str(), at_node.severity), ("relay_missing", Severity::Error));
    assert!(at_node.next.contains("--relay sin=ADDRESS:PORT"), "{at_node:?}");
    for node in ["fra1", "fra2"] {
        traffic.add_summary(&id(node), "fra", &TrafficSummary::default(), NOW);
    }
    assert!(lines(&traffic, &followers).is_empty());
}

#[test]
fn unreachable_relay_report_lists_affected_nodes() {
    let mut followers = fleet(&[("fra1", "none"), ("iad1", "none"), ("sin1", RELAY)]);
    let traffic = reports(&[("iad1", RelayFault::Unreachable, &["sin1"])]);
    let parts = ["shop: iad1 cannot reach", "is responding (sin1 at 10.2.0.5:7600)", "firewall"];
    assert_one(&lines(&traffic, &followers), &parts);

    let after = |millis| {
        let now = NOW + Duration::from_millis(millis);
        vec![relay_problems(&traffic, Some(&regions(&followers)), now)[0].line()]
    };
    assert_one(&after(2_999), &["although sin1 is running", "these nodes to 10.2.0.5:7600"]);
    assert_one(&after(3_000), &["check that the relays in sin are running"]);

    assert_one(&warnings(&[written("shop", "sin", &[])], &followers, &traffic), &parts);
    assert!(warnings(&[written("shop", "sin", &["fra"])], &followers, &traffic).is_empty());

    followers.remember_shut_down(&id("sin1"));
    assert_one(&lines(&traffic, &followers), &["are shut down", "restart sin1"]);
}

/// The urgency of `fault` in a region with two relays, when it is assessed together with `others`.
fn urgency(fault: RelayFault, shut_down: &[&str], others: &[Finding]) -> Urgency {
    let mut followers = fleet(&[("fra1", "none"), ("sin1", RELAY), ("sin2", RELAY)]);
    for relay in shut_down {
        followers.remember_shut_down(&id(relay));
    }
    let traffic = &reports(&[("fra1", fault, &["sin1", "sin2"])]);
    let mut found = relay_problems(traffic, Some(&regions(&followers)), NOW);
    let kind = found[0].kind;
    found.extend_from_slice(others);

    let rules = &Rules::new();
    assess(&mut found, &UrgencyContext { traffic, rules, maintenance: &BTreeSet::new(), now: NOW });
    found.iter().find(|it| it.kind == kind).unwrap().urgency
}

fn drain(region: &str) -> Finding {
    Finding::new(Severity::Notice, ProblemKind::RegionDrained, String::new(), "")
        .with_region(region.to_owned())
}

#[test]
fn shutdown_of_drained_region_is_not_urgent() {
    for fault in [RelayFault::Unreachable, RelayFault::NoRelay] {
        assert_eq!(urgency(fault, &["sin1", "sin2"], &[drain("SIN")]), Urgency::Low, "{fault:?}");
    }
}

#[test]
fn shutdown_of_undrained_region_is_urgent() {
    assert_eq!(urgency(RelayFault::Unreachable, &["sin1", "sin2"], &[drain("iad")]), Urgency::High);
}

#[test]
fn crashed_relay_of_drained_region_is_urgent() {
    assert_eq!(urgency(RelayFault::Unreachable, &["sin1"], &[drain("sin")]), Urgency::High);
}

#[test]
fn shutdown_of_drained_region_is_urgent_if_requests_fail() {
    let duration = Duration::from_secs(30);
    let harm = Harm { requests: 60.0, active_seconds: 30, duration, last: NOW, ..Harm::default() };
    let failing = Finding {
        harm: Some(harm),
        cut_off: Some("sin".to_owned()),
        ..Finding::new(Severity::Error, ProblemKind::RuleFails, String::new(), "")
    };

    let urgency = urgency(RelayFault::Unreachable, &["sin1", "sin2"], &[drain("sin"), failing]);

    assert_eq!(urgency, Urgency::High);
}

#[test]
fn warns_about_one_unreachable_relay_unless_shut_down() {
    let mut followers = fleet(&[("sin1", RELAY), ("sin2", RELAY), ("sin3", RELAY)]);
    let fault = RelayFault::PartlyUnreachable;
    let traffic = reports(&[("fra1", fault, &["sin1"]), ("iad1", fault, &["sin2"])]);
    let problems = relay_problems(&traffic, Some(&regions(&followers)), NOW);
    let severities: Vec<Severity> = problems.iter().map(|problem| problem.severity).collect();
    assert_eq!(severities, [Severity::Warning; 2]);
    followers.remember_shut_down(&id("sin1"));
    assert_one(&lines(&traffic, &followers), &["iad1 can use only some", "sin2 at"]);
}

#[test]
fn missing_relay_warning_requires_node_outside_region() {
    let none = FleetTraffic::default();
    let everywhere = [written("shop", "sin", &[])];
    let followers = fleet(&[("fra1", "none"), ("sin1", "none")]);
    assert_one(&warnings(&everywhere, &followers, &none), &["fra1 cannot", "has no relay"]);
    assert!(warnings(&[written("shop", "sin", &["sin"])], &followers, &none).is_empty());

    for nodes in
        [&[("sin1", "none"), ("sin2", "none")][..], &[("fra1", "none"), ("sin1", RELAY)], &[]]
    {
        assert!(warnings(&everywhere, &fleet(nodes), &none).is_empty(), "{nodes:?}");
    }

    let many = ["a", "b", "c"].map(|rule| written(rule, "sin", &[]));
    assert_one(&warnings(&many, &followers, &none), &["a: fra1", "2 more rules"]);
}

#[test]
fn unknown_region_warning_suggests_closest_name() {
    let (followers, none) = (fleet(&[("fra1", "none"), ("sin1", RELAY)]), FleetTraffic::default());
    let about = |region| warnings(&[written("shop", region, &[])], &followers, &none);
    assert_one(&about("Sin"), &["2 nodes (fra1, sin1)", "did you mean \"sin\"?"]);
    assert_one(&about("asia"), &["the fleet has 2 regions (fra, sin)"]);
}

#[test]
fn reports_node_that_lacks_certificate_for_relays() {
    let mut followers = fleet(&[("fra1", "none"), ("sin1", RELAY)]);
    let (region, relay_address) = ("fra".to_owned(), "none".to_owned());
    followers.hello(Hello { region, relay_address, ..hello("fra2") }, NOW);
    let traffic = reports(&[("fra2", RelayFault::NoCertificate, &[])]);
    let parts = ["shop: fra2 cannot reach", "without a fleet certificate", "--join TOKEN"];
    assert_one(&lines(&traffic, &followers), &parts);
    assert_one(&warnings(&[written("shop", "sin", &[])], &followers, &traffic), &parts);
}

#[test]
fn no_certificate_warning_if_relays_connect_without_one_too() {
    let mut followers = Followers::default();
    for (name, relay_address) in [("fra1", "none"), ("sin1", RELAY)] {
        let (region, relay_address) = (name[..3].to_owned(), relay_address.to_owned());
        followers.hello(Hello { region, relay_address, ..hello(name) }, NOW);
    }

    let found = warnings(&[written("shop", "sin", &[])], &followers, &FleetTraffic::default());

    assert!(found.is_empty(), "{found:?}");
}

#[test]
fn relay_state_reflects_connection_and_peer_reports() {
    let mut followers =
        fleet(&[("fra1", "none"), ("sin1", RELAY), ("sin2", RELAY), ("sin3", RELAY)]);
    let stream = followers.get(&id("sin3")).unwrap().stream.unwrap();
    followers.gone(&id("sin3"), stream, NOW);
    let traffic = reports(&[
        ("fra1", RelayFault::PartlyUnreachable, &["sin2", "sin3"]),
        ("iad1", RelayFault::Unreachable, &["sin2"]),
    ]);

    let relays = relay_overviews(&followers, &traffic, NOW);

    let states: Vec<_> = relays.iter().map(|relay| (relay.node.as_str(), relay.state)).collect();
    let expected = [
        ("sin2", RelayCondition::Unreachable),
        ("sin3", RelayCondition::Gone),
        ("sin1", RelayCondition::Live),
    ];
    assert_eq!(states, expected);
    assert_eq!(relays[0].detail, "2 nodes (fra1, iad1) cannot connect to the relay");
    assert_eq!(cut_off_nodes(&traffic, NOW), BTreeMap::from([("sin", 1)]));
}
