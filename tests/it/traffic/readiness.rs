//! The `ready` rule and `drain --region`, as operators use them and health checkers see them.

use std::net::SocketAddr;
use std::time::Duration;

use serde_json::{Value, json};

use crate::access::identity::Cluster;
use crate::harness::{Process, eventually, free_ports, http, ok};
use crate::traffic::relays::target;

const TIMEOUT: Duration = Duration::from_secs(40);
const DRAIN: &str = "tradewind.drain.sin";

/// A node that has joined, and is a relay. Its region is its name without the digit.
struct Node {
    arguments: Vec<String>,
    traffic: SocketAddr,
    peer: String,
    process: Option<Process>,
}

impl Node {
    fn join(cluster: &Cluster, name: &str) -> Node {
        Node::join_with(cluster, name, &[])
    }

    /// `more` are further flags of `join-token`.
    fn join_with(cluster: &Cluster, name: &str, more: &[&str]) -> Node {
        let token =
            cluster.ok(&[&["join-token", "--id", name, "--region", &name[..3]], more].concat());
        let (ports, data) = (free_ports(3), cluster.home.path().join(name));
        let flags = ["--listen", "--peer-listen", "--relay-listen"].into_iter().zip(&ports);
        let mut arguments: Vec<String> =
            ["node", "--data", data.to_str().unwrap(), "--join", &token].map(String::from).into();
        arguments.extend(flags.map(|(flag, port)| format!("{flag}={port}")));
        let process = Some(Process::start(&arguments));
        eventually(TIMEOUT, "the node follows", || cluster.live(name).then_some(()));
        Node { arguments, traffic: ports[0], peer: format!("http://{}", ports[1]), process }
    }

    fn kill(&mut self) {
        self.process.take().unwrap().kill();
    }

    fn answer(&self) -> Option<(u16, String)> {
        let answer = http(self.traffic, "GET", "/ready", None)?;
        Some((answer.status, answer.body.trim().to_owned()))
    }

    fn wait_for(&self, word: &str) {
        eventually(TIMEOUT, word, || self.answer().filter(|(_, said)| said == word));
    }
}

fn ready_file(cluster: &Cluster, rules: &[&str]) -> String {
    let matching = json!({ "any": [{ "path": { "exact": "/ready" } }] });
    let rule = json!({ "id": "ready", "data": { "match": matching, "ready": { "rules": rules } } });
    cluster.file("ready.json", &rule.to_string())
}

/// Runs a command that has to fail for this cause.
fn refused(cluster: &Cluster, arguments: &[&str], cause: &str) {
    let output = cluster.run(arguments);
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && said.contains(cause), "{arguments:?}: {said}");
}

/// Waits until `check` says this.
fn check_says(cluster: &Cluster, text: &str) {
    eventually(TIMEOUT, text, || {
        let output = cluster.run(&["check"]);
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat())
            .contains(text)
            .then_some(())
    });
}

#[test]
#[ignore = "slow"]
fn region_stays_drained_until_operator_undrains_it() {
    let cluster = Cluster::start();
    let (fra, mut sin) = (Node::join(&cluster, "fra1"), Node::join(&cluster, "sin1"));
    refused(&cluster, &["drain", "--region", "sinn", "--force"], "did you mean sin?");
    let drained = cluster.run(&["drain", "--region", "sin", "-m", "power work"]);
    assert!(String::from_utf8_lossy(&drained.stderr).contains("has no `ready` rule"));
    check_says(&cluster, "no ready rule applies at sin1");

    cluster.ok(&["apply", "-f", &ready_file(&cluster, &[]), "--prune", "--yes", "--wait=all"]);
    assert_eq!(sin.answer(), Some((503, "drained".into())));
    assert_eq!(fra.answer(), Some((200, "ready".into())));
    ok(&["healthcheck", "--node", &sin.peer]);
    let explained = cluster.ok(&["explain", "http://a/ready", "--node", "sin1"]);
    assert!(explained.starts_with("503") && explained.contains("`drained`"), "{explained}");
    check_says(&cluster, "(power work): requests have stopped arriving");
    let status: Value = serde_json::from_str(&cluster.ok(&["status", "-o", "json"])).unwrap();
    let row = &status["drainedRegions"][0];
    assert_eq!((&row["region"], &row["message"]), (&json!("sin"), &json!("power work")));
    assert_ne!(row["author"], "");
    refused(&cluster, &["drain", "--region", "fra"], "the last region in service");

    sin.kill();
    sin.process = Some(Process::start(&sin.arguments));
    assert_eq!(eventually(TIMEOUT, "sin1 answers", || sin.answer()).1, "drained");
    eventually(TIMEOUT, "sin1 follows", || cluster.live("sin1").then_some(()));
    cluster.ok(&["drain", "--region", "fra", "--force"]);
    check_says(&cluster, "all regions are drained");
    cluster.ok(&["undrain", "--region", "SIN"]);
    assert_eq!(sin.answer(), Some((200, "ready".into())));
    refused(&cluster, &["undrain", "--region", "sin"], "drained regions: fra");
    cluster.ok(&["drain", "sin1"]);
    assert_eq!(sin.answer(), Some((503, "draining".into())));
}

