//! The document of a fleet in order, and of one with a failing rule.

#[path = "events.rs"]
mod events;

use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use tradewind_model::ids::{Epoch, NodeId, Revision, RuleId, Version};
use tradewind_model::ledger::head::Position;
use tradewind_model::moment::{Moment, WallTime};
use tradewind_model::reports::latencies::Latencies;
use tradewind_model::reports::outcome_counts::{RuleOutcomes, Symptom};
use tradewind_model::reports::refusal::{RefusalSummary, StatusClasses};
use tradewind_model::reports::summary::{NodeDetails, TrafficSummary};
use tradewind_model::reports::traffic::{
    Attempts, Requests, RuleTraffic, TargetCondition, TargetTraffic,
};
use tradewind_model::samples::{first_traffic, rule_traffic};
use tradewind_monitor::problems::traffic_problems::traffic_problems;
use tradewind_monitor::traffic::fleet_traffic::FleetTraffic;
use tradewind_monitor::traffic::overview::{Overview, Rules};
use tradewind_rules::documents::document::rules_from_yaml_or_json;
use tradewind_rules::word::Word;

use super::*;
use crate::messages::fleet::document::Source;
use crate::messages::fleet::document::nodes::NodeEntry;
use crate::messages::fleet::selection::{FleetSelection, MAX_LISTED};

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
    let target = |number, succeeded, unconnected| TargetTraffic {
        number,
        attempts: Attempts { succeeded, unconnected, ..Attempts::default() },
        latencies,
        state: if succeeded == 0 { TargetCondition::Ejected } else { TargetCondition::Used },
    };
    let requests = Requests { answered: 100, failed };
    let rule = RuleTraffic {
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
        rules: vec![rule_traffic(RuleId::parse("shop").unwrap(), rule)],
        distances,
        ..TrafficSummary::default()
    }
}

fn document(traffic: &FleetTraffic, nodes: usize, now: Moment) -> Value {
    document_of(&rules(), traffic, nodes, now)
}

fn document_of(rules: &Rules, traffic: &FleetTraffic, nodes: usize, now: Moment) -> Value {
    selected(json!({}), rules, traffic, nodes, now)
}

