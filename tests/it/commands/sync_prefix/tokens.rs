//! The token of `sync`: a rule that it does not allow stops no other rule, and it can be replaced.

use serde_json::{Value, json};

use super::{MockDocker, SOCKET, TIMEOUT, container};
use crate::access::identity::Cluster;
use crate::harness::{Process, eventually};

#[test]
fn sync_continues_despite_unauthorised_host_or_pool() {
    let cluster = Cluster::start();
    let limits = "token sync --role writer --prefix a- --host *.example --host *.invalid \
                  --pool prod/web --pool prod/two --pool prod/new --pool prod/foreign";
    let token = cluster.file("token", &cluster.ok(&limits.split(' ').collect::<Vec<_>>()));
    let daemon = MockDocker::start(&[]);
    let foreign = with_rule("foreign", "Host(`x.other.org`)");
    let two = with_rule("two", "Host(`two.example`) || Host(`y.other.org`)");
    daemon.set_listing(200, json!([container("web"), container("secret"), foreign, two]));
    let socket = daemon.directory.path().join(SOCKET).display().to_string();
    let flags = ["--socket", &socket, "--prefix", "a-", "--pools", "prod", "--token-file", &token];
    let sync = Process::of(cluster.command(&[&["sync", "docker"][..], &flags[..]].concat()));
    let rule = |id: &str| {
        let output = cluster.run(&["rule", "get", id, "-o", "json"]);
        output.status.success().then(|| String::from_utf8(output.stdout).unwrap())
    };

    assert!(eventually(TIMEOUT, "a route is written", || rule("a-web")).contains("prod/web"));
    let narrowed = rule("a-two").unwrap();
    assert!(narrowed.contains("two.example") && !narrowed.contains("other.org"), "{narrowed}");
    assert!(rule("a-secret").unwrap().contains("403"));
    assert!(rule("a-foreign").is_none() && rule("a-pool.secret").is_none());
    eventually(TIMEOUT, "the log names the host", || {
        sync.log().contains("the rule is skipped; host x.other.org").then_some(())
    });

    daemon.set_listing(200, json!([container("new"), foreign]));
    eventually(TIMEOUT, "a later route is written", || rule("a-new"));
    let listed = cluster.ok(&["rule", "list"]);
    assert!(!listed.contains("a-web") && !listed.contains("a-pool.web"), "{listed}");
}

#[test]
fn sync_logs_host_permission_missing_from_token() {
    let cluster = Cluster::start();
    let token = cluster
        .file("token", &cluster.ok(&["token", "sync", "--role", "writer", "--host", "*.example"]));
    let daemon = MockDocker::start(&["web"]);
    let socket = daemon.directory.path().join(SOCKET).display().to_string();
    let sync = Process::of(cluster.command(&[
        "sync",
        "docker",
        "--socket",
        &socket,
        "--token-file",
        &token,
    ]));
    eventually(TIMEOUT, "the advice", || sync.log().contains("'*.invalid'").then_some(()));
}

#[test]
#[ignore = "slow"]
fn sync_waits_for_orchestrator_and_reloads_token() {
    let mut cluster = Cluster::start();
    let token = cluster.file("token", &cluster.ok(&["token", "first", "--role", "writer"]));
    cluster.stop_orchestrator();
    let daemon = MockDocker::start(&[]);
    let socket = daemon.directory.path().join(SOCKET).display().to_string();
    let command = ["sync", "docker", "--socket", &socket, "--token-file", &token];
    let sync = Process::of(cluster.command(&command));
    let wait_for_log = |text| eventually(TIMEOUT, text, || sync.log().contains(text).then_some(()));
    wait_for_log("waiting for an orchestrator");
    cluster.start_orchestrator();
    let publish = |name: &str| {
        daemon.set_containers(&[name]);
        let get = ["rule", "get", &format!("docker-{name}")];
        eventually(TIMEOUT, name, || cluster.run(&get).status.success().then_some(()));
    };
    publish("web");

    cluster.file("token", &Cluster::start().ok(&["token", "foreign", "--role", "writer"]));
    publish("api");
    wait_for_log("keeping the previous token");

    cluster.file("token", &cluster.ok(&["token", "second", "--role", "writer"]));
    cluster.ok(&["revoke", "first"]);
    publish("shop");
}

fn with_rule(name: &str, rule: &str) -> Value {
    let mut container = container(name);
    container["Labels"][format!("traefik.http.routers.{name}.rule")] = json!(rule);
    container
}
