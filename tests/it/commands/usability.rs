//! The commands as a new user types them.

use crate::commands::clusters::all;
use crate::harness::{Fleet, free_ports, ok, run};

/// Runs a command line that has to end with this exit code; returns all that it has printed.
fn typed(line: &str, code: i32) -> String {
    let output = run(&line.split(' ').collect::<Vec<_>>());
    assert_eq!(output.status.code(), Some(code), "{line}: {}", all(&output));
    all(&output)
}

#[track_caller]
fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in: {text}");
}

/// A file with the rules `a` and `b`, which respond with this body.
fn two_rules(fleet: &Fleet, body: &str) -> String {
    let rule = |id| {
        format!(
            "- {{ id: {id}, data: {{ match: {{ hosts: [{id}.example] }}, respond: {{ body: {body} }} }} }}\n"
        )
    };
    fleet.rules_file("two.yaml", &["a", "b"].map(rule).concat())
}

#[test]
fn help_subcommand_matches_help_flag() {
    assert_eq!(ok(&["help"]), ok(&["--help"]));
    assert_eq!(ok(&["help", "apply"]), ok(&["apply", "--help"]));
}

#[test]
fn unknown_command_suggests_equivalent() {
    for (line, ours) in [
        ("token list", "tradewind tokens"),
        ("rollback demo", "tradewind rule rollback demo"),
        ("cluster list", "tradewind fleet"),
        ("list", "tradewind rule list"),
        ("delete x", "tradewind rule delete x"),
        ("delete rule x", "tradewind rule delete x"),
    ] {
        assert_has(&typed(line, 2), ours);
    }
}

#[test]
fn synonym_of_flag_suggests_flag() {
    assert_has(&typed("node --check --hand-over a.sock", 2), "'--hot-restart'");
}

#[test]
fn failed_write_during_outage_suggests_node_flag() {
    let fleet = Fleet::prepare(0, None);
    for write in [format!("apply {}", two_rules(&fleet, "one")), "rule delete a".to_owned()] {
        let line = format!("{write} --orchestrator http://{}", free_ports(1)[0]);
        assert_has(&typed(&line, 1), "write to any node with --node");
    }
}

#[test]
#[ignore = "slow"]
fn write_commands_support_wait_and_atomic_bulk_delete() {
    let fleet = Fleet::start(1);
    let at_fleet =
        |line: &str, code| typed(&format!("{line} --orchestrator {}", fleet.url()), code);
    for body in ["one", "two"] {
        let apply = format!("apply {} --wait all -o json", two_rules(&fleet, body));
        assert_has(&at_fleet(&apply, 0), "propagation");
    }
    assert_has(&at_fleet("rule rollback a --wait -o json", 0), "propagation");
    for place in ["--wait".to_owned(), format!("--node http://{}", fleet.nodes[0].peer)] {
        at_fleet(&format!("apply {} --wait", two_rules(&fleet, "one")), 0);
        assert_has(&at_fleet(&format!("rule delete a b missing {place}"), 1), "missing");
        assert_eq!(at_fleet("rule list", 0).matches(".example").count(), 2);
        at_fleet(&format!("rule delete a b {place}"), 0);
        assert_eq!(at_fleet("rule list", 0).matches(".example").count(), 0);
    }
}

#[test]
fn cli_accepts_shorthands_and_suggests_corrections() {
    let fleet = Fleet::start(1);
    let at_fleet =
        |line: &str, code| typed(&format!("{line} --orchestrator {}", fleet.url()), code);
    assert_has(&at_fleet("get rules", 1), "tradewind rule list");

    let cached = "id: cached\ndata: { site: {}, filters: [{ cache: { ttl: 1d } }] }";
    let file = fleet.rules_file("cached.yaml", cached);
    assert_has(&at_fleet(&format!("diff {file}"), 3), "ttl: 24h");

    at_fleet("purge a.example/logo.png", 0);
    assert_has(&at_fleet("purge --list", 0), "/logo.png");
    assert_has(&at_fleet("purge a.example", 2), "--all");

    let status = fleet.nodes[0].status().unwrap();
    let node = status["node"].as_str().unwrap();
    assert_has(&at_fleet(&format!("latency {node} -o json"), 0), "targets");
    assert_has(&at_fleet("latency nobody", 1), "unknown node nobody");
    let summary = at_fleet(&format!("status --node {node}"), 0);
    assert!(summary.lines().count() <= 8 && summary.contains(&fleet.url()), "{summary}");
    assert_has(&at_fleet(&format!("status --node {node} -o json"), 0), "fingerprint");

    at_fleet(&format!("apply {}", two_rules(&fleet, "one")), 0);
    assert_has(&at_fleet("maintenance on a.exmaple", 0), "did you mean \"a.example\"?");
    assert!(!at_fleet("maintenance on A.example *.example *", 0).contains("warning"));
}
