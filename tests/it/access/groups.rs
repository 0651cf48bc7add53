//! Groups of nodes as operators see them: one token for all, nodes that are forgotten, and revocation.

use std::net::SocketAddr;
use std::time::Duration;

use serde_json::Value;

use crate::access::identity::{Cluster, rule};
use crate::harness::{HttpResponse, Process, eventually, http, http_with, respond_rule};

const TIMEOUT: Duration = Duration::from_mins(1);

/// A running node of a group.
struct Member {
    name: String,
    traffic: SocketAddr,
    peer: SocketAddr,
    process: Process,
}

fn group_token(cluster: &Cluster, more: &[&str]) -> String {
    cluster.ok(&[&["join-token", "--group", "edge", "--region", "fra"], more].concat())
}

fn status(cluster: &Cluster) -> Value {
    serde_json::from_str(&cluster.ok(&["status", "-o", "json"])).unwrap()
}

fn known(cluster: &Cluster) -> Vec<String> {
    let status = status(cluster);
    let nodes = status["nodes"].as_array().unwrap().iter();
    nodes.map(|node| node["node"].as_str().unwrap().to_owned()).collect()
}

/// Starts a node with this data directory, and waits until it follows the orchestrator.
fn start(cluster: &Cluster, directory: &str, token: &str) -> Member {
    let (process, peer) = cluster.node(directory, token);
    let row = eventually(TIMEOUT, "the node follows", || {
        let status = status(cluster);
        let is_it = |node: &&Value| {
            let address = node["peerAddress"].as_str().unwrap();
            address.ends_with(&peer.to_string()) && node["activeRevision"].is_u64()
        };
        status["nodes"].as_array()?.iter().find(is_it).cloned()
    });
    let name = row["node"].as_str().unwrap().to_owned();
    let traffic = row["trafficAddresses"][0].as_str().unwrap().parse().unwrap();
    Member { name, traffic, peer, process }
}

