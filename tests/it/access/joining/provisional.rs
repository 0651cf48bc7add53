//! While no orchestrator runs, a node of a group joins provisionally at a seed.

use std::assert_matches;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

use super::node::{Node, WAIT, ask, group_token, operator};
use super::rotate_key;
use crate::access::identity::{Cluster, rule};
use crate::fleet::certificates::authority::Authority;
use crate::fleet::certificates::connect;
use crate::harness::{eventually, free_ports, http, http_with, respond_rule};

const SEED_PATHS: [&str; 4] =
    ["/v1/seed/status", "/v1/seed/ledger?since=0:0", "/v1/seed/overrides", "/v1/seed/sealing-keys"];

/// A running node that may write rules, and that serves the rule `shop`.
fn seed(cluster: &Cluster, name: &str) -> Node {
    cluster.ok(&["apply", "-f", &cluster.file("rule.json", &rule("shop"))]);
    let node = Node::start(cluster, name, &cluster.ok(&["join-token", "--id", name]), &[]);
    node.member();
    node.serves("shop");
    node
}

/// Writes rules at a node while no orchestrator runs.
fn write_rules(node: &Node, ids: &[String]) {
    let rules: Vec<String> =
        ids.iter().map(|id| format!("\"{id}\":{}", respond_rule(id))).collect();
    let body = format!("{{{}}}", rules.join(","));
    let answer = node.request("POST", "/v1/configuration", Some(&body)).unwrap();
    assert_eq!(answer.status, 200, "{}", answer.body);
}

fn get(at: SocketAddr, token: &str, path: &str) -> (u16, String) {
    let (status, _, body) = ask(at, Some(token), None, "GET", path);
    (status, body)
}

#[test]
#[ignore = "slow"]
fn provisional_node_serves_https_and_joins_without_downtime() {
    let authority = Authority::start();
    let (url, root) = (authority.directory(), authority.root.display().to_string());
    let mut cluster =
        Cluster::start_with(&["--acme", &url, "--acme-ca", &root, "--acme-unchecked"]);
    let seed = seed(&cluster, "seed");
    authority.state().nodes = vec![seed.http];
    cluster.ok(&["certificate", "add", "shop.example.com"]);
    cluster.ok(&["apply", "-f", &cluster.file("rule.json", &rule("last")), "--wait=all"]);
    eventually(WAIT, "the seed has the keys", || {
        seed.data.join("certificate.keys").exists().then_some(())
    });
    let token = group_token(&cluster, &[]);
    cluster.stop_orchestrator();

    let https = free_ports(1)[0];
    let flags = ["--seed", &seed.url(), "--listen-tls", &https.to_string()];
    let node = Node::start(&cluster, "new", &token, &flags);
    let name = node.provisional();
    let request = || {
        let mut stream = connect(https, "shop.example.com", &authority.root)?;
        let request = "GET /shop HTTP/1.1\r\nhost: shop.example.com\r\nconnection: close\r\n\r\n";
        stream.write_all(request.as_bytes()).map_err(|error| error.to_string())?;
        let mut answer = String::new();
        // A node may close the connection without a TLS close_notify.
        let _ = stream.read_to_string(&mut answer);
        if answer.ends_with("shop") { Ok(()) } else { Err(answer) }
    };
    eventually(WAIT, "HTTPS with the fleet's certificate", || request().ok());
    says_that_it_is_provisional(&node);
    for one in [&node, &seed] {
        assert_eq!(one.status().unwrap()["neighbours"], 0);
    }
    for path in ["/v1/configuration/a", "/v1/configuration/a?scope=node&ttl=1m"] {
        let answer = node.request("POST", path, Some(&respond_rule("a"))).unwrap();
        assert_eq!((answer.status, &answer.json()["code"]), (503, &"provisional".into()));
    }

    let (is_member, began) = (AtomicBool::new(false), Instant::now());
    std::thread::scope(|scope| {
        let client = scope.spawn(|| {
            while !is_member.load(Relaxed) && began.elapsed() < WAIT {
                request().unwrap();
                assert_eq!(http(node.peer, "GET", "/readyz", None).unwrap().status, 200);
            }
        });
        cluster.start_orchestrator();
        assert_eq!(node.member(), name);
        eventually(WAIT, "the seed is its neighbour", || {
            (node.status()?["neighbours"] == 1).then_some(())
        });
        is_member.store(true, Relaxed);
        client.join().unwrap();
    });
    assert!(cluster.live(&name));
    assert_eq!(get(node.peer, &token, SEED_PATHS[0]).0, 200, "it is a seed itself now");
}

fn says_that_it_is_provisional(node: &Node) {
    node.logs("this node is provisional");
    let (status, fleet) = get(node.peer, &node.operator, "/v1/fleet");
    let fleet: serde_json::Value = serde_json::from_str(&fleet).unwrap();
    assert_eq!((status, &fleet["nodes"][0]["state"]), (200, &"provisional".into()));
    assert!(
        node.request("GET", "/metrics", None).unwrap().body.contains("tradewind_provisional 1")
    );
    eventually(WAIT, "its health page names the seed", || {
        let health = http(node.peer, "GET", "/readyz?verbose", None)?.body;
        (health.contains("provisional: ") && health.contains("receiving updates from seed"))
            .then_some(())
    });
}

