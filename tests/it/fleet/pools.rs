//! Pools in running fleets: traffic, commands, permissions, and writes while no orchestrator runs.

use std::net::SocketAddr;
use std::time::Duration;

use serde_json::{Value, json};

use crate::access::identity::Cluster;
use crate::access::limited_tokens::TokenHolder;
use crate::harness::{HttpResponse, Process, RulesNode, eventually, free_ports, http_with, ok};
use crate::traffic::relays::target;

const TIMEOUT: Duration = Duration::from_secs(20);

/// A node that is a relay.
struct Node {
    traffic: SocketAddr,
    peer_url: String,
    _process: Process,
}

impl Node {
    fn join(cluster: &Cluster, region: &str) -> Node {
        let name = format!("{region}1");
        let token = cluster.ok(&["join-token", "--id", &name, "--region", region]);
        let ports = free_ports(3);
        let data = cluster.home.path().join(&name).display().to_string();
        let flags = ["--listen", "--peer-listen", "--relay-listen"].into_iter().zip(&ports);
        let mut arguments = ["node", "--data", &data, "--join", &token].map(str::to_owned).to_vec();
        arguments.extend(flags.flat_map(|(flag, port)| [flag.to_owned(), port.to_string()]));
        let process = Process::start(&arguments);
        eventually(TIMEOUT, "the node follows", || cluster.live(&name).then_some(()));
        Node { traffic: ports[0], peer_url: format!("http://{}", ports[1]), _process: process }
    }
}

fn pool(id: &str, targets: &Value) -> Value {
    json!({ "id": id, "data": { "pool": { "name": "prod/shop" }, "targets": targets } })
}

fn route(id: &str) -> Value {
    let data = json!({ "match": { "hosts": ["shop.test"] }, "targets": [{ "pool": "prod/shop" }] });
    json!({ "id": id, "data": data })
}

fn await_status(at: SocketAddr, status: u16) -> HttpResponse {
    eventually(TIMEOUT, &format!("the node answers {status}"), || {
        http_with(at, "GET", "/", &[("host", "shop.test")], None).filter(|it| it.status == status)
    })
}

#[test]
#[ignore = "slow"]
fn multi_region_service_fails_only_when_all_pools_are_empty() {
    let mut cluster = Cluster::start();
    let [fra, sin] = ["fra", "sin"].map(|region| Node::join(&cluster, region));
    let (address, _) = target();
    let url = format!("http://{address}");
    let in_sin = json!([{ "url": url, "region": "sin", "via": "region" }]);
    let mut rules = vec![pool("fra-pool", &json!([])), pool("sin-pool", &in_sin)];
    for region in ["fra", "sin"] {
        let mut rule = route(&format!("{region}-shop"));
        rule["data"]["home"] = region.into();
        rules.push(rule);
    }
    cluster.ok(&["apply", "--wait", "-f", &cluster.file("all.json", &json!(rules).to_string())]);
    for node in [&fra, &sin] {
        assert_eq!(await_status(node.traffic, 200).body, "here");
    }

    let explained = cluster.ok(&["explain", "http://shop.test/", "--node", "sin1"]);
    assert!(explained.contains("sin-shop"), "{explained}");
    assert!(
        explained.contains(&format!("sin-pool adds targets to pool prod/shop: {url}")),
        "{explained}"
    );
    let effective = cluster.ok(&["rule", "get", "fra-shop", "--effective"]);
    assert!(effective.contains(&url) && effective.contains("sin-pool"), "{effective}");
    assert_eq!(cluster.ok(&["rule", "conflicts"]), "no conflicting rules found");
    let list: Value = serde_json::from_str(&cluster.ok(&["rule", "list", "-o", "json"])).unwrap();
    let revision = list[0]["revision"].to_string();

    let empty = cluster.file("empty.json", &pool("sin-pool", &json!([])).to_string());
    cluster.ok(&["apply", "--wait", "-f", &empty]);
    let rolled_back = cluster.ok(&["rollback", "--to", &revision, "--yes"]);
    assert!(rolled_back.contains("nothing to do"), "{rolled_back}");
    eventually(TIMEOUT, "check counts the 503 as a failure", || {
        await_status(fra.traffic, 503);
        let checked = cluster.run(&["check"]);
        let said = String::from_utf8_lossy(&checked.stderr).into_owned();
        assert_eq!(checked.status.code(), Some(3), "{said}");
        assert!(said.contains("no targets in pool prod/shop"), "{said}");
        said.contains("requests fail with 503").then_some(())
    });

    let sync =
        cluster.ok(&["token", "sync", "--role", "writer", "--prefix", "sin-", "--pool", "prod/*"]);
    let token = cluster.file("sync.token", &sync);
    cluster.stop_orchestrator();
    let back = cluster.file("back.json", &pool("sin-pool", &in_sin).to_string());
    ok(&["apply", "-f", &back, "--node", &sin.peer_url, "--token-file", &token]);
    await_status(sin.traffic, 200);
    cluster.start_orchestrator();
    eventually(TIMEOUT, "the orchestrator adopts the pool", || {
        cluster.ok(&["rule", "get", "sin-pool"]).contains(&url).then_some(())
    });
    await_status(fra.traffic, 200);
    assert!(cluster.ok(&["rule", "get", "fra-shop"]).starts_with("# v1,"));
}

