//! The document of a fleet in order, and of one with a failing rule.

use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use tradewind_engine::problems::traffic_problems::traffic_problems;
use tradewind_engine::traffic::fleet_traffic::FleetTraffic;
use tradewind_engine::traffic::overview::{Overview, Rules};
use tradewind_model::ids::{Epoch, Revision, Version};
use tradewind_model::ledger::head::Position;
use tradewind_model::moment::WallTime;
use tradewind_model::reports::refusal::{RefusalSummary, StatusClasses};
use tradewind_model::reports::traffic::{
    Attempts, RuleTraffic, TargetCondition, TargetTraffic, TrafficSummary,
};
use tradewind_rules::wire::document::rules_from_yaml_or_json;

use super::*;
use crate::wire::fleet::document::Source;
use crate::wire::fleet::facts::NodeRow;
use crate::wire::fleet::selection::{MAX_LISTED, Selection};

const SHOP: &str = "
id: shop
data:
  match: { hosts: [shop.example], any: [{ path: { prefix: /api }, methods: [POST] }] }
  targets:
    - { url: 'http://10.0.0.1:8080', region: fra, weight: 95 }
    - { url: 'http://10.0.0.2:8080', region: iad, weight: 5 }
";

fn at(seconds: u64) -> Moment {
    Moment::START + Duration::from_secs(seconds)
}

fn rules() -> Rules {
    let parsed = rules_from_yaml_or_json(SHOP).unwrap().into_iter();
    parsed.map(|one| (one.id, (Version::new(3).unwrap(), Arc::new(one.rule)))).collect()
}

/// A second in which both targets got requests.
fn summary(failed: u64) -> TrafficSummary {
    let mut latencies = Latencies::default();
    latencies.add(Latencies::bucket(Duration::from_millis(10)), 100 - failed);
    let target = |place, succeeded, unconnected| TargetTraffic {
        place,
        attempts: Attempts { succeeded, unconnected, ..Attempts::default() },
        latencies,
        state: if succeeded == 0 { TargetCondition::Ejected } else { TargetCondition::Used },
    };
    let requests = Requests { answered: 100, failed };
    let rule = RuleTraffic {
        rule: RuleId::parse("shop").unwrap(),
        version: Version::new(3),
        requests,
        failed_with: if failed > 0 { 502 } else { 0 },
        targets: vec![target(0, 90 - failed.min(90), failed), target(1, 10, 0)],
    };
    let window = Duration::from_secs(1);
    let distances = vec![("iad".to_owned(), Duration::from_millis(88))];
    TrafficSummary {
        window,
        total: requests,
        latencies,
        rules: vec![rule],
        distances,
        ..TrafficSummary::default()
    }
}

fn document(traffic: &FleetTraffic, nodes: usize, now: Moment) -> Value {
    document_of(&rules(), traffic, nodes, now)
}

fn document_of(rules: &Rules, traffic: &FleetTraffic, nodes: usize, now: Moment) -> Value {
    let overview = Overview::new(traffic, rules, now);
    let problems = traffic_problems(&overview, traffic, rules, &Default::default(), now);
    let node = |number: usize| NodeRow {
        fed_by: None,
        feed: None,
        arrival: None,
        links: None,
        group: None,
        draining: false,
        name: NodeId::parse(&format!("fra{number}")).unwrap(),
        region: "fra".to_owned(),
        state: if number == 700 { "gone" } else { "live" },
        needs_attention: number == 700,
        detail: String::new(),
        next: String::new(),
        revision: Some(9),
        program_version: "0.1.0".to_owned(),
        last_message: Some(now),
        relay_address: None,
    };
    let document = fleet_document(FleetFacts {
        source: Source::default(),
        selection: &Selection::default(),
        cluster: "abc".to_owned(),
        position: Position { epoch: Epoch(1), revision: Revision(9) },
        now,
        wall: WallTime(1_800_000_000_000),
        traffic,
        overview: &overview,
        rules,
        rules_total: 1,
        never_matching: &[],
        problems: &problems,
        nodes: (1..=nodes).map(node).collect(),
        changes: Vec::new(),
    });
    json!(document)
}

