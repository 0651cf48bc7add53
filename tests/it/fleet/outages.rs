//! What operators see when streams stall and partitions heal, and what a restart keeps.

use serde_json::{Value, json};

use crate::fleet::delivery::Relay;
use crate::harness::{DEADLINE, Fleet, eventually, http, ok, run};
use crate::target::{response, serve};

/// A chain of nodes, of which all but the first `direct` ones follow through the relay.
pub fn chain(count: usize, direct: usize) -> (Fleet, Relay) {
    let (mut fleet, relay) = (Fleet::prepare(count, None), Relay::start());
    relay.to(fleet.grpc);
    fleet.start_orchestrator();
    let peers: Vec<_> = fleet.nodes.iter().map(|node| format!("http://{}", node.peer)).collect();
    for (index, node) in fleet.nodes.iter_mut().enumerate() {
        while let Some(at) = node.arguments.iter().position(|word| word == "--seed") {
            node.arguments.drain(at..at + 2);
        }
        for other in (0..count).filter(|other| other.abs_diff(index) == 1) {
            node.arguments.extend(["--neighbours".to_owned(), peers[other].clone()]);
        }
        if index >= direct {
            let at = node.arguments.iter().position(|word| word == "--orchestrator").unwrap();
            node.arguments[at + 1] = format!("http://{}", relay.address);
        }
        node.start();
        eventually(DEADLINE, "it follows", || {
            (node.status()?["confirmed"] == true && node.status()?["feed"] == "live").then_some(())
        });
    }
    (fleet, relay)
}

pub fn command(fleet: &Fleet, arguments: &[&str]) -> String {
    ok(&[arguments, &["--orchestrator", &fleet.url()]].concat())
}

fn says(text: &str) -> Value {
    json!({ "data": { "respond": { "status": 200, "body": text } } })
}

pub fn rule_file(fleet: &Fleet, mut rule: Value) -> String {
    rule["id"] = "shop".into();
    fleet.rules_file("shop.json", &rule.to_string())
}

pub fn problems(fleet: &Fleet, kind: &str) -> Vec<Value> {
    let output = run(&["check", "-o", "json", "--orchestrator", &fleet.url()]);
    let all: Value = serde_json::from_slice(&output.stdout).unwrap();
    all["details"].as_array().unwrap().iter().filter(|it| it["kind"] == kind).cloned().collect()
}

fn serves(fleet: &Fleet, text: &str) {
    eventually(DEADLINE, text, || {
        (http(fleet.nodes[0].traffic, "GET", "/", None)?.body == text).then_some(())
    });
}

#[test]
#[ignore = "slow"]
fn nodes_report_through_neighbours_when_streams_stall() {
    let (fleet, relay) = chain(3, 1);
    relay.silence();
    let applied = command(&fleet, &["apply", &rule_file(&fleet, says("new")), "--wait=all"]);
    assert!(applied.contains("3/3") && applied.contains("2 from a neighbour"), "{applied}");
    let fed = format!("fed by {}", fleet.nodes[0].name);
    eventually(DEADLINE, &fed, || {
        (command(&fleet, &["status"]).matches(&fed).count() == 2).then_some(())
    });
    assert_eq!(problems(&fleet, "node_fed_by_neighbour").len(), 2);

    // A node forwards to none of its own control ports.
    let last = &fleet.nodes[2];
    let rule = json!({ "data": { "targets": [{ "url": format!("http://{}", last.peer) }] } });
    let output =
        run(&["apply", &rule_file(&fleet, rule), "--wait=all", "--orchestrator", &fleet.url()]);
    assert_eq!(output.status.code(), Some(3), "{output:?}");
    assert!(
        String::from_utf8_lossy(&output.stdout).contains(&format!("at {}:", last.name)),
        "{output:?}"
    );

    for (order, draining) in [("drain", true), ("undrain", false)] {
        command(&fleet, &[order, &last.name, "--node", &last.name]);
        eventually(DEADLINE, order, || (last.status()?["draining"] == draining).then_some(()));
    }
    relay.resume();
    eventually(DEADLINE, "the streams are back", || {
        problems(&fleet, "node_fed_by_neighbour").is_empty().then_some(())
    });
}

