//! `sync docker` in place of Traefik: its container, its files, and other daemons and networks.

use serde_json::{Value, json};

use super::{MockDocker, Orchestrator, TIMEOUT, assert_refused, container};
use crate::harness::{eventually, http};

const HIDING_FLAG: &str = "--providers.docker.exposedByDefault=false";
const HIDING_FILE: &str = "providers: { docker: { exposedByDefault: false } }";
const OFFICE: &str = "192.0.2.0/24";

#[test]
fn removing_traefik_container_does_not_expose_services() {
    let orchestrator = Orchestrator::start();
    let daemon = MockDocker::start(&[]);
    let mut web = container("web");
    web["Labels"]["traefik.http.routers.web.middlewares"] = json!("office");
    let list = |mut others: Vec<Value>| {
        others.extend([web.clone(), not_enabled("db")]);
        daemon.set_listing(200, Value::Array(others));
    };
    let marker = "sync.traefik.proxy";
    list(vec![traefik("running")]);
    let sync = orchestrator.sync(&daemon, "a-", &[]);
    orchestrator.wait_for_rules("a-", &["sync.owner", marker, "web"]);
    assert!(rules(&orchestrator).contains(OFFICE));
    let version = orchestrator.versions("a-")["web"];
    assert_eq!(sync.terminate(), Some(0));

    list(vec![traefik("exited"), container("api")]);
    let sync = orchestrator.sync(&daemon, "a-", &[]);
    orchestrator.wait_for_rules("a-", &["api", "sync.owner", marker, "web"]);
    list(Vec::new());
    orchestrator.wait_for_rules("a-", &["sync.owner", marker, "web"]);
    assert_eq!(orchestrator.versions("a-")["web"], version);
    assert_eq!(sync.terminate(), Some(0));

    let before = orchestrator.versions("");
    assert_refused(orchestrator.sync(&daemon, "a-", &[]), "--traefik-config");
    assert_eq!(orchestrator.versions(""), before);
    let file = orchestrator.0.rules_file("traefik.yaml", HIDING_FILE);
    let _sync = orchestrator.sync(&daemon, "a-", &["--traefik-config", &file]);
    orchestrator.wait_for_rules("a-", &["sync.owner", "sync.traefik-config", "web"]);
}

#[test]
fn sync_refuses_to_start_without_mounted_traefik_config() {
    let orchestrator = Orchestrator::start();
    let daemon = MockDocker::start(&[]);
    let mut proxy = traefik("running");
    let file = orchestrator.0.rules_file("static.yaml", HIDING_FILE);
    proxy["Mounts"] = json!([{ "Source": file, "Destination": "/etc/traefik/traefik.yml" }]);
    daemon.set_listing(200, json!([proxy, container("web")]));
    assert_refused(orchestrator.sync(&daemon, "a-", &[]), "static.yaml");
    assert!(orchestrator.versions("").is_empty());
}

#[test]
fn sync_reloads_traefik_files_unless_invalid() {
    let orchestrator = Orchestrator::start();
    let daemon = MockDocker::start(&[]);
    let mut web = container("web");
    web["Labels"]["traefik.http.routers.web.middlewares"] = json!("office@file");
    daemon.set_listing(200, json!([web, not_enabled("db")]));
    let write_dynamic = |range: &str| {
        let office = json!({ "office": { "ipAllowList": { "sourceRange": [range] } } });
        let text = json!({ "http": { "middlewares": office } }).to_string();
        orchestrator.0.rules_file("dynamic.yaml", &text)
    };
    let write_static = |text: &str| orchestrator.0.rules_file("traefik.yaml", text);
    let flags = [
        "--traefik-config",
        &write_static(HIDING_FILE),
        "--traefik-dynamic",
        &write_dynamic(OFFICE),
    ];
    let sync = orchestrator.sync(&daemon, "a-", &flags);
    let expected = ["sync.owner", "sync.traefik-config", "web"];
    orchestrator.wait_for_rules("a-", &expected);
    assert!(rules(&orchestrator).contains(OFFICE));

    write_dynamic("198.51.100.0/24");
    eventually(TIMEOUT, "the new range applies", || {
        rules(&orchestrator).contains("198.51.100.0/24").then_some(())
    });
    write_static("");
    eventually(TIMEOUT, "the empty file is rejected", || {
        sync.log().contains("keeping the previous configuration").then_some(())
    });
    daemon.set_listing(200, json!([not_enabled("db")]));
    orchestrator.wait_for_rules("a-", &expected[..2]);
    write_static("providers: { docker: {} }");
    orchestrator.wait_for_rules("a-", &["db", "sync.owner", "sync.traefik-config"]);
}

#[test]
fn sync_resolves_address_of_container_sharing_network() {
    let orchestrator = Orchestrator::start();
    let daemon = MockDocker::start(&[]);
    let networks = json!({ "a": { "IPAddress": "127.0.0.2" }, "b": { "IPAddress": "127.0.0.3" } });
    let vpn =
        json!({ "Id": "1f", "State": "running", "NetworkSettings": { "Networks": networks } });
    let mut web = container("web");
    web["HostConfig"]["NetworkMode"] = json!("container:1f");
    let mut proxy = traefik("running");
    proxy["Args"] = json!([HIDING_FLAG, "--providers.docker.network=b"]);
    daemon.set_listing(200, json!([vpn, web, proxy]));
    let _sync = orchestrator.sync(&daemon, "a-", &[]);
    orchestrator.wait_for_rules("a-", &["sync.owner", "sync.traefik.proxy", "web"]);
    assert!(rules(&orchestrator).contains("http://127.0.0.3:8080"));
}

#[test]
fn sync_identifies_podman_by_storage_directory() {
    let orchestrator = Orchestrator::start();
    let daemon = MockDocker::start(&[]);
    let start = |id: &str, directory: &str| {
        let info =
            json!({ "ID": id, "Name": "a", "BuildahVersion": "1.28", "DockerRootDir": directory });
        daemon.state.lock().unwrap().info = Some(info);
        orchestrator.sync(&daemon, "podman-", &[])
    };
    for name in ["api", "blog"] {
        daemon.set_containers(&[name]);
        let sync = start(name, "/var/lib/containers");
        orchestrator.wait_for_rules("podman-", &[name, "sync.owner"]);
        assert_eq!(sync.terminate(), Some(0));
    }
    assert_refused(start("api", "/home/anna/containers"), "belong to a source other than");
}

/// Traefik's container, as the daemon lists and inspects it. Its labels define a middleware.
fn traefik(state: &str) -> Value {
    json!({
        "Id": "7a",
        "Names": ["/proxy"],
        "Image": "traefik:v3",
        "State": state,
        "Args": [HIDING_FLAG],
        "Labels": {
            "traefik.enable": "true",
            "traefik.http.middlewares.office.ipallowlist.sourcerange": OFFICE,
            "traefik.tcp.routers.ssh.rule": "HostSNI(`*`)",
        },
    })
}

fn not_enabled(name: &str) -> Value {
    let mut container = container(name);
    container["Labels"].as_object_mut().unwrap().remove("traefik.enable");
    container
}

fn rules(orchestrator: &Orchestrator) -> String {
    http(orchestrator.0.http, "GET", "/v1/rules", None).unwrap().json().to_string()
}