#[test]
#[ignore = "slow"]
fn explain_reports_cache_bypass_on_provisional_node() {
    let mut cluster = Cluster::start();
    let cached = serde_json::json!({ "id": "cached", "data": {
        "match": { "any": [{ "path": { "exact": "/cached" } }] },
        "targets": [{ "url": format!("http://{}", free_ports(1)[0]) }],
        "filters": [{ "cache": {} }],
    } });
    cluster.ok(&["apply", "-f", &cluster.file("cached.json", &cached.to_string())]);
    let seed = seed(&cluster, "seed");
    let token = group_token(&cluster, &[]);
    cluster.stop_orchestrator();
    let node = Node::start(&cluster, "new", &token, &["--seed", &seed.url()]);
    node.provisional();
    let explained = || get(node.peer, &node.operator, "/v1/explain?url=http://shop/cached").1;
    let text = explained();
    assert!(text.contains("bypasses the cache, because the node is provisional"), "{text}");

    cluster.start_orchestrator();
    node.member();
    let text = explained();
    assert!(text.contains("this node has no cache entry for this key"), "{text}");
}

#[test]
#[ignore = "slow"]
fn provisional_node_survives_seed_failure_and_restarts() {
    let mut cluster = Cluster::start();
    let mut seeds = vec![seed(&cluster, "one"), seed(&cluster, "two")];
    let token = group_token(&cluster, &[]);
    cluster.stop_orchestrator();
    // More than one page of them.
    let ids: Vec<String> = (0..300).map(|number| format!("r{number:03}")).collect();
    write_rules(&seeds[0], &ids);
    seeds[1].serves("r299");

    let frozen = TcpListener::bind("127.0.0.1:0").unwrap();
    let socket = cluster.home.path().join("hot-restart").display().to_string();
    let mut node = Node::new(&cluster, "new", &token, &["--hot-restart", &socket]);
    let itself = format!("http://localhost:{}", node.peer.port());
    let frozen_url = format!("http://{}", frozen.local_addr().unwrap());
    let urls = [itself, frozen_url, seeds[0].url(), seeds[1].url()];
    node.flags.extend(["--seed".to_owned(), urls.join(",")]);
    node.restart();
    let name = node.provisional();
    assert_eq!(node.status().unwrap()["overrides"], 300, "they arrive with the ledger");

    let followed = eventually(WAIT, "it names its seed", || {
        let why = node.status()?["notFollowing"].as_str()?.to_owned();
        seeds
            .iter()
            .position(|seed| why.ends_with(&format!("receiving updates from seed {}", seed.url())))
    });
    drop(seeds.remove(followed));
    write_rules(&seeds[0], &["after-death".to_owned()]);
    node.serves("after-death");

    node.hot_restart();
    assert_eq!(node.provisional(), name);
    write_rules(&seeds[0], &["after-hot-restart".to_owned()]);
    node.serves("after-hot-restart");
    seeds.clear();
    node.restart();
    assert_eq!(node.provisional(), name, "from its disk, without any seed");
    node.serves("after-death");
    cluster.start_orchestrator();
    assert_eq!(node.member(), name);
}

#[test]
#[ignore = "slow"]
fn join_token_is_not_sent_to_untrusted_seed() {
    let [mut cluster, other] = [(); 2].map(|()| Cluster::start());
    let (member, foreign) = (seed(&cluster, "member"), seed(&other, "foreign"));
    let token = group_token(&cluster, &[]);
    let for_one_node = cluster.ok(&["join-token", "--id", "fra1"]);
    cluster.stop_orchestrator();

    let plain = TcpListener::bind("127.0.0.1:0").unwrap();
    let first = Node::start(&cluster, "first", &token, &["--seed", &member.url()]);
    let named = Node::start(&cluster, "named", &for_one_node, &["--seed", &member.url()]);
    let urls = [first.url(), foreign.url(), format!("http://{}", plain.local_addr().unwrap())];
    let second = Node::start(&cluster, "second", &token, &["--seed", &urls.join(",")]);
    std::thread::spawn(move || {
        for mut stream in plain.incoming().flatten() {
            let mut first_byte = [0];
            if stream.read_exact(&mut first_byte).is_ok() && first_byte == [0x16] {
                let _ = stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n");
                let _ = stream.read_to_end(&mut Vec::new());
            }
        }
    });

    first.provisional();
    for url in &urls[..2] {
        second.is_unready(&format!("seed {url}: the seed node has no certificate from this fleet"));
    }
    second.is_unready(&format!("seed {}: the server does not use TLS", urls[2]));

    assert!(!second.data.exists() && !foreign.log().contains("provisional join"));
    assert_eq!(get(first.peer, &token, SEED_PATHS[3]).0, 503, "a provisional node is no seed");
    named.is_unready("Connection refused");
}