#[test]
fn the_requests_of_older_nodes_do_not_dilute_the_refused_share() {
    let [old, new] = ["fra1", "fra2"].map(|name| NodeId::parse(name).unwrap());
    let mut traffic = FleetTraffic::default();
    (0..20).for_each(|second| traffic.add_summary(&old, "fra", &summary(0), None, at(second)));
    let shown = document(&traffic, 2, at(20));
    assert!(!shown.to_string().contains("refusedShare"), "{shown}");

    let by_status = StatusClasses([60, 0, 40, 0]);
    let refusals = Some(RefusalSummary { refused: 40, by_status, ..RefusalSummary::default() });
    let counting = TrafficSummary { refusals, ..summary(0) };
    for second in 20..30 {
        traffic.add_summary(&old, "fra", &summary(0), None, at(second));
        traffic.add_summary(&new, "fra", &counting, None, at(second));
    }
    let shown = document(&traffic, 2, at(30));
    assert_eq!(shown["traffic"]["refusedShare"], 0.4);
    assert_eq!(shown["history"]["requestsPerSecond"], json!([100.0, 100.0, 200.0]));
    assert_eq!(shown["history"]["byStatus"]["4xx"], json!([null, null, 40.0]));
    assert_eq!(shown["history"]["refusedShare"], json!([null, null, 0.4]));
}

#[test]
fn the_document_answers_the_questions_of_the_page() {
    let mut traffic = FleetTraffic::default();
    let fra1 = NodeId::parse("fra1").unwrap();
    (0..60).for_each(|second| traffic.add_summary(&fra1, "fra", &summary(0), None, at(second)));
    let shown = document(&traffic, 1_000, at(60));
    assert_eq!(shown["healthy"], true, "{shown}");
    assert_eq!(shown["traffic"]["requestsPerSecond"], 100.0);
    assert_eq!(
        (&shown["nodesTotal"], &shown["nodes"][0]["name"]),
        (&1_000.into(), &"fra700".into())
    );
    assert!(shown["nodes"].as_array().unwrap().len() <= MAX_LISTED);
    assert_eq!(shown["regions"][0]["attention"], 1);
    assert_eq!(shown["distances"][0], json!({ "from": "fra", "to": "iad", "rttMs": 88.0 }));
    let [first, second] = [0, 1].map(|flow| shown["flows"][flow]["share"].as_f64().unwrap());
    assert_eq!((first, second), (0.9, 0.1));
    let rule = &shown["rules"][0];
    assert_eq!(
        (&rule["hosts"][0], &rule["paths"][0]),
        (&"shop.example".into(), &"POST /api".into())
    );
    let canary = json!({ "kind": "canary", "wanted": 0.05, "actual": 0.1, "target": 1 });
    assert_eq!(rule["labels"][0], canary);
    assert_eq!(shown["history"]["requestsPerSecond"].as_array().unwrap().len(), 6);
    assert!(shown.to_string().len() < 100_000);
}

#[test]
fn a_redirect_says_when_it_applies_and_where_it_leads() {
    let text = "
- { id: a, data: { match: { any: [{ scheme: http }] }, redirect: { scheme: https, status: 308 } } }
- { id: b, data: { match: { any: [{ path: { prefix: /old } }] }, redirect: { prefix: /new } } }
- { id: c, data: { redirect: { host: www.example, path: /x } } }
- { id: d, data: { redirect: { port: 8443 } } }
";
    let parsed = rules_from_yaml_or_json(text).unwrap().into_iter();
    let version = Version::new(1).unwrap();
    let rules: Rules = parsed.map(|one| (one.id, (version, Arc::new(one.rule)))).collect();
    let shown = document_of(&rules, &FleetTraffic::default(), 0, at(1));
    let find = |id: &str| {
        let all = shown["rules"].as_array().unwrap();
        all.iter().find(|rule| rule["id"] == id).unwrap().clone()
    };
    assert_eq!(find("a")["paths"], json!(["over http"]));
    assert_eq!(find("a")["redirect"], json!({ "status": 308, "to": "https://{host}{path}" }));
    for (id, to) in [("b", "/new…"), ("c", "www.example/x"), ("d", "{host}:8443{path}")] {
        assert_eq!(find(id)["redirect"]["to"], to);
    }
}

#[test]
fn a_failing_rule_makes_it_unhealthy_and_has_a_time_and_a_next_step() {
    let mut traffic = FleetTraffic::default();
    let fra1 = NodeId::parse("fra1").unwrap();
    for second in 0..60 {
        let failed = if second < 50 { 0 } else { 90 };
        traffic.add_summary(&fra1, "fra", &summary(failed), None, at(second));
    }
    let shown = document(&traffic, 1, at(60));
    assert_eq!(shown["healthy"], false);
    let problem = &shown["problems"][0];
    let text = "shop: 90 % of the requests fail with 502; http://10.0.0.1:8080 refuses connections";
    assert_eq!((&problem["text"], &problem["rule"]), (&text.into(), &"shop".into()));
    assert_eq!(problem["since"], 1_800_000_000_000u64 - 10_000);
    assert!(problem["next"].as_str().unwrap().contains("tradewind rule history shop"));
    assert_eq!(shown["targets"][0]["state"], "unreachable");
}
