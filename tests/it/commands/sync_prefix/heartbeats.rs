//! `check` and the fleet document name a `sync` that has died or that fails, and no other.

use std::process::{Command, Output};

use serde_json::{Value, json};

use super::{MockDocker, Orchestrator, SOCKET, TIMEOUT};
use crate::access::identity::Cluster;
use crate::harness::{Fleet, Process, binary, eventually, free_ports, http, run};
use crate::operation::incident::OnCall;

const SHORT_TIMEOUT: [&str; 2] = ["--heartbeat-timeout", "3s"];
const REGISTERED: [&str; 3] = ["sync.heartbeat", "sync.owner", "web"];

#[test]
#[ignore = "slow"]
fn check_reports_dead_sync_until_restarted_or_dismissed() {
    let mut orchestrator = Orchestrator::start();
    let (daemon, on_call) = (MockDocker::start(&["web"]), on_call(orchestrator.0.url()));
    let sync = orchestrator.sync(&daemon, "a-", &SHORT_TIMEOUT);
    orchestrator.wait_for_rules("a-", &REGISTERED);
    let versions = orchestrator.versions("");
    let source = orchestrator.wait_for_source("live");
    let expected = json!({ "kind": "docker", "name": "mock", "prefix": "a-", "rules": 1 });
    assert!(expected.as_object().unwrap().iter().all(|(key, it)| source[key] == *it), "{source}");
    assert!(orchestrator.metrics().contains("tradewind_sync_up{prefix=\"a-\",kind=\"docker\"} 1"));

    sync.kill();
    let parts = ["`sync docker` for the Docker daemon on mock has stopped", "the rules a-*"];
    let problem = on_call.wait_for_problem("sync_silent", &parts);
    assert!(problem.next().starts_with("restart `sync docker`"), "{problem:?}");
    assert!(orchestrator.wait_for_source("silent")["lastHeardAt"].is_u64());
    assert!(orchestrator.metrics().contains("tradewind_sync_up{prefix=\"a-\",kind=\"docker\"} 0"));
    let sync = orchestrator.sync(&daemon, "a-", &SHORT_TIMEOUT);
    on_call.wait_until_healthy();

    orchestrator.0.orchestrator.take().unwrap().kill();
    sync.kill();
    orchestrator.0.start_orchestrator();
    let problem = on_call.wait_for_problem("sync_silent", &parts);
    assert_eq!(orchestrator.versions(""), versions, "heartbeats and restarts write nothing");
    on_call.run_next_step(&problem);
    on_call.wait_until_healthy();
    orchestrator.wait_for_rules("a-", &["sync.owner", "web"]);
}

#[test]
fn check_reports_why_sync_cannot_read_source() {
    let orchestrator = Orchestrator::start();
    let (daemon, on_call) = (MockDocker::start(&["web"]), on_call(orchestrator.0.url()));
    let file = orchestrator.0.rules_file("dynamic.yaml", "");
    let flags = [&SHORT_TIMEOUT[..], &["--traefik-dynamic", &file]].concat();
    let _sync = orchestrator.sync(&daemon, "a-", &flags);
    orchestrator.wait_for_source("live");
    daemon.set_listing(500, json!({ "message": "no space left on device" }));
    let parts = ["failed to query the Docker daemon", "no space left on device"];
    let problem = on_call.wait_for_problem("sync_failing", &parts);
    assert!(problem.next().contains("check that the daemon is running"), "{problem:?}");
    daemon.set_containers(&["web"]);
    on_call.wait_until_healthy();

    std::fs::write(&file, "http: { secret-hash: [").unwrap();
    let problem = on_call.wait_for_problem("sync_failing", &["configuration files are invalid"]);
    assert!(!problem.text.contains("secret-hash"), "{problem:?}");
    std::fs::write(&file, "").unwrap();
    on_call.wait_until_healthy();
}

#[test]
#[ignore = "slow"]
fn short_sync_run_or_rolling_update_raises_no_alert() {
    let orchestrator = Orchestrator::start();
    let (daemon, on_call) = (MockDocker::start(&["web"]), on_call(orchestrator.0.url()));
    let once = orchestrator.sync(&daemon, "a-", &[]);
    orchestrator.wait_for_rules("a-", &["sync.owner", "web"]);
    assert_eq!(once.terminate(), Some(0));
    orchestrator.wait_for_rules("a-", &["sync.owner", "web"]);

    let flags = ["--heartbeat-timeout", "5s", "--replica"];
    let first = orchestrator.sync(&daemon, "a-", &flags);
    orchestrator.wait_for_rules("a-", &REGISTERED);
    let versions = orchestrator.versions("");
    let second = orchestrator.sync(&daemon, "a-", &flags);
    eventually(TIMEOUT, "the replica runs", || {
        second.log().contains("syncing rules").then_some(())
    });
    assert_eq!(first.terminate(), Some(0));
    let heard = || orchestrator.wait_for_source("live")["lastHeardAt"].as_u64().unwrap();
    let replaced = heard();
    eventually(TIMEOUT, "the replica has reported for longer than the timeout", || {
        assert!(on_call.problems().is_empty());
        (heard() > replaced + 6_000).then_some(())
    });
    assert_eq!(orchestrator.versions(""), versions);

    // A process without heartbeats deletes the marker.
    assert_eq!(second.terminate(), Some(0));
    let _quiet = orchestrator.sync(&daemon, "a-", &["--heartbeat-timeout", "off"]);
    orchestrator.wait_for_rules("a-", &["sync.owner", "web"]);
}