#[test]
#[ignore = "slow"]
fn check_reports_failing_path_on_indirectly_connected_node() {
    let (fleet, relay) = chain(3, 1);
    let target = serve(|head| {
        response(if head.starts_with("GET /orders/") { 500 } else { 200 }, &[], "page")
    });
    let rule = json!({ "data": { "targets": [{ "url": format!("http://{target}") }] } });
    command(&fleet, &["apply", &rule_file(&fleet, rule), "--wait=all"]);
    relay.silence();
    eventually(DEADLINE, "the path is named", || {
        for path in ["/", "/cart", "/", "/orders/4711?key=hush"] {
            http(fleet.nodes[2].traffic, "GET", path, None);
        }
        problems(&fleet, "rule_fails").pop()?["text"]
            .as_str()?
            .find("fail with 500; only for GET /orders/*")
    });
}

/// The rule is edited at a node that is cut off, and then once at the orchestrator.
fn conflict(edits_at_node: &[&str]) -> (Fleet, Value) {
    let (mut fleet, _relay) = chain(1, 1);
    command(&fleet, &["apply", &rule_file(&fleet, says("first")), "--wait=all"]);
    fleet.orchestrator.take().unwrap().kill();
    eventually(DEADLINE, "it is cut off", || {
        (fleet.nodes[0].status()?["feed"] == "lost").then_some(())
    });
    for text in edits_at_node {
        let answer = http(
            fleet.nodes[0].peer,
            "POST",
            "/v1/configuration/shop",
            Some(&says(text).to_string()),
        );
        assert_eq!(answer.unwrap().json()["through"], "override");
    }
    fleet.nodes[0].kill();
    fleet.start_orchestrator();
    command(&fleet, &["apply", &rule_file(&fleet, says("central"))]);
    fleet.nodes[0].start();
    let problem = eventually(DEADLINE, "the conflict", || problems(&fleet, "rule_conflict").pop());
    (fleet, problem)
}

#[test]
#[ignore = "slow"]
fn check_reports_conflicting_edit_until_restored() {
    for (edits, winner, loser) in
        [(&["local"][..], "central", "local"), (&["a try", "local"], "local", "central")]
    {
        let (fleet, problem) = conflict(edits);
        let (text, at_node) =
            (problem["text"].as_str().unwrap(), format!("v{} from node", edits.len() + 1));
        assert!(text.contains("v2 from the orchestrator") && text.contains(&at_node), "{text}");
        assert!(command(&fleet, &["rule", "history", "shop"]).contains("conflict"));
        serves(&fleet, winner);
        let restore: Vec<_> = problem["command"].as_str().unwrap().split(' ').skip(1).collect();
        command(&fleet, &restore);
        serves(&fleet, loser);
        assert!(problems(&fleet, "rule_conflict").is_empty());
    }
}

#[test]
fn rule_conflict_survives_restart_until_discarded() {
    let (mut fleet, _) = conflict(&["a try", "local"]);
    fleet.orchestrator.take().unwrap().kill();
    fleet.start_orchestrator();
    assert_eq!(problems(&fleet, "rule_conflict").len(), 1);
    command(&fleet, &["rule", "discard", "shop"]);
    assert!(problems(&fleet, "rule_conflict").is_empty());
    serves(&fleet, "local");
}

#[test]
fn drain_survives_restart_only_with_keep_flag() {
    let (mut fleet, _relay) = chain(1, 1);
    let name = fleet.nodes[0].name.clone();
    for (order, stays) in [
        (&["drain"][..], false),
        (&["drain", "--keep"], true),
        (&["drain"], true),
        (&["undrain"], false),
    ] {
        command(&fleet, &[order, &[&name]].concat());
        let node = &mut fleet.nodes[0];
        assert_eq!(node.process.take().unwrap().terminate(), Some(0));
        node.start();
        let first = eventually(DEADLINE, "it answers", || node.status());
        assert_eq!(first["draining"], stays, "{order:?}");
        let state = if stays { " draining " } else { " live " };
        eventually(DEADLINE, state, || command(&fleet, &["status"]).contains(state).then_some(()));
    }
}