#[test]
fn regional_rules_do_not_bypass_access_control() {
    let cluster = Cluster::start();
    let [fra, iad] = ["fra", "iad"].map(|region| Node::join(&cluster, region));
    let (address, _) = target();
    let mut rules = vec![pool("pool", &json!([{ "url": format!("http://{address}") }]))];
    for (id, home, host, path, is_protected) in [
        ("a-operator", "", "older.test", "/", true),
        ("b-fra", "fra", "older.test", "/", false),
        ("c-iad", "iad", "path.test", "/", false),
        ("d-iad", "iad", "path.test", "/api", false),
        ("e-fra", "fra", "path.test", "/", true),
        ("f-iad", "iad", "admin.test", "/", true),
        ("g-iad", "iad", "admin.test", "/admin", true),
        ("h-fra", "fra", "admin.test", "/", false),
        ("i-fra", "fra", "*.wild.test", "/", true),
        ("j-iad", "iad", "a.wild.test", "/", false),
    ] {
        let mut rule = route(id);
        rule["data"]["match"] = json!({ "hosts": [host], "any": [{ "path": { "prefix": path } }] });
        if !home.is_empty() {
            rule["data"]["home"] = home.into();
        }
        if is_protected {
            let allow = json!([{ "clientAddress": ["192.0.2.0/24"] }]);
            rule["data"]["filters"] = json!([{ "access": { "allow": allow } }]);
        }
        rules.push(rule);
    }

    cluster.ok(&["apply", "--wait", "-f", &cluster.file("all.json", &json!(rules).to_string())]);

    for (host, path, expected) in [
        ("older.test", "/", [403, 403]),
        ("path.test", "/api", [403, 200]),
        ("admin.test", "/", [200, 403]),
        ("admin.test", "/admin", [403, 403]),
        ("a.wild.test", "/", [403, 200]),
    ] {
        let ask = |node: &Node| http_with(node.traffic, "GET", path, &[("host", host)], None);
        assert_eq!([&fra, &iad].map(|node| ask(node).unwrap().status), expected, "{host}{path}");
    }
}

#[test]
#[ignore = "slow"]
fn scoped_token_can_use_only_granted_pools() {
    let cluster = Cluster::start();
    let node = Node::join(&cluster, "fra");
    let adding = cluster.file("pool.json", &pool("shop-pool", &json!([])).to_string());
    let using = cluster.file("route.json", &route("shop-app").to_string());
    let limits: [&[&str]; 3] =
        [&["--prefix", "shop-"], &["--host", "shop.test"], &["--prefix", "shop-", "--host", "*"]];
    for limits in limits {
        let without = TokenHolder::new(&cluster, "a", limits);
        let with = TokenHolder::new(&cluster, "b", &[limits, &["--pool", "prod/*"]].concat());
        for place in [&[][..], &["--node", &node.peer_url]] {
            for file in [&adding, &using] {
                without.may_not(&[&["apply", "-f", file], place].concat(), "--pool prod/shop");
                with.may(&[&["apply", "-f", file], place].concat());
            }
        }
        let grant = ["token", "ci", "--role", "writer", "--prefix", "shop-", "--pool"];
        without.may_not(&[&grant[..], &["prod/shop"]].concat(), "cannot grant access to pool");
        with.may_not(&[&grant[..], &["*"]].concat(), "cannot grant access to pool");
        with.may(&[&grant[..], &["prod/shop"]].concat());
    }
}

#[test]
fn forward_auth_can_use_pool_from_rules_file() {
    let (address, _) = target();
    let rules = |targets: Value| {
        let service =
            json!({ "match": { "hosts": ["auth.invalid"] }, "targets": [{ "pool": "prod/shop" }] });
        let filters = json!([{ "forwardAuth": { "rule": "auth", "path": "/" } }]);
        let page =
            json!({ "match": { "hosts": ["shop.test"] }, "filters": filters, "respond": {} });
        json!([pool("pool", &targets), { "id": "auth", "data": service }, { "id": "page", "data": page }])
            .to_string()
    };
    let node = RulesNode::serving("n1", &rules(json!([])), TIMEOUT);
    await_status(node.traffic, 503);
    std::fs::write(&node.rules, rules(json!([{ "url": format!("http://{address}") }]))).unwrap();
    await_status(node.traffic, 200);
}
