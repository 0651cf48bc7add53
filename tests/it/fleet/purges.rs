//! `tradewind purge` and `POST /v1/purge` with real processes: what is purged, who may, and what happens
//! without an orchestrator.

use std::io::Write;
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use serde_json::{Value, json};

use crate::access::identity::Cluster;
use crate::harness::{Fleet, Process, RulesNode, eventually, free_ports, http, http_with, ok, run};
use crate::target::{response, serve};

const TIMEOUT: Duration = Duration::from_secs(20);
const SHOP: &str = "shop.example";

/// A target whose responses are fresh for an hour. Their body is a version that the test raises.
struct Origin {
    address: SocketAddr,
    version: Arc<AtomicU64>,
}

impl Origin {
    fn start() -> Origin {
        let version = Arc::<AtomicU64>::default();
        let current = version.clone();
        let address = serve(move |head| {
            let is_product = head.lines().next().is_some_and(|line| line.contains("/product"));
            let tag = if is_product { "cache-tag: product-7" } else { "cache-tag: other" };
            response(200, &["cache-control: max-age=3600", tag], &current.load(SeqCst).to_string())
        });
        Origin { address, version }
    }

    fn rule(&self, id: &str, host: &str) -> String {
        let targets = [json!({ "url": format!("http://{}", self.address) })];
        let data = json!({ "match": { "hosts": [host] }, "filters": [{ "cache": {} }], "targets": targets });
        json!({ "id": id, "data": data }).to_string()
    }

    /// Has the nodes cache these URLs, changes all pages, and runs `purge`. Returns the URLs that are new
    /// afterwards, which have to be the same at every node.
    fn purged_by<'u>(
        &self,
        nodes: &[SocketAddr],
        urls: &[&'u str],
        purge: impl FnOnce(),
    ) -> Vec<&'u str> {
        for (node, url) in nodes.iter().flat_map(|node| urls.iter().map(move |url| (node, url))) {
            eventually(TIMEOUT, "the response is cached", || {
                get(*node, url).filter(|answer| answer.head.contains("; hit"))
            });
        }
        let version = (self.version.fetch_add(1, SeqCst) + 1).to_string();
        purge();
        let is_new = |node: SocketAddr, url: &str| get(node, url).unwrap().body == version;
        let new = |node: &SocketAddr| -> Vec<&'u str> {
            urls.iter().copied().filter(|url| is_new(*node, url)).collect()
        };
        let mut found: Vec<Vec<&str>> = nodes.iter().map(new).collect();
        assert!(found.iter().all(|one| *one == found[0]), "{found:?}");
        found.remove(0)
    }
}

/// Requests a URL without scheme, such as `shop.example/a`.
fn get(node: SocketAddr, url: &str) -> Option<crate::harness::HttpResponse> {
    let (host, path) = url.split_at(url.find('/').unwrap());
    http_with(node, "GET", path, &[("host", host)], None)
}

/// A fleet that caches `SHOP`, and its traffic ports.
fn caching_fleet(origin: &Origin, count: usize) -> (Fleet, Vec<SocketAddr>) {
    let fleet = Fleet::start(count);
    let file = fleet.rules_file("shop.json", &origin.rule("shop", SHOP));
    ok(&["apply", "-f", &file, "--wait", "--orchestrator", &fleet.url()]);
    let traffic = fleet.nodes.iter().map(|node| node.traffic).collect();
    (fleet, traffic)
}

fn listed(at: SocketAddr) -> Vec<Value> {
    let answer = http(at, "GET", "/v1/purges", None);
    answer.and_then(|answer| answer.json()["purges"].as_array().cloned()).unwrap_or_default()
}

fn has_neighbour(peer: SocketAddr) -> Option<()> {
    (http(peer, "GET", "/v1/neighbours", None)?.json() != json!([])).then_some(())
}

