//! A named port that is unknown, taken or forbidden stops no other route.

use serde_json::{Value, json};

use super::{MockDocker, Orchestrator, SOCKET, TIMEOUT, container};
use crate::access::identity::Cluster;
use crate::harness::{Fleet, Process, eventually, ok};

const MAPPING: [&str; 2] = ["--map-entry-point", "lan=internal"];

fn private(name: &str) -> Value {
    let mut container = container(name);
    container["Labels"][format!("traefik.http.routers.{name}.entrypoints")] = json!("lan");
    container
}

#[test]
fn sync_removes_route_moved_to_unknown_port() {
    let orchestrator = Orchestrator(Fleet::start(1));
    let daemon = MockDocker::start(&["admin"]);
    let sync =
        orchestrator.sync(&daemon, "a-", &[&MAPPING[..], &["--heartbeat-timeout", "off"]].concat());
    orchestrator.wait_for_rules("a-", &["admin", "sync.owner"]);
    orchestrator.0.all_equal(TIMEOUT);
    daemon.set_listing(200, json!([private("admin"), container("web")]));
    orchestrator.wait_for_rules("a-", &["sync.owner", "web"]);
    sync.logs("but none of the rule's nodes listens on");
}

#[test]
fn sync_skips_route_with_conflicting_port() {
    let orchestrator = Orchestrator::start();
    let rule = "id: db\ndata: { match: { ports: [internal] }, filters: [{ tcp: {} }], targets: ['tcp://127.0.0.1:1'] }";
    let file = orchestrator.0.rules_file("db.yaml", rule);
    ok(&["apply", "-f", &file, "--orchestrator", &orchestrator.0.url()]);
    let daemon = MockDocker::start(&[]);
    daemon.set_listing(200, json!([private("admin"), container("web")]));
    let sync = orchestrator.sync(&daemon, "a-", &MAPPING);
    orchestrator.wait_for_rules("a-", &["sync.owner", "web"]);
    sync.logs("cannot share port internal");
}

#[test]
fn sync_skips_route_with_unauthorised_port() {
    let cluster = Cluster::start();
    let token = cluster.ok(&["token", "sync", "--role", "writer", "--prefix", "a-", "--host", "*"]);
    let token = cluster.file("token", &token);
    let daemon = MockDocker::start(&[]);
    daemon.set_listing(200, json!([private("admin"), container("web")]));
    let socket = daemon.directory.path().join(SOCKET).display().to_string();
    let command = ["sync", "docker", "--socket", &socket, "--prefix", "a-", "--token-file", &token];
    let sync = Process::of(cluster.command(&[&command[..], &MAPPING].concat()));
    let listed = eventually(TIMEOUT, "the public route is written", || {
        Some(cluster.ok(&["rule", "list"])).filter(|it| it.contains("a-web"))
    });
    assert!(!listed.contains("admin"), "{listed}");
    sync.logs("--port internal");
}