#[test]
#[ignore = "slow"]
fn sync_heartbeat_is_rejected_for_unauthorised_prefix() {
    let (cluster, daemon) = (Cluster::start(), MockDocker::start(&["web"]));
    let on_call = OnCall(|arguments: &[&str]| cluster.run(arguments));
    let sync_as = |name: &str, limits: &[&str]| {
        let file = format!("{name}.token");
        cluster.ok(&[&["token", name, "--role", "writer", "--out", &file], limits].concat());
        let mut command = cluster.command(&["sync", "docker", "--token-file", &file]);
        add_source(&mut command, &daemon);
        Process::of(command)
    };
    let own = sync_as("own", &["--prefix", "a-"]);
    eventually(TIMEOUT, "the source is registered", || {
        cluster.run(&["rule", "get", "a-sync.heartbeat"]).status.success().then_some(())
    });
    own.kill();
    on_call.wait_for_problem("sync_silent", &[]);
    for (name, limits) in [("prefix", ["--prefix", "b-"]), ("host", ["--host", "b.example"])] {
        let foreign = sync_as(name, &limits);
        eventually(TIMEOUT, "the heartbeat is refused", || {
            foreign.log().contains("may not write rule a-sync.owner").then_some(())
        });
        assert_eq!(on_call.problems()[0].kind, "sync_silent");
    }
}

#[test]
#[ignore = "needs etcd"]
fn sync_survives_orchestrator_failover_with_etcd() {
    let (home, ports) = (tempfile::tempdir().unwrap(), free_ports(2));
    let [clients, peers] = [ports[0], ports[1]].map(|port| format!("http://{port}"));
    let mut etcd = Command::new("etcd");
    etcd.arg("--data-dir").arg(home.path().join("etcd"));
    etcd.args(["--listen-client-urls", &clients, "--advertise-client-urls", &clients]);
    etcd.args(["--listen-peer-urls", &peers, "--initial-advertise-peer-urls", &peers]);
    etcd.args(["--initial-cluster", &format!("default={peers}")]);
    let _etcd = Process::of(etcd);
    let start = || {
        let mut fleet = Fleet::prepare(0, None);
        let mut command = binary();
        command.args(["orchestrator", "--store", &format!("etcd://{}/test", ports[0])]);
        command.args(["--grpc-listen", &fleet.grpc.to_string()]);
        command.args(["--http-listen", &fleet.http.to_string()]);
        command.arg("--data").arg(fleet.orchestrator_data());
        command.arg("--keys").arg(home.path().join("keys"));
        fleet.orchestrator = Some(Process::of(command));
        eventually(TIMEOUT, "the orchestrator takes writes", || {
            http(fleet.http, "GET", "/readyz", None).filter(|answer| answer.status == 200)
        });
        Orchestrator(fleet)
    };
    let (mut first, second, daemon) = (start(), start(), MockDocker::start(&["web"]));
    let mut command = binary();
    let both = format!("{},{}", first.0.url(), second.0.url());
    command.args(["sync", "docker", "--orchestrator", &both]);
    add_source(&mut command, &daemon);
    let sync = Process::of(command);
    second.wait_for_rules("a-", &REGISTERED);
    eventually(TIMEOUT, "the heartbeats are passed on", || {
        second.wait_for_source("live")["lastHeardAt"].as_u64()
    });

    first.0.orchestrator.take().unwrap().kill();
    daemon.set_containers(&["api", "web"]);
    second.wait_for_rules("a-", &["api", "sync.heartbeat", "sync.owner", "web"]);
    second.wait_for_source("live");
    sync.kill();
    on_call(second.0.url()).wait_for_problem("sync_silent", &[]);
}

fn add_source(sync: &mut Command, daemon: &MockDocker) {
    sync.arg("--socket").arg(daemon.directory.path().join(SOCKET));
    sync.args(["--prefix", "a-"]).args(SHORT_TIMEOUT);
}

fn on_call(url: String) -> OnCall<impl Fn(&[&str]) -> Output> {
    OnCall(move |arguments: &[&str]| run(&[arguments, &["--orchestrator", &url]].concat()))
}

impl Orchestrator {
    /// Waits until the only source in the fleet document has this state.
    fn wait_for_source(&self, state: &str) -> Value {
        eventually(TIMEOUT, &format!("the source is {state}"), || {
            let document = http(self.0.http, "GET", "/v1/fleet", None)?.json();
            Some(document["sources"][0].clone()).filter(|source| source["state"] == state)
        })
    }

    fn metrics(&self) -> String {
        http(self.0.http, "GET", "/metrics", None).unwrap().body
    }
}
