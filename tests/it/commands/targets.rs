//! `targets`, and the commands that show one rule or one node.

use std::time::Duration;

use serde_json::{Value, json};

use crate::commands::clusters::all as all_text;
use crate::harness::{Fleet, eventually, http, ok, run};

const TIMEOUT: Duration = Duration::from_mins(1);

fn listed(flags: &[&str]) -> Vec<Value> {
    let printed = ok(&[&["targets", "-o", "json"], flags].concat());
    let list: Value = serde_json::from_str(&printed).unwrap();
    list["targets"].as_array().unwrap().clone()
}

#[test]
#[ignore = "slow"]
fn targets_command_includes_idle_rules_and_pools() {
    let mut fleet = Fleet::start(1);
    let rule = |id: String, targets: Value| json!({ "id": id, "data": { "match": { "hosts": [format!("{id}.example")] }, "targets": targets } });
    let own = |number| json!([{ "url": format!("http://127.0.1.1:{}", 1_000 + number), "region": "iad" }]);
    let mut rules =
        Vec::from_iter((0..450).map(|number| rule(format!("r{number:03}"), own(number))));
    rules.extend(["x", "y"].map(|id| rule(id.to_owned(), json!([{ "pool": "shop" }]))));
    let pod = "http://127.0.1.2:3000";
    rules.push(json!({ "id": "z", "data": { "pool": { "name": "shop" }, "targets": [pod] } }));
    let (file, url) = (fleet.rules_file("many.json", &json!(rules).to_string()), fleet.url());
    ok(&["apply", "-f", &file, "--wait=all", "--orchestrator", &url]);

    let peer = format!("http://{}", fleet.nodes[0].peer);
    let check = |server: [&str; 2]| {
        let with = |flags: &[&str]| listed(&[&server, flags].concat());
        let all = with(&[]);
        assert_eq!(all.len(), 453, "{server:?}");
        let pooled = all.iter().find(|target| target["url"] == pod).unwrap();
        assert_eq!([&pooled["usedBy"][0]["rule"], &pooled["usedBy"][1]["rule"]], ["x", "y"]);
        assert_eq!(with(&["--region", "iad"]).len(), 450);
        assert_eq!(with(&["--rule", "r449"])[0]["url"], "http://127.0.1.1:1449");
        assert_eq!(with(&["--state", "down"]), Vec::<Value>::new());
        let unknown = run(&[&["targets", "--rule", "shpo"], &server[..]].concat());
        assert!(!unknown.status.success() && all_text(&unknown).contains("rule shpo not found"));
    };
    check(["--orchestrator", &url]);
    check(["--node", &peer]);
    fleet.orchestrator.take().unwrap().kill();
    check(["--node", &peer]);
}

#[test]
fn dead_target_is_listed_first_with_reason() {
    let mut fleet = Fleet::start(2);
    // By latency, a target gets no request if its first connection was slow on a busy machine.
    let rule = fleet.demo_rule() + "  balance: { policy: round_robin }\n";
    let file = fleet.rules_file("even.yaml", &rule);
    ok(&["apply", "-f", &file, "--wait=all", "--orchestrator", &fleet.url()]);
    let (dead, process) = fleet.targets.pop().unwrap();
    process.kill();
    let (url, dead) = (fleet.url(), format!("http://{dead}"));
    eventually(TIMEOUT, "the target is down", || {
        http(fleet.nodes[0].traffic, "GET", "/", None)?;
        listed(&["--state", "down", "--orchestrator", &url]).pop()
    });
    let table = ok(&["targets", "--orchestrator", &url]);
    let first = table.lines().nth(1).unwrap();
    for part in [&*dead, "unreachable", "demo", "refuses connections, for "] {
        assert!(first.contains(part), "{part} in {table}");
    }

    let other = fleet.rules_file(
        "other.yaml",
        "id: other\ndata: {match: {hosts: [other.example]}, respond: {status: 200}}",
    );
    ok(&["apply", "-f", &other, "--orchestrator", &url]);
    let top = |rule| ok(&["top", "--rule", rule, "--orchestrator", &url]);
    assert!(top("demo").contains(&dead) && !top("demo").contains("other v1"), "{}", top("demo"));
    assert!(!top("other").contains(&dead), "{}", top("other"));

    let status = ok(&["status", "n2", "--orchestrator", &url]);
    assert!(status.contains(" n2 ") && !status.contains(" n1 "), "{status}");
    assert!(
        all_text(&run(&["status", "n3", "--orchestrator", &url])).contains("node n3 not found")
    );
}