fn selected(
    query: Value,
    rules: &Rules,
    traffic: &FleetTraffic,
    nodes: usize,
    now: Moment,
) -> Value {
    let selection = serde_json::from_value::<FleetSelection>(query).unwrap().checked().unwrap();
    let overview = Overview::of_rules(traffic, rules, now);
    let problems = traffic_problems(&overview, traffic, rules, &Default::default(), now);
    let node = |number: usize| NodeEntry {
        name: format!("fra{number}"),
        region: "fra".to_owned(),
        state: Word::parse(if number == 700 { "gone" } else { "live" }),
        needs_attention: number == 700,
        revision: Some(9),
        program_version: "1.2.3".to_owned(),
        last_message_at: Some(1_800_000_000_000),
        ..NodeEntry::default()
    };
    let document = fleet_document(FleetFacts {
        source: Source::default(),
        selection: &selection,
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
    selection.response(document)
}

#[test]
fn refusal_rate_excludes_summaries_without_refusals() {
    let [old, new] = ["fra1", "fra2"].map(|name| NodeId::parse(name).unwrap());
    let mut traffic = FleetTraffic::default();
    (0..20).for_each(|second| traffic.add_summary(&old, "fra", &summary(0), at(second)));
    let shown = document(&traffic, 2, at(20));
    assert!(!shown.to_string().contains("refusedShare"), "{shown}");

    let by_status = StatusClasses([60, 0, 40, 0]);
    let refusals = Some(RefusalSummary { refused: 40, by_status, ..RefusalSummary::default() });
    let counting = TrafficSummary { refusals, ..summary(0) };
    for second in 20..30 {
        traffic.add_summary(&old, "fra", &summary(0), at(second));
        traffic.add_summary(&new, "fra", &counting, at(second));
    }
    let shown = document(&traffic, 2, at(30));
    assert_eq!(shown["traffic"]["refusedShare"], 0.4);
    assert_eq!(shown["history"]["requestsPerSecond"], json!([100.0, 100.0, 200.0]));
    assert_eq!(shown["history"]["byStatus"]["4xx"], json!([null, null, 40.0]));
    assert_eq!(shown["history"]["refusedShare"], json!([null, null, 0.4]));
}

#[test]
fn fleet_document_summarises_healthy_fleet() {
    let mut traffic = FleetTraffic::default();
    let fra1 = NodeId::parse("fra1").unwrap();
    (0..60).for_each(|second| traffic.add_summary(&fra1, "fra", &summary(0), at(second)));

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
fn redirect_rule_shows_condition_and_destination() {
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
fn failing_rule_marks_fleet_unhealthy() {
    let mut traffic = FleetTraffic::default();
    let fra1 = NodeId::parse("fra1").unwrap();
    for second in 0..60 {
        let failed = if second < 50 { 0 } else { 90 };
        traffic.add_summary(&fra1, "fra", &summary(failed), at(second));
    }
    let shown = document(&traffic, 1, at(60));
    assert_eq!(shown["healthy"], false);
    let problem = &shown["problems"][0];
    let text = "shop: 90 % of requests fail with 502; http://10.0.0.1:8080 refuses connections";
    assert_eq!((&problem["text"], &problem["rule"]), (&text.into(), &"shop".into()));
    assert_eq!(problem["since"], 1_800_000_000_000u64 - 10_000);
    assert!(problem["next"].as_str().unwrap().contains("tradewind rule history shop"));
    assert_eq!(shown["targets"][0]["state"], "unreachable");
}

/// The target in fra has refused all connections since second 20.
fn with_a_dead_target() -> FleetTraffic {
    let (mut traffic, node) = (FleetTraffic::default(), NodeId::parse("fra1").unwrap());
    for second in 0..40 {
        let failed = if second < 20 { 0 } else { 90 };
        traffic.add_summary(&node, "fra", &summary(failed), at(second));
    }
    traffic
}

#[test]
fn target_list_supports_filtering_and_sorting() {
    let traffic = with_a_dead_target();
    let regions = &document(&traffic, 1, at(40))["regionTargets"];
    let dead =
        json!({ "region": "fra", "states": { "unreachable": 1 }, "requestsPerSecond": 90.0 });
    assert_eq!((&regions[0], &regions[1]["states"]), (&dead, &json!({ "ok": 1 })));

    let (fra, iad) = ("http://10.0.0.1:8080", "http://10.0.0.2:8080");
    for (mut query, total, urls) in [
        (json!({}), 2, vec![fra, iad]),
        (json!({ "sort": "requests" }), 2, vec![iad, fra]),
        (json!({ "limit": 1 }), 2, vec![fra]),
        (json!({ "region": "iad" }), 1, vec![iad]),
        (json!({ "region": "" }), 0, vec![]),
        (json!({ "state": "unreachable" }), 1, vec![fra]),
        (json!({ "search": "Refuses" }), 1, vec![fra]),
        (json!({ "name": iad }), 1, vec![iad]),
    ] {
        query["list"] = json!("targets");
        let list = selected(query.clone(), &rules(), &traffic, 1, at(40));
        let listed = list["targets"].as_array().unwrap().iter().map(|it| &it["url"]);
        assert_eq!(
            (&list["total"], json!(Vec::from_iter(listed))),
            (&json!(total), json!(urls)),
            "{query}"
        );
    }
    let detail = selected(json!({ "list": "targets", "name": iad }), &rules(), &traffic, 1, at(40));
    assert_eq!(
        detail["targets"][0]["usedBy"],
        json!([{ "rule": "shop", "requestsPerSecond": 10.0 }])
    );
    assert_eq!((&detail["flows"][0]["target"], &detail["flows"][1]), (&json!(0), &Value::Null));
}

#[test]
fn shared_target_lists_failing_rule_first() {
    let mut both = rules();
    both.insert(RuleId::parse("wiki").unwrap(), both.values().next().unwrap().clone());
    let mut traffic = FleetTraffic::default();
    for second in 0..20 {
        let (mut all, mut wiki) = (summary(0), first_traffic(&mut summary(90)).clone());
        wiki.targets[0].attempts = Attempts::default();
        all.rules.push(rule_traffic(RuleId::parse("wiki").unwrap(), wiki));
        traffic.add_summary(&NodeId::parse("fra1").unwrap(), "fra", &all, at(second));
    }

    let list = selected(json!({ "list": "targets" }), &both, &traffic, 1, at(20));

    let (shared, users) = (&list["targets"][0], &list["targets"][0]["usedBy"]);
    assert!(
        shared["fault"].as_str().unwrap().starts_with("for wiki, it is out of rotation at "),
        "{shared}"
    );
    assert_eq!((&users[0]["rule"], &users[0]["failing"]), (&json!("wiki"), &json!(true)));
    assert_eq!((&users[1]["rule"], &users[1]["failing"]), (&json!("shop"), &Value::Null));
}

#[test]
fn sole_target_is_blamed_when_clients_time_out() {
    let alone = rules_from_yaml_or_json("id: shop\ndata: { targets: ['http://10.0.0.1:8080'] }");
    let (id, rule) = alone.unwrap().pop().map(|it| (it.id, Arc::new(it.rule))).unwrap();
    let rules = Rules::from([(id.clone(), (Version::new(3).unwrap(), rule))]);

    for (abandoned, fault) in
        [(100, json!("does not respond before clients time out or disconnect")), (0, Value::Null)]
    {
        let mut traffic = FleetTraffic::default();
        for second in 0..120 {
            let mut own = RuleOutcomes { ended: 100, ..Default::default() };
            own.outcomes.requests = 100;
            own.outcomes[Symptom::Abandoned] = if second < 60 { 0 } else { abandoned };
            let details = Some(NodeDetails { total: own.outcomes, ..Default::default() });
            let mut all = TrafficSummary { rules: Vec::new(), details, ..summary(0) };
            all.rule_mut(&id).outcomes = Some(own);
            traffic.add_summary(&NodeId::parse("fra1").unwrap(), "fra", &all, at(second));
        }

        assert_eq!(document_of(&rules, &traffic, 1, at(120))["targets"][0]["fault"], fault);
    }
}

#[test]
fn rule_and_node_history_show_when_target_died() {
    let traffic = with_a_dead_target();
    let history = |list, name, period| {
        let query = json!({ "list": list, "name": name, "period": period });
        selected(query, &rules(), &traffic, 1, at(40))["history"].take()
    };
    for history in [history("rules", "shop", "15m"), history("nodes", "fra1", "15m")] {
        let last = |key: &str| json!(history[key].as_array().unwrap()[85..]);
        assert_eq!(last("failedShare"), json!([null, 0.0, 0.0, 0.9, 0.9]));
        assert_eq!(last("unusableTargets"), json!([null, 0, 0, 1, 1]));
    }
    let day = history("rules", "shop", "24h");
    assert_eq!((&day["stepMs"], &day["failedShare"][179]), (&json!(480_000), &json!(0.45)));
    assert_eq!(history("rules", "shop", ""), Value::Null);
}

#[test]
fn invalid_fleet_query_is_rejected() {
    for query in [
        json!({ "list": "targets", "state": "asleep" }),
        json!({ "list": "targets", "sort": "revision" }),
        json!({ "list": "nodes", "region": "fra" }),
        json!({ "list": "rules", "name": "shop", "period": "7d" }),
        json!({ "list": "targets", "limit": 1_000_000 }),
    ] {
        assert!(
            serde_json::from_value::<FleetSelection>(query.clone()).unwrap().checked().is_err(),
            "{query}"
        );
    }
}
