//! `sync --pools` joins the containers of several daemons, and `--node` keeps its pools current while
//! no orchestrator answers.

use std::net::SocketAddr;

use serde_json::{Value, json};

use super::{MockDocker, Orchestrator, TIMEOUT, USAGE, container};
use crate::harness::{Fleet, eventually, http, run};

const POOL: &str = "a-pool.web";

#[test]
fn moving_container_updates_pool_but_not_route() {
    let orchestrator = Orchestrator::start();
    let (first, second) = (MockDocker::start(&["web"]), MockDocker::start(&["web"]));
    let _first = orchestrator.sync(&first, "a-", &["--pools", "prod", "--region", "fra"]);
    let _second = orchestrator.sync(&second, "b-", &["--pools", "prod", "--region", "iad"]);
    for prefix in ["a-", "b-"] {
        orchestrator.wait_for_rules(prefix, &["pool.web", "sync.owner", "web"]);
    }
    let before = orchestrator.versions("a-");
    first.set_listing(200, json!([at_port("web", 8081)]));
    eventually(TIMEOUT, "the pool has a new version", || {
        (orchestrator.versions("a-")["pool.web"] > before["pool.web"]).then_some(())
    });
    assert_eq!(orchestrator.versions("a-")["web"], before["web"]);
}

#[test]
#[ignore = "slow"]
fn sync_writes_pools_to_node_during_orchestrator_outage() {
    let mut orchestrator = Orchestrator(Fleet::start(1));
    let peer = orchestrator.0.nodes[0].peer;
    let [first, second] = [0, 1].map(|index| orchestrator.0.targets[index].0.port());
    let daemon = MockDocker::start(&[]);
    let run_at =
        |port| daemon.set_listing(200, json!([at_port("web", port), at_port("new", port)]));
    daemon.set_listing(200, json!([at_port("web", first)]));
    let flags = ["--pools", "prod", "--node", &format!("http://{peer}")];
    let sync = orchestrator.sync(&daemon, "a-", &flags);
    wait_for_pool(peer, first, "ledger");

    orchestrator.0.orchestrator.take().unwrap().kill();
    run_at(second);
    wait_for_pool(peer, second, "override");
    assert!(rule(peer, "a-pool.new").is_some() && rule(peer, "a-new").is_none());

    sync.kill();
    run_at(first);
    let sync = orchestrator.sync(&daemon, "a-", &flags);
    sync.logs("wrote a pool directly to a node");
    wait_for_pool(peer, first, "override");

    // The node is frozen, so it hands its overrides in only after a newer state has been written.
    let node = orchestrator.0.nodes[0].process.take().unwrap();
    let overridden = rule(peer, POOL).unwrap()["version"].as_u64().unwrap();
    node.signal("STOP");
    orchestrator.0.start_orchestrator();
    eventually(TIMEOUT, "the HTTP port responds", || {
        http(orchestrator.0.http, "GET", "/v1/rules", None)
    });
    orchestrator.wait_for_rules("a-", &["new", "pool.new", "pool.web", "sync.owner", "web"]);
    run_at(second);
    eventually(TIMEOUT, "the ledger is ahead of the override", || {
        (orchestrator.versions("")[POOL] > overridden + 1).then_some(())
    });
    node.signal("CONT");
    orchestrator.0.all_equal(TIMEOUT);
    wait_for_pool(peer, second, "ledger");
}

#[test]
fn sync_rejects_invalid_flags() {
    for (flags, cause) in [
        (&["--pools", "Prod"][..], "such as prod"),
        (&["--via", "region"], "--region"),
        (&["--region", "f r a"], "such as fra"),
        (&["--node", "http://127.0.0.1:1"], "--pools"),
        (&["--pools", "prod", "--node", "fra1"], "peer port"),
    ] {
        let output = run(&[&["sync", "docker", "--socket", "/dev/null"][..], flags].concat());
        let error = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), USAGE, "{error}");
        assert!(error.contains(cause), "{flags:?}: {error}");
    }
}

fn at_port(name: &str, port: u16) -> Value {
    let mut container = container(name);
    container["Ports"][0]["PrivatePort"] = json!(port);
    container
}

fn rule(peer: SocketAddr, id: &str) -> Option<Value> {
    let response = http(peer, "GET", &format!("/v1/configuration/{id}"), None)?;
    (response.status == 200).then(|| response.json())
}

fn wait_for_pool(peer: SocketAddr, port: u16, origin: &str) {
    eventually(TIMEOUT, &format!("the pool has the port {port} from the {origin}"), || {
        let pool = rule(peer, POOL)?;
        let has_port = pool["data"]["targets"][0]["url"] == format!("http://127.0.0.1:{port}");
        (has_port && pool["origin"].as_str()?.starts_with(origin)).then_some(())
    });
}