/// The exit code of `check`, and all that it printed.
fn check(cluster: &Cluster) -> (Option<i32>, String) {
    let output = cluster.run(&["check"]);
    (output.status.code(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into())
}

fn check_says(cluster: &Cluster, code: i32, text: &str) {
    eventually(TIMEOUT, text, || {
        let (ended, said) = check(cluster);
        (ended == Some(code) && said.contains(text)).then_some(())
    });
}

/// Starts a node that has to be refused, and gives its log.
fn refusal(cluster: &Cluster, directory: &str, token: &str) -> String {
    let (mut node, _) = cluster.node(directory, token);
    assert_ne!(node.ended(TIMEOUT), Some(0));
    node.log()
}

/// The response to an operator's write at a node.
fn write_at(cluster: &Cluster, node: SocketAddr, id: &str) -> HttpResponse {
    call(cluster, node, "POST", &format!("/v1/configuration/{id}"), Some(&respond_rule(id)))
}

/// The response to an operator's request at the peer port of a node.
fn call(
    cluster: &Cluster,
    at: SocketAddr,
    method: &str,
    path: &str,
    body: Option<&str>,
) -> HttpResponse {
    let operator = cluster.home.path().join("orchestrator").join("operator.token");
    let operator = format!("Bearer {}", std::fs::read_to_string(operator).unwrap());
    let headers = [("authorization", &*operator), ("content-type", "application/json")];
    eventually(TIMEOUT, "an answer", || http_with(at, method, path, &headers, body))
}

#[test]
#[ignore = "slow"]
fn group_nodes_are_forgotten_after_clean_shutdown() {
    let mut cluster = Cluster::start();
    let token = group_token(&cluster, &["--from", "127.0.0.0/8"]);
    let revision = status(&cluster)["revision"].clone();
    let [stays, stops, dies] = ["a", "b", "c"].map(|directory| start(&cluster, directory, &token));
    assert!(stays.name.starts_with("edge-") && stays.name.len() == 15, "{}", stays.name);
    let table = cluster.ok(&["status"]);
    assert!(table.starts_with("GROUP") && !table.contains(&stays.name), "{table}");
    assert!(cluster.ok(&["status", "--all"]).contains(&stays.name));

    assert_eq!(stops.process.terminate(), Some(0));
    eventually(TIMEOUT, "it is forgotten", || {
        (!known(&cluster).contains(&stops.name)).then_some(())
    });
    dies.process.kill();
    check_says(&cluster, 0, &format!("notice: group edge has unexpectedly lost {}", dies.name));
    let group = &status(&cluster)["groups"][0];
    assert!(group["nodes"] == 1 && group["lost"] == 1 && group["region"] == "fra", "{group}");

    cluster.stop_orchestrator();
    cluster.start_orchestrator();
    let known = known(&cluster);
    assert!(known.contains(&dies.name) && !known.contains(&stops.name), "{known:?}");
    assert_eq!(start(&cluster, "b", &token).name, stops.name, "with its disk it keeps its name");
    assert_eq!(status(&cluster)["revision"], revision);
}

#[test]
#[ignore = "slow"]
fn check_fails_when_group_loses_all_nodes() {
    let mut cluster = Cluster::start();
    let token = group_token(&cluster, &[]);
    let node = start(&cluster, "a", &token);

    node.process.signal("STOP");
    check_says(&cluster, 3, "tradewind forget --group edge");

    eventually(TIMEOUT, "its stream is ended", || (!cluster.live(&node.name)).then_some(()));
    cluster.stop_orchestrator();
    cluster.start_orchestrator();
    check_says(&cluster, 3, "group edge has unexpectedly lost all its nodes");

    assert!(!cluster.run(&["forget", "--group", "other"]).status.success());
    cluster.ok(&["forget", "--group", "edge"]);
    assert_eq!(check(&cluster).0, Some(0));

    // Forgetting revokes nothing.
    node.process.signal("CONT");
    eventually(TIMEOUT, "it is back", || cluster.live(&node.name).then_some(()));
}

#[test]
#[ignore = "slow"]
fn group_token_limits_which_rules_nodes_can_write() {
    let mut cluster = Cluster::start();
    let reader = start(&cluster, "a", &group_token(&cluster, &[]));
    let writer = start(&cluster, "b", &group_token(&cluster, &["--write", "shop-"]));
    for (node, id) in [(&reader, "shop-a"), (&writer, "blog")] {
        let refusal = write_at(&cluster, node.peer, id).body;
        assert!(
            refusal
                .contains(&format!("{} has no --write prefix that matches rule {id}", node.name)),
            "{refusal}"
        );
    }
    assert_eq!(write_at(&cluster, writer.peer, "shop-a").status, 200);

    cluster.stop_orchestrator();
    eventually(TIMEOUT, "a write without an orchestrator", || {
        (write_at(&cluster, writer.peer, "shop-b").status == 200).then_some(())
    });
    for (node, id) in [(&reader, "shop-c"), (&writer, "blog")] {
        assert_eq!(write_at(&cluster, node.peer, id).status, 403, "{id}");
    }
    cluster.start_orchestrator();
    eventually(TIMEOUT, "it is adopted", || {
        cluster.run(&["rule", "get", "shop-b"]).status.success().then_some(())
    });
}

#[test]
#[ignore = "slow"]
fn group_revocation_invalidates_tokens_and_disconnects_nodes() {
    let cluster = Cluster::start();
    let token = group_token(&cluster, &[]);
    let node = start(&cluster, "a", &token);
    let outside = group_token(&cluster, &["--from", "192.0.2.0/24"]);
    assert!(refusal(&cluster, "b", &outside).contains("cannot be used from 127.0.0.1"));
    let file = cluster.file("token", &token);
    let said = cluster.run(&["status", "--token-file", &file]).stderr;
    assert!(String::from_utf8_lossy(&said).contains("this is a join token"), "it reads nothing");

    let said = cluster.ok(&["revoke", "--group", "edge", "--tokens-only"]);
    assert!(!said.contains("replace them immediately"), "{said}");
    assert!(refusal(&cluster, "c", &token).contains("the token was revoked"));
    check_says(&cluster, 0, &format!("the token of group edge on {} has been revoked", node.name));
    assert!(cluster.live(&node.name));

    let said = cluster.ok(&["revoke", "--group", "edge"]);
    assert!(said.contains("1 running node") && said.contains("replace them immediately"), "{said}");
    eventually(TIMEOUT, "it is cut off and forgotten", || known(&cluster).is_empty().then_some(()));
    assert_eq!(check(&cluster).0, Some(0));
    let next = start(&cluster, "d", &group_token(&cluster, &[]));
    assert_eq!(known(&cluster), [next.name]);
}

#[test]
fn revoking_unknown_group_requires_force() {
    let cluster = Cluster::start();
    let _node = start(&cluster, "a", &group_token(&cluster, &[]));
    let unused = cluster.ok(&["join-token", "--group", "spare"]);
    let revision = status(&cluster)["revision"].clone();

    let refused = cluster.run(&["revoke", "--group", "spare"]);
    let said = String::from_utf8_lossy(&refused.stderr);
    assert_eq!(refused.status.code(), Some(1), "{said}");
    assert!(said.contains("known groups: edge") && said.contains("--force"), "{said}");
    assert_eq!(status(&cluster)["revision"], revision);

    cluster.ok(&["revoke", "--group", "spare", "--force"]);
    assert!(refusal(&cluster, "b", &unused).contains("the token was revoked"));
}

#[test]
fn join_token_warns_when_region_differs_from_group() {
    let cluster = Cluster::start();
    let _node = start(&cluster, "a", &group_token(&cluster, &[]));
    let warns = |group: &str, region: &str| {
        let made = cluster.run(&["join-token", "--group", group, "--region", region]);
        assert!(made.status.success());
        String::from_utf8_lossy(&made.stderr).contains("runs in region \"fra\"")
    };
    assert!(warns("edge", "iad") && !warns("edge", "fra") && !warns("other", "iad"));
}

#[test]
#[ignore = "slow"]
fn revoked_group_nodes_are_dropped_by_neighbours() {
    let cluster = Cluster::start();
    let revoked = start(&cluster, "a", &group_token(&cluster, &[]));
    let other = start(&cluster, "b", &cluster.ok(&["join-token", "--id", "fra1"]));

    let is_neighbour =
        || call(&cluster, other.peer, "GET", "/v1/neighbours", None).body.contains(&revoked.name);
    eventually(TIMEOUT, "they are neighbours", || is_neighbour().then_some(()));

    cluster.ok(&["revoke", "--group", "edge"]);
    eventually(TIMEOUT, "it is cut off", || (!cluster.live(&revoked.name)).then_some(()));
    cluster.ok(&["apply", "-f", &cluster.file("a.json", &rule("a")), "--wait"]);

    eventually(TIMEOUT, "it is dropped", || (!is_neighbour()).then_some(()));
    let status = |node: &Member| http(node.traffic, "GET", "/a", None).unwrap().status;
    assert_eq!((status(&other), status(&revoked)), (200, 404));
}

#[test]
fn apply_does_not_wait_for_unresponsive_group_node() {
    let cluster = Cluster::start();
    let token = group_token(&cluster, &[]);
    let [_stays, silent] = ["a", "b"].map(|directory| start(&cluster, directory, &token));

    silent.process.signal("STOP");

    let applied = cluster.ok(&["apply", "-f", &cluster.file("a.json", &rule("a")), "--wait"]);
    assert!(applied.contains("1/1") && !applied.contains(&silent.name), "{applied}");
    check_says(&cluster, 0, &format!("group edge has unexpectedly lost {}", silent.name));
}

#[test]
#[ignore = "slow"]
fn rollout_continues_when_canary_node_shuts_down() {
    let cluster = Cluster::start();
    let token = group_token(&cluster, &[]);
    let mut nodes = Vec::from(["a", "b"].map(|directory| start(&cluster, directory, &token)));
    cluster.ok(&["apply", "-f", &cluster.file("a.json", &rule("a")), "--wait"]);

    let changed = cluster.file("b.json", &rule("a").replace("\"body\":\"a\"", "\"body\":\"new\""));
    cluster.ok(&["apply", "-f", &changed, "--rollout"]);

    let has_new =
        |node: &Member| http(node.traffic, "GET", "/a", None).is_some_and(|it| it.body == "new");
    let in_stage = |nodes: &[Member]| nodes.iter().position(has_new);
    let first = eventually(TIMEOUT, "the first stage begins", || in_stage(&nodes));

    assert_eq!(nodes.remove(first).process.terminate(), Some(0));
    assert_eq!(in_stage(&nodes), None, "the stage had one node");
    eventually(TIMEOUT, "the other node takes its place", || in_stage(&nodes));
}

#[test]
fn revoke_handles_departed_node_and_drains_running_group() {
    let cluster = Cluster::start();
    let token = group_token(&cluster, &[]);
    let Member { name, process, .. } = start(&cluster, "gone", &token);
    process.terminate();
    eventually(TIMEOUT, "it is forgotten", || known(&cluster).is_empty().then_some(()));
    assert!(cluster.ok(&["revoke", &name]).contains("the certificate of node"));
    assert!(!cluster.ok(&["revoke", "ci-production"]).contains("the certificate of node"));

    let running = start(&cluster, "running", &token);
    let readiness = || http(running.peer, "GET", "/readyz", None).unwrap().status;
    eventually(TIMEOUT, "it is ready", || (readiness() == 200).then_some(()));
    assert!(cluster.ok(&["revoke", "--group", "edge", "--drain"]).contains("drained 1 node"));
    eventually(TIMEOUT, "it is not ready", || (readiness() == 503).then_some(()));
}

#[test]
fn suggested_command_drains_already_revoked_group() {
    let cluster = Cluster::start();
    let running = start(&cluster, "running", &group_token(&cluster, &[]));
    let readiness = || http(running.peer, "GET", "/readyz", None).unwrap().status;
    eventually(TIMEOUT, "it is ready", || (readiness() == 200).then_some(()));

    let mut command = vec!["revoke", "--group", "edge"];
    let output = cluster.ok(&command);
    eventually(TIMEOUT, "it is forgotten", || known(&cluster).is_empty().then_some(()));

    let (_, advice) = output.split_once("run this command again with ").unwrap();
    command.extend(advice.split([' ', ',']).take_while(|word| word.starts_with("--")));
    assert!(cluster.ok(&command).contains("will be drained when"));
    eventually(TIMEOUT, "it is not ready", || (readiness() == 503).then_some(()));
}
