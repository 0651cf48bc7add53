//! Nodes prove to each other that they have the cluster's token, and don't send it.

use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, Mutex};

use crate::harness::{
    DEADLINE, Process, eventually, free_ports, http_with, respond_rule, run, with_rules,
};

const TOKEN: &str = "0123456789abcdef0123456789abcdef";

struct Node {
    peer: SocketAddr,
    _process: Process,
}

impl Node {
    fn start(
        directory: &std::path::Path,
        (id, flags): (&str, &[&str]),
        seed: SocketAddr,
        peer: SocketAddr,
    ) -> Node {
        let token = directory.join("token");
        std::fs::write(&token, TOKEN).unwrap();
        let rules = directory.join("rules.yaml");
        std::fs::write(&rules, "id: first\ndata: { respond: {} }\n").unwrap();
        let (token, seed) = (token.display().to_string(), format!("http://{seed}"));
        let more = ["--token-file", &token, "--seed", &seed, "--traffic-threads", "1"];
        let more = [&more, flags].concat();
        let data = directory.join(id);
        let arguments = with_rules(id, (free_ports(1)[0], peer), &data, &rules, &more);
        Node { peer, _process: Process::start(&arguments) }
    }
}

const CHALLENGE: &str = "accept-signature: peer=(\"@method\" \"@authority\" \"@request-target\" \
                         \"content-digest\");keyid=\"challenge\";alg=\"hmac-sha256\";\
                         tag=\"tradewind-peer\"";

/// Responds to each request with a 401 that has `header`, and keeps every head that it reads.
fn record(listener: TcpListener, header: &'static str) -> Arc<Mutex<Vec<String>>> {
    let heads = Arc::new(Mutex::new(Vec::new()));
    let kept = heads.clone();
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let kept = kept.clone();
            std::thread::spawn(move || {
                let mut reader = BufReader::new(stream);
                let mut head = String::new();
                while reader.read_line(&mut head).is_ok_and(|read| read > 2) {}
                kept.lock().unwrap().push(head);
                let answer = format!(
                    "HTTP/1.1 401 Unauthorized\r\nconnection: close\r\n{header}\r\n\
                     content-length: 0\r\n\r\n"
                );
                let _ = reader.into_inner().write_all(answer.as_bytes());
            });
        }
    });
    heads
}

#[test]
fn peer_requests_are_signed_without_revealing_token() {
    let directory = tempfile::tempdir().unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let seed = listener.local_addr().unwrap();
    let heads = record(listener, CHALLENGE);
    let _node = Node::start(
        directory.path(),
        ("n1", &["--peer-auth", "compatible"]),
        seed,
        free_ports(1)[0],
    );

    eventually(DEADLINE, "the seed receives a signature", || {
        let heads = heads.lock().unwrap();
        heads.iter().any(|head| head.contains("signature: peer=:")).then_some(())
    });
    let heads = heads.lock().unwrap();
    assert!(heads.iter().all(|head| !head.contains(TOKEN)), "{heads:?}");
}

#[test]
fn check_names_peer_that_needs_advertised_address() {
    let directory = tempfile::tempdir().unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let seed = listener.local_addr().unwrap();
    let heads = record(listener, "x-tradewind-node: behind-nat");
    let node = Node::start(directory.path(), ("n1", &[]), seed, free_ports(1)[0]);
    let url = format!("http://{}", node.peer);
    let token = directory.path().join("token").display().to_string();

    let advice = format!("start behind-nat with --peer-advertise http://{seed}");
    eventually(DEADLINE, "check names the peer", || {
        let output = run(&["check", "--node", &url, "--token-file", &token]);
        String::from_utf8_lossy(&output.stdout).contains(&advice).then_some(())
    });

    eventually(DEADLINE, "the node asks again", || (heads.lock().unwrap().len() > 1).then_some(()));
    let heads = heads.lock().unwrap();
    assert!(heads.iter().all(|head| !head.contains(TOKEN)), "{heads:?}");
}

#[test]
fn nodes_with_shared_token_exchange_rules() {
    let directory = tempfile::tempdir().unwrap();
    let ports = free_ports(2);
    let nodes = [
        Node::start(directory.path(), ("n1", &["--peer-auth", "signed"]), ports[1], ports[0]),
        Node::start(directory.path(), ("n2", &[]), ports[0], ports[1]),
    ];

    let bearer = format!("Bearer {TOKEN}");
    let headers = [("authorization", bearer.as_str())];
    let path = "/v1/configuration/by-hand";
    eventually(DEADLINE, "a node takes a rule", || {
        let body = respond_rule("by-hand");
        http_with(nodes[0].peer, "POST", path, &headers, Some(&body))
            .filter(|answer| answer.status == 200)
    });
    eventually(DEADLINE, "the other one has it", || {
        http_with(nodes[1].peer, "GET", path, &headers, None).filter(|answer| answer.status == 200)
    });

    let post = |to: usize| {
        let from = nodes[1 - to].peer;
        let digest = format!("{{\"from\": \"http://{from}\", \"versions\": {{}}}}");
        let path = "/v1/configuration-update";
        http_with(nodes[to].peer, "POST", path, &headers, Some(&digest)).unwrap().status
    };
    assert_eq!(post(0), 401, "signed mode rejects a digest with a bearer token");
    assert_eq!(post(1), 200, "a node accepts it by default");

    let refused = http_with(nodes[1].peer, "GET", path, &[], None).unwrap();
    assert_eq!(refused.status, 401);
    assert!(refused.head.contains("accept-signature: peer=("), "{}", refused.head);
}