#[test]
#[ignore = "slow"]
fn each_purge_type_evicts_matching_responses_on_all_nodes() {
    let origin = Origin::start();
    let (fleet, nodes) = caching_fleet(&origin, 2);
    let revision =
        || http(fleet.http, "GET", "/v1/nodes", None).unwrap().json()["revision"].clone();
    let before = revision();

    let urls @ [a, query, image, product] =
        ["shop.example/a", "shop.example/a?v=1", "shop.example/img/b", "shop.example/product"];

    for (arguments, expected) in [
        (&["https://Shop.Example/%61"][..], &[a, query][..]),
        (&["http://shop.example/a?v=1"], &[query]),
        (&["--host", SHOP, "--prefix", "/img"], &[image]),
        (&["--host", SHOP, "--prefix", "/im"], &[]),
        (&["--host", "*.example", "--tag", "product-7", "--soft"], &[product]),
        (&["--host", "bank.example", "--all"], &[]),
        (&["--host", "*", "--all"], &urls),
    ] {
        let purged = origin.purged_by(&nodes, &urls, || {
            let said =
                ok(&[&["purge", "--wait", "--orchestrator", &fleet.url()], arguments].concat());
            assert_eq!(said.trim(), "issued 1 purge; applied on 2 nodes");
        });
        assert_eq!(purged, expected, "{arguments:?}");
    }

    for port in [fleet.http, fleet.nodes[0].peer] {
        let purged = origin.purged_by(&nodes, &urls, || {
            let body = json!({ "urls": [format!("http://{image}")], "wait": true }).to_string();
            let answer = http(port, "POST", "/v1/purge", Some(&body)).unwrap().json();
            assert_eq!(answer["progress"]["applied"], 2, "{answer}");
            assert_eq!(answer["progress"]["byNeighbours"], false, "{answer}");
        });
        assert_eq!(purged, [image]);
        let refused = http(port, "POST", "/v1/purge", Some(r#"{"all": true}"#)).unwrap();
        assert_eq!((refused.status, &refused.json()["code"]), (400, &json!("bad_purge")));
    }

    assert_eq!(revision(), before);
    let list = ok(&["purge", "--list", "--orchestrator", &fleet.url()]);
    assert!(list.contains("soft: tag product-7") && list.contains("url /a?..."), "{list}");
    assert_eq!(run(&["purge", "--all", "--orchestrator", &fleet.url()]).status.code(), Some(2));
}

#[test]
fn purge_warns_when_unlikely_to_match() {
    let origin = Origin::start();
    let (fleet, _) = caching_fleet(&origin, 1);
    let (url, node) = (fleet.url(), format!("http://{}", fleet.nodes[0].peer));
    let warnings = |arguments: &[&str], at: [&str; 2]| {
        let output = run(&[&["purge"], arguments, &at].concat());
        assert!(output.status.success(), "{output:?}");
        let said = String::from_utf8(output.stderr).unwrap();
        said.lines().filter(|line| line.starts_with("warning: ")).collect::<String>()
    };

    for at in [["--orchestrator", &*url], ["--node", &*node]] {
        let said = warnings(&["http://shop.example/a", "http://eu.shpo.example/a"], at);
        assert!(said.contains("enables caching for eu.shpo.example;"), "{said}");
        assert!(warnings(&["--host", SHOP, "--tag", "a,b"], at).contains("as a single tag"));
        for host in [SHOP, "*.example", "*"] {
            assert_eq!(warnings(&["--host", host, "--tag", "a"], at), "");
        }
    }

    let data = json!({ "match": { "hosts": ["*.shpo.example"] }, "site": {}, "filters": [{ "cache": {} }] });
    let file = fleet.rules_file("site.json", &json!({ "id": "site", "data": data }).to_string());
    ok(&["apply", "-f", &file, "--orchestrator", &url]);
    assert_eq!(warnings(&["http://eu.shpo.example/a"], ["--orchestrator", &url]), "");
}

#[test]
fn frozen_node_applies_missed_purge_after_orchestrator_restart() {
    let origin = Origin::start();
    let (mut fleet, nodes) = caching_fleet(&origin, 1);
    let urls = ["shop.example/a", "shop.example/b"];
    let purged = origin.purged_by(&nodes, &urls, || {
        fleet.nodes[0].process.as_ref().unwrap().signal("STOP");
        let url = fleet.url();
        let purge =
            |page| run(&["purge", page, "--wait", "--timeout=200ms", "--orchestrator", &url]);

        let late = purge("http://shop.example/c");
        let said = String::from_utf8_lossy(&late.stderr).into_owned();
        assert!(late.status.code() == Some(3) && said.contains("1 node (n1)"), "{said}");

        // The next process has no stream to the node, so only its disk keeps this purge.
        fleet.orchestrator.take().unwrap().kill();
        fleet.start_orchestrator();
        let said = ok(&["purge", "http://shop.example/a", "--wait", "--orchestrator", &url]);
        assert!(said.contains("will apply the purge on reconnect): 1 node (n1)"), "{said}");

        fleet.orchestrator.take().unwrap().kill();
        fleet.start_orchestrator();
        fleet.nodes[0].process.as_ref().unwrap().signal("CONT");
        let peer = fleet.nodes[0].peer;
        eventually(TIMEOUT, "the node has both purges", || (listed(peer).len() == 2).then_some(()));
    });
    assert_eq!(purged, ["shop.example/a"]);
    let purges = listed(fleet.http);
    assert_ne!(purges[0]["log"], purges[1]["log"], "each start opens a new log");
}

#[test]
fn purge_waits_for_nodes_to_reconnect_after_restart() {
    let origin = Origin::start();
    let (mut fleet, nodes) = caching_fleet(&origin, 1);
    let purged = origin.purged_by(&nodes, &["shop.example/a"], || {
        fleet.nodes[0].process.as_ref().unwrap().signal("STOP");
        fleet.orchestrator.take().unwrap().kill();
        fleet.start_orchestrator();
        let url = fleet.url();
        let purge = ["purge", "http://shop.example/a", "--wait", "--orchestrator", &url];
        let early = run(&[&purge[..], &["--timeout=100ms"]].concat());
        assert_eq!(early.status.code(), Some(3), "{early:?}");
        fleet.nodes[0].process.as_ref().unwrap().signal("CONT");
        assert_eq!(ok(&purge).trim(), "issued 1 purge; applied on 1 node");
    });
    assert_eq!(purged, ["shop.example/a"]);
}

#[test]
fn purge_without_orchestrator_spreads_and_is_recorded_later() {
    let origin = Origin::start();
    let (mut fleet, nodes) = caching_fleet(&origin, 2);
    let peer = fleet.nodes[0].peer;
    eventually(TIMEOUT, "the nodes are neighbours", || has_neighbour(peer));
    fleet.orchestrator.take().unwrap().kill();
    let purged = origin.purged_by(&nodes, &["shop.example/a", "shop.example/b"], || {
        let node = format!("http://{peer}");
        let said = ok(&["purge", "http://shop.example/a", "--wait", "--node", &node]);
        assert!(
            said.contains("applied on 2 nodes") && said.contains("discovered 2 nodes"),
            "{said}"
        );
    });
    assert_eq!(purged, ["shop.example/a"]);
    // From now on only the disk of the first node has the purge.
    fleet.nodes.iter_mut().for_each(|node| node.kill());
    fleet.nodes[0].start();
    fleet.start_orchestrator();
    let submitted = eventually(TIMEOUT, "the orchestrator has it", || listed(fleet.http).pop());
    assert_eq!((&submitted["node"], &submitted["value"]), (&json!("n1"), &json!("/a")));
}

#[test]
fn purge_propagates_between_standalone_nodes() {
    let origin = Origin::start();
    let rule = origin.rule("shop", SHOP);
    let first = RulesNode::serving("a", &rule, TIMEOUT);
    let seed = format!("http://{}", first.peer);
    let second = RulesNode::serving_with("b", &rule, &["--seed", &seed], TIMEOUT);
    eventually(TIMEOUT, "the nodes are neighbours", || has_neighbour(first.peer));
    let urls = ["shop.example/a", "shop.example/product"];
    let purged = origin.purged_by(&[first.traffic, second.traffic], &urls, || {
        ok(&["purge", "--host", SHOP, "--tag", "product-7", "--wait", "--node", &seed]);
    });
    assert_eq!(purged, ["shop.example/product"]);
}

#[test]
#[ignore = "slow"]
fn token_can_purge_only_its_hosts_and_rules() {
    let (origin, mut cluster) = (Origin::start(), Cluster::start());
    let ports = free_ports(2);
    let [traffic, peer] = [ports[0], ports[1]].map(|port| port.to_string());
    let (join, data) = (cluster.ok(&["join-token", "--id", "fra1"]), cluster.home.path().join("n"));
    let data = data.to_str().unwrap();
    let node =
        ["node", "--data", data, "--join", &join, "--listen", &traffic, "--peer-listen", &peer];
    let _node = Process::start(&node.map(str::to_owned));
    eventually(TIMEOUT, "fra1 follows", || cluster.live("fra1").then_some(()));

    for (id, host) in [("shop-web", SHOP), ("bank", "bank.example")] {
        cluster.ok(&["apply", "-f", &cluster.file("rule.json", &origin.rule(id, host)), "--wait"]);
    }

    let token = |name: &str, limits: &[&str]| {
        cluster.file(name, &cluster.ok(&[&["token", name], limits].concat()))
    };
    assert!(!cluster.run(&["token", "ci", "--role", "purger"]).status.success(), "it needs --host");
    let purger = token("ci", &["--role", "purger", "--host", SHOP]);
    let writer = token("anna", &["--role", "writer", "--prefix", "shop-"]);
    let reader = token("bob", &["--role", "reader"]);

    for (file, arguments) in [
        (&purger, &["status"][..]),
        (&purger, &["purge", "--list"]),
        (&purger, &["purge", "http://bank.example/a"]),
        (&reader, &["purge", "http://shop.example/a"]),
    ] {
        let output = cluster.run(&[arguments, &["--token-file", file.as_str()]].concat());
        let said = String::from_utf8_lossy(&output.stderr);
        let is_denied = said.contains(" may ");
        assert!(!output.status.success() && is_denied, "{arguments:?}: {said}");
    }

    let at_node = format!("http://{peer}");
    let purges_only_the_shop = |cluster: &Cluster, file: &str, more: &[&str]| {
        let purged = origin.purged_by(&[ports[0]], &["shop.example/a", "bank.example/a"], || {
            let all = ["purge", "--host", "*", "--all", "--wait", "--token-file", file];
            cluster.ok(&[&all[..], more].concat());
        });
        assert_eq!(purged, ["shop.example/a"], "{file} {more:?}");
    };

    for file in [&purger, &writer] {
        purges_only_the_shop(&cluster, file, &[]);
        purges_only_the_shop(&cluster, file, &["--node", &at_node]);
    }

    for (file, is_limited) in [(&writer, true), (&purger, false)] {
        let said = cluster.run(&["purge", "http://shop.example/a", "--token-file", file]).stderr;
        assert_eq!(String::from_utf8_lossy(&said).contains("rules matching shop-*"), is_limited);
    }

    assert!(cluster.ok(&["purge", "--list"]).contains("anna"));
    cluster.stop_orchestrator();
    purges_only_the_shop(&cluster, &purger, &["--node", &at_node]);
}

#[test]
fn http_purge_method_evicts_on_all_nodes() {
    let origin = Origin::start();
    let (fleet, nodes) = caching_fleet(&origin, 2);
    let mut rule: Value = serde_json::from_str(&origin.rule("wiki", "wiki.example")).unwrap();
    rule["data"]["filters"][0]["cache"]["purgeFrom"] = json!(["127.0.0.0/8"]);
    let file = fleet.rules_file("wiki.json", &rule.to_string());
    ok(&["apply", "-f", &file, "--wait", "--orchestrator", &fleet.url()]);
    let urls @ [a, query, image, _] =
        ["wiki.example/a", "wiki.example/a?v=1", "wiki.example/img/big", "shop.example/a"];
    for (path, expected) in [
        ("http://wiki.example/a", &[a, query][..]),
        ("/a?v=1", &[query]),
        ("/img/.*", &[image]),
        ("/img/b*", &[image]),
        ("/.*", &[a, query, image]),
    ] {
        let purged = origin.purged_by(&nodes, &urls, || {
            let answer = http_with(nodes[0], "PURGE", path, &[("host", "wiki.example")], None);
            assert_eq!(answer.unwrap().status, 200);
            // Nodes apply the purges of one orchestrator in order.
            ok(&["purge", "http://shop.example/other", "--wait", "--orchestrator", &fleet.url()]);
        });
        assert_eq!(purged, expected, "{path}");
    }
}

#[test]
fn tag_purge_succeeds_when_client_disconnects_early() {
    let origin = Origin::start();
    let rule = origin.rule("shop", SHOP).replace("{}", r#"{ "purgeFrom": ["127.0.0.1"] }"#);
    let node = RulesNode::serving("one", &rule, TIMEOUT);
    let urls @ [product, _] = ["shop.example/product", "shop.example/"];
    let purged = origin.purged_by(&[node.traffic], &urls, || {
        let others: String = (0..1_500).map(|number| format!("a{number} ")).collect();
        let request =
            format!("PURGE / HTTP/1.1\r\nhost: {SHOP}\r\nxkey: {others}product-7\r\n\r\n");
        node.process.signal("STOP");
        TcpStream::connect(node.traffic).unwrap().write_all(request.as_bytes()).unwrap();
        node.process.signal("CONT");
        eventually(TIMEOUT, "the purge", || get(node.traffic, product).filter(|it| it.body == "1"));
    });
    assert_eq!(purged, [product]);
}
