//! `explain` shows each target's share of the requests, including the traffic that moves away from
//! a set without an available target.

use std::net::TcpListener;

use crate::harness::{DEADLINE, RulesNode, eventually, free_ports, http, ok};

#[test]
fn explain_shows_traffic_split_when_canary_is_down() {
    let well = TcpListener::bind("127.0.0.1:0").unwrap();
    let (stable, canary) = (well.local_addr().unwrap(), free_ports(1)[0]);
    let rules = format!(
        "id: shop
data:
  targets:
    - {{ url: 'http://{stable}', weight: 95, group: stable }}
    - {{ url: 'http://{canary}', weight: 5, group: canary }}
  health: {{ active: {{ tcp: true, interval: 1s }} }}
"
    );
    let node = RulesNode::serving("shares", &rules, DEADLINE);
    let out = eventually(DEADLINE, "the canary is down", || {
        let explained = http(node.peer, "GET", "/v1/explain?url=http://a/", None)?.json();
        (explained["setsOut"][0] == "canary").then_some(explained)
    });
    let targets = out["targets"].as_array().unwrap();
    let share = |set: &str| {
        let one = targets.iter().find(|target| target["set"] == set).unwrap();
        (one["weight"].as_u64().unwrap(), one["share"].as_f64().unwrap())
    };
    assert_eq!((share("stable"), share("canary")), ((95, 1.0), (5, 0.0)), "{out}");

    let shown = ok(&["explain", "http://a/", "--node", &format!("http://{}", node.peer)]);
    let row = |name: &str| -> Vec<String> {
        let line = shown.lines().find(|line| line.contains(name)).unwrap_or_default();
        line.split_whitespace().map(str::to_string).collect()
    };
    assert_eq!(row(&stable.to_string())[1..3], ["stable", "100.0"], "{shown}");
    assert_eq!(row(&canary.to_string())[1..3], ["canary", "0.0"], "{shown}");
    assert!(shown.contains("\nset canary: no targets available"), "{shown}");
}