#[test]
#[ignore = "slow"]
fn group_token_grants_access_only_to_seed_endpoints() {
    let cluster = Cluster::start();
    let seed = seed(&cluster, "seed");
    let token = group_token(&cluster, &["--from", "127.0.0.0/8"]);
    let refused = [
        (group_token(&cluster, &["--valid", "1ms"]), 403),
        (group_token(&cluster, &["--from", "192.0.2.0/24"]), 403),
        (group_token(&Cluster::start(), &[]), 401),
        (cluster.ok(&["join-token", "--id", "fra1"]), 401),
        (operator(&cluster), 401),
        (token[..token.len() - 2].to_owned(), 401),
    ];

    for path in SEED_PATHS {
        assert_eq!(get(seed.peer, &token, path).0, 200, "{path}");
        for (token, status) in &refused {
            assert_eq!(get(seed.peer, token, path).0, *status, "{path}");
        }
        let authorization = format!("Bearer {token}");
        let in_clear_text =
            http_with(seed.peer, "GET", path, &[("authorization", &authorization)], None);
        assert_eq!(in_clear_text.unwrap().status, 401, "{path}");
    }

    for path in ["/v1/seed/ledger", "/v1/seed/ledger?since=1", "/v1/seed/overrides?after=%"] {
        assert_eq!(get(seed.peer, &token, path).0, 400, "{path}");
    }

    for (method, path, cells) in crate::access::permissions::table() {
        let is_at_node =
            crate::access::permissions::ports(&cluster, seed.peer, &path).contains(&seed.peer);
        if is_at_node && !cells[0] && !path.starts_with("/v1/seed/") {
            let (status, ..) =
                ask(seed.peer, Some(&token), None, &method, &path.replace("{}", "a"));
            assert_eq!(status, 401, "{method} {path}");
        }
    }

    assert_eq!(seed.log().matches("provisional join request").count(), 1, "once a minute");
}

#[test]
#[ignore = "slow"]
fn seed_rejects_token_of_revoked_group() {
    let mut cluster = Cluster::start();
    let seed = seed(&cluster, "seed");
    let token = group_token(&cluster, &[]);
    let mut of_group = Node::start(&cluster, "of-group", &token, &[]);
    of_group.member();
    cluster.stop_orchestrator();
    let [mut at_seed, mut at_orchestrator] =
        ["a", "b"].map(|name| Node::start(&cluster, name, &token, &["--seed", &seed.url()]));
    at_seed.provisional();
    at_orchestrator.provisional();
    at_orchestrator.stop();

    // It must not see the orchestrator, so that it learns of the revocation from its seed.
    at_seed.process.as_ref().unwrap().signal("STOP");
    cluster.start_orchestrator();
    of_group.member();
    cluster.ok(&["revoke", "--group", "edge"]);
    eventually(WAIT, "the seed knows", || {
        (get(seed.peer, &token, SEED_PATHS[0]).0 == 403).then_some(())
    });
    at_orchestrator.flags.clear();
    at_orchestrator.restart();
    at_orchestrator.is_refused("the token was revoked");
    eventually(WAIT, "the revoked node has stored that", || {
        let membership = std::fs::read_to_string(of_group.data.join("membership")).ok()?;
        membership.contains("\"revoked\":true").then_some(())
    });
    cluster.stop_orchestrator();
    at_seed.process.as_ref().unwrap().signal("CONT");
    let cause = format!("seed {}: the token was revoked", seed.url());
    at_seed.is_refused(&cause);
    assert!(!at_seed.data.join("membership").exists(), "a restart would serve with it");
    let mut new = Node::start(&cluster, "new", &token, &["--seed", &seed.url()]);
    new.is_refused(&cause);
    assert!(!new.data.exists());

    // The revoked node was cut off before the record could reach it.
    of_group.restart();
    eventually(WAIT, "it is back", || of_group.status());
    for path in SEED_PATHS {
        assert_eq!(get(seed.peer, &token, path).0, 403, "{path}");
        assert_matches!(get(of_group.peer, &token, path).0, 403 | 503, "{path}");
    }
}

#[test]
#[ignore = "slow"]
fn seed_accepts_token_issued_before_key_rotation() {
    let mut cluster = Cluster::start();
    let seed = seed(&cluster, "seed");
    let token = group_token(&cluster, &[]);

    rotate_key(&mut cluster);
    cluster.ok(&["apply", "-f", &cluster.file("rule.json", &rule("rotated"))]);
    seed.serves("rotated");
    seed.logs("renewed this node's certificate");

    cluster.stop_orchestrator();
    let node = Node::start(&cluster, "new", &token, &["--seed", &seed.url()]);
    let name = node.provisional();
    node.serves("rotated");

    cluster.start_orchestrator();
    assert_eq!(node.member(), name);
}

#[test]
fn joining_node_logs_unreachable_seed() {
    let mut cluster = Cluster::start();
    let token = group_token(&cluster, &[]);
    cluster.stop_orchestrator();
    let absent = format!("http://{}", free_ports(1)[0]);
    let node = Node::start(&cluster, "new", &token, &["--seed", &absent]);
    node.logs("no seed node has admitted this node yet");
    node.logs(&format!("seed {absent}: "));
}
