//! What `status` and `check` say of nodes that end, hang, are replaced and come back.

use serde_json::Value;

use crate::harness::{DEADLINE, Fleet, eventually, http, ok, run};

fn row(fleet: &Fleet, node: usize) -> Value {
    let text = ok(&["status", "-o", "json", "--orchestrator", &fleet.url()]);
    let table: Value = serde_json::from_str(&text).unwrap();
    table["nodes"][node].clone()
}

fn becomes(fleet: &Fleet, node: usize, state: &str) -> Value {
    eventually(DEADLINE, &format!("node {node} is {state}"), || {
        Some(row(fleet, node)).filter(|row| row["state"] == state)
    })
}

fn check(fleet: &Fleet) -> (Option<i32>, String) {
    let checked = run(&["check", "--orchestrator", &fleet.url()]);
    let text = [checked.stdout, checked.stderr].concat();
    (checked.status.code(), String::from_utf8_lossy(&text).into_owned())
}

#[test]
#[ignore = "slow"]
fn status_distinguishes_shutdown_from_crash_and_hang() {
    let mut fleet = Fleet::start(3);
    // Rows are found by their position, so all of them have to exist.
    becomes(&fleet, 2, "live");
    let ended = fleet.nodes[0].process.take().unwrap().terminate();
    assert_eq!(ended, Some(0));
    let row = becomes(&fleet, 0, "shut_down");
    assert_eq!(row["connected"], false);
    let (code, text) = check(&fleet);
    assert_eq!(code, Some(0), "{text}");
    assert!(text.contains("all well") && text.contains("1 shut down"), "{text}");

    fleet.nodes[0].start();
    becomes(&fleet, 0, "live");
    fleet.nodes[0].kill();
    becomes(&fleet, 0, "gone");
    // If the node died before its first report, a neighbour's report about it applies for a while.
    let text = eventually(DEADLINE, "the crash is an error", || {
        let (code, text) = check(&fleet);
        (code == Some(3)).then_some(text)
    });
    assert!(text.contains("n1: it disconnected"), "{text}");
    assert!(text.contains("tradewind forget n1"), "{text}");

    fleet.nodes[0].start();
    becomes(&fleet, 0, "live");
    let stopped = fleet.nodes[1].process.as_ref().unwrap();
    stopped.signal("STOP");
    let row = becomes(&fleet, 1, "silent");
    assert!(row["lastSeenMs"].as_u64().unwrap() >= 5_000, "{row}");
    let table = ok(&["status", "--orchestrator", &fleet.url()]);
    let line = table.lines().find(|line| line.trim_start().starts_with("n2")).unwrap();
    let (_, version) = line.split_once("s ago").expect("the time of the last message");
    assert!(version.trim_start().starts_with(env!("CARGO_PKG_VERSION")), "{line}");
    stopped.signal("CONT");
    becomes(&fleet, 1, "live");
    let (code, text) = check(&fleet);
    assert_eq!(code, Some(0), "everything is over: {text}");
}

#[test]
fn dashboard_shows_dead_node_during_orchestrator_outage() {
    let mut fleet = Fleet::start(3);
    becomes(&fleet, 2, "live");
    let page = fleet.nodes[0].peer;
    let shown = |name: &str, state: &str| {
        eventually(DEADLINE, &format!("{name} is {state} on the page"), || {
            let document = http(page, "GET", "/v1/fleet", None)?.json();
            let nodes = document["nodes"].as_array()?.clone();
            let node = nodes.into_iter().find(|node| node["name"] == name);
            node.filter(|node| node["state"] == state).map(|_| document["detached"].clone())
        })
    };
    // The node reads the document of its orchestrator, and its neighbours answer it.
    shown("n3", "live");
    fleet.orchestrator.take().unwrap().kill();
    eventually(DEADLINE, "the node works without an orchestrator", || {
        shown("n3", "live").as_str().map(str::to_owned)
    });
    fleet.nodes[2].kill();
    shown("n3", "silent");
    shown("n2", "live");
}