#[test]
#[ignore = "slow"]
fn region_drain_requires_operator_even_without_orchestrator() {
    let mut cluster = Cluster::start();
    let (fra, sin) = (Node::join(&cluster, "fra1"), Node::join(&cluster, "sin1"));
    cluster.ok(&["apply", "-f", &ready_file(&cluster, &[]), "--wait=all"]);
    let [operator, writer] = ["operator", "writer"]
        .map(|role| cluster.file(role, &cluster.ok(&["token", role, "--role", role])));
    let [by_hand, disguised] = [DRAIN, "shop"].map(|id| {
        cluster.file(id, &json!({ "id": id, "data": { "drain": { "region": "sin" } } }).to_string())
    });
    refused(&cluster, &["apply", "-f", &disguised], "only in the rule with id");
    let writer_is_refused = |cluster: &Cluster, place: &[&str], refusal: &str| {
        let commands =
            [["drain", "--region", "sin"], ["apply", "-f", &by_hand], ["rule", "delete", DRAIN]];
        for command in commands {
            let arguments = [&command[..], place, &["--token-file", &writer]].concat();
            refused(cluster, &arguments, &format!("{refusal} write rule {DRAIN}"));
        }
    };
    writer_is_refused(&cluster, &[], "may not");
    eventually(TIMEOUT, "the nodes are neighbours", || {
        let status = cluster.ok(&["status", "--node", &fra.peer, "-o", "json"]);
        (serde_json::from_str::<Value>(&status).unwrap()["neighbours"] == 1).then_some(())
    });

    cluster.stop_orchestrator();
    refused(&cluster, &["drain", "--region", "sin"], "instead with --node");
    writer_is_refused(&cluster, &["--node", &fra.peer], "may not");
    let said =
        cluster.ok(&["drain", "--region", "sin", "--node", &fra.peer, "--token-file", &operator]);
    assert!(said.contains(&format!("undrain --region sin --node {}", fra.peer)), "{said}");
    sin.wait_for("drained");
    cluster.start_orchestrator();
    check_says(&cluster, "region sin is drained by operator");
    cluster.ok(&["undrain", "--region", "sin", "--node", &fra.peer, "--token-file", &operator]);
    sin.wait_for("ready");
}

#[test]
#[ignore = "slow"]
fn node_is_unready_when_only_relay_is_down() {
    let cluster = Cluster::start();
    let (fra, mut sin) = (Node::join(&cluster, "fra1"), Node::join(&cluster, "sin1"));
    cluster.ok(&["apply", "-f", &ready_file(&cluster, &["shop"]), "--wait=all"]);
    check_says(&cluster, "shop does not exist");
    let url = format!("http://{}", target().0);
    let targets = json!([{ "url": url, "region": "sin", "via": "region" }]);
    let mut shop = json!({ "id": "shop", "data": { "targets": targets } });
    let unchecked = cluster.file("unchecked.json", &shop.to_string());
    refused(&cluster, &["apply", "-f", &unchecked], "shop has no health.active");
    shop["data"]["health"] = json!({ "active": { "path": "/", "interval": "2s" } });
    cluster.ok(&["apply", "-f", &cluster.file("shop.json", &shop.to_string()), "--wait=all"]);
    fra.wait_for("ready");

    sin.kill();
    fra.wait_for("no_target");
    check_says(
        &cluster,
        "region fra: rule ready returns 503 at fra1: rule shop has no usable target",
    );
    fra.process.as_ref().unwrap().logs("readiness rule is returning 503");
    sin.process = Some(Process::start(&sin.arguments));
    fra.wait_for("ready");
}

#[test]
#[ignore = "slow"]
fn check_reports_site_that_blocks_health_checks() {
    let cluster = Cluster::start();
    let fra = Node::join(&cluster, "fra1");
    let filter = json!({ "access": { "allow": [{ "clientAddress": ["10.0.0.0/8"] }] } });
    let site = json!({ "id": "office", "data": { "site": {}, "filters": [filter] } });
    for file in [ready_file(&cluster, &[]), cluster.file("site.json", &site.to_string())] {
        cluster.ok(&["apply", "-f", &file, "--wait=all"]);
    }
    eventually(TIMEOUT, "a warning", || {
        assert_eq!(fra.answer()?.0, 403);
        let output = cluster.run(&["check"]);
        let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        said.contains("site office refuses health checks of rule ready").then_some(())
    });
}

#[test]
fn readiness_rules_and_drains_skip_staged_rollout() {
    let cluster = Cluster::start();
    let sin = Node::join(&cluster, "sin1");
    let roll_out = |file: &str| cluster.ok(&["apply", "-f", file, "--rollout"]);
    let drain = json!({ "id": DRAIN, "data": { "drain": { "region": "sin" } } });
    let drain = cluster.file("drain.json", &drain.to_string());
    for (file, word) in [(ready_file(&cluster, &[]), "ready"), (drain, "drained")] {
        let said = roll_out(&file);
        assert!(!said.contains("started"), "{said}");
        sin.wait_for(word);
    }
    let shop = json!({ "id": "shop", "data": { "respond": { "status": 200 } } });
    let said = roll_out(&cluster.file("shop.json", &shop.to_string()));
    assert!(said.contains("started: shop"), "{said}");
}

#[test]
#[ignore = "slow"]
fn drain_during_outage_requires_node_with_write_permission() {
    let mut cluster = Cluster::start();
    let fra = Node::join_with(&cluster, "fra1", &["--write", "shop"]);
    let sin = Node::join_with(&cluster, "sin1", &["--write", "tradewind.drain."]);
    cluster.ok(&["apply", "-f", &ready_file(&cluster, &[]), "--wait=all"]);
    let operator = cluster.file("anna", &cluster.ok(&["token", "anna", "--role", "operator"]));
    let drain = ["drain", "--region", "sin", "--force", "--token-file", &operator, "--node"];
    cluster.stop_orchestrator();
    refused(&cluster, &[&drain[..], &[fra.peer.as_str()]].concat(), "--write 'tradewind.drain.' ");
    cluster.ok(&[&drain[..], &[sin.peer.as_str()]].concat());
    sin.wait_for("drained");
    cluster.start_orchestrator();
    check_says(&cluster, "region sin is drained by anna");
}
