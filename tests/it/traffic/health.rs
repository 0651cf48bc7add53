//! Active health checks of a real node: which targets it probes or avoids, and what it reports.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::time::{Duration, Instant};

use tonic_health::ServingStatus;

use crate::harness::{RulesNode, eventually, http};

/// A target that says who it is, and on /healthz how it is.
struct Target {
    address: SocketAddr,
    well: Arc<AtomicBool>,
    /// Whether it takes probes and does not answer them.
    silent: Arc<AtomicBool>,
    probes: Arc<AtomicUsize>,
    requests: Arc<AtomicUsize>,
}

impl Target {
    fn start() -> Target {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let target = Target {
            address: listener.local_addr().unwrap(),
            well: Arc::new(AtomicBool::new(true)),
            silent: Arc::default(),
            probes: Arc::default(),
            requests: Arc::default(),
        };
        let (well, silent) = (target.well.clone(), target.silent.clone());
        let (probes, requests) = (target.probes.clone(), target.requests.clone());
        std::thread::spawn(move || {
            let mut held = Vec::new();
            for mut stream in listener.incoming().flatten() {
                let mut head = [0u8; 2048];
                let read = stream.read(&mut head).unwrap_or(0);
                let probed = head[..read].starts_with(b"GET /healthz ");
                let counter = if probed { &probes } else { &requests };
                counter.fetch_add(usize::from(read > 0), SeqCst);
                if probed && silent.load(SeqCst) {
                    held.push(stream);
                    continue;
                }
                let status = if probed && !well.load(SeqCst) { "500 Ill" } else { "200 OK" };
                let answer =
                    format!("HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: 0\r\n\r\n");
                // The client may have closed the connection.
                let _ = stream.write_all(answer.as_bytes());
            }
        });
        target
    }

    fn stop_responding(&self) {
        self.silent.store(true, SeqCst);
    }

    fn set_healthy(&self, well: bool) {
        self.well.store(well, SeqCst);
    }
}

/// A node with rules from a file.
struct Node(RulesNode);

impl Node {
    fn start(rules: &str) -> Node {
        Node(RulesNode::start("checks", rules, &[]))
    }

    fn status(&self, path: &str) -> Option<u16> {
        http(self.0.traffic, "GET", path, None).map(|answer| answer.status)
    }

    /// Waits until the metrics say how a target is.
    fn wait_for_health(&self, target: &str, check: &str, well: bool) {
        let line = format!(
            "tradewind_target_healthy{{target=\"{target}\",check=\"{check}\"}} {}",
            u8::from(well)
        );
        eventually(TIMEOUT, &line, || {
            let metrics = http(self.0.peer, "GET", "/metrics", None)?.body;
            metrics.contains(&line).then_some(())
        });
    }
}

#[test]
#[ignore = "slow"]
fn unhealthy_target_gets_no_traffic_until_it_recovers() {
    let (one, other) = (Target::start(), Target::start());
    let node = Node::start(&format!(
        "id: one\ndata:\n  targets: [{{ url: \"http://{}\" }}, {{ url: \"http://{}\" }}]\n  \
         balance: {{ policy: round_robin }}\n  \
         health: {{ active: {{ path: /healthz, interval: 2s, timeout: 2s }} }}\n",
        one.address, other.address
    ));

    let status = || node.status("/");
    let wait_for_health = |target: &Target, well| {
        node.wait_for_health(&format!("http://{}", target.address), "/healthz", well);
    };

    eventually(TIMEOUT, "both are asked", || {
        (one.probes.load(SeqCst) > 0 && other.probes.load(SeqCst) > 0).then_some(())
    });
    assert_eq!(status(), Some(200));

    one.set_healthy(false);
    wait_for_health(&one, false);
    let before = one.requests.load(SeqCst);
    for _ in 0..20 {
        assert_eq!(status(), Some(200));
    }
    assert_eq!(one.requests.load(SeqCst), before, "left alone");

    other.set_healthy(false);
    wait_for_health(&other, false);
    assert_eq!(status(), Some(503), "all are down: no target is tried in vain");

    one.set_healthy(true);
    wait_for_health(&one, true);
    assert_eq!(status(), Some(200), "found again");
}

#[test]
fn grpc_health_check_follows_service_status() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let (reporter, service) = tonic_health::server::health_reporter();
    let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).unwrap();
    let address = listener.local_addr().unwrap();
    let is = |name: &str, status| runtime.block_on(reporter.set_service_status(name, status));
    is("shop.v1.Cart", ServingStatus::Serving);
    let incoming = tokio_stream::wrappers::TcpListenerStream::new(listener);
    let server = tonic::transport::Server::builder().add_service(service);
    runtime.spawn(server.serve_with_incoming(incoming));

    let rule = |id: &str, check: &str| {
        format!(
            "id: {id}\ndata:\n  match: {{ any: [{{ path: {{ prefix: /{id} }} }}] }}\n  \
             targets: [{{ url: \"h2c://{address}\" }}]\n  \
             health: {{ active: {{ grpc: {check}, interval: 1s, timeout: 1s }} }}\n---\n"
        )
    };
    let cart = rule("cart", "{ service: shop.v1.Cart }");
    let node = Node::start(&(cart + &rule("none", "{ service: shop.v1.None }")));
    let target = format!("h2c://{address}");

    node.wait_for_health(&target, "grpc:shop.v1.Cart", true);
    node.wait_for_health(&target, "grpc:shop.v1.None", false);
    assert_eq!(node.status("/none"), Some(503), "nobody knows this service");
    // Any status but 503 shows that the request reached the server.
    assert_ne!(node.status("/cart"), Some(503));

    is("shop.v1.Cart", ServingStatus::NotServing);
    node.wait_for_health(&target, "grpc:shop.v1.Cart", false);
    assert_eq!(node.status("/cart"), Some(503));
    is("shop.v1.Cart", ServingStatus::Serving);
    node.wait_for_health(&target, "grpc:shop.v1.Cart", true);
}

#[test]
fn tcp_health_check_fails_when_connection_is_refused() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let target = format!("http://{}", listener.local_addr().unwrap());
    let node = Node::start(&format!(
        "id: one\ndata:\n  targets: [{{ url: \"{target}\" }}]\n  \
         health: {{ active: {{ tcp: true, interval: 1s, timeout: 1s }} }}\n"
    ));
    node.wait_for_health(&target, "tcp", true);
    drop(listener);
    node.wait_for_health(&target, "tcp", false);
    assert_eq!(node.status("/"), Some(503));
}

/// A node checks its targets before it forwards the first request.
#[test]
fn startup_waits_briefly_for_first_health_checks() {
    let (well, ill) = (Target::start(), Target::start());
    ill.stop_responding();
    let rule = |timeout: &str| {
        format!(
            "id: one\ndata:\n  targets: [{{ url: \"http://{}\" }}, {{ url: \"http://{}\" }}]\n  \
             balance: {{ policy: round_robin }}\n  \
             health: {{ active: {{ path: /healthz, interval: 30s, timeout: {timeout} }} }}\n",
            ill.address, well.address
        )
    };

    let node = Node::start(&rule("1s"));
    let answers = || eventually(TIMEOUT, "the node serves", || node.status("/"));
    for _ in 0..10 {
        assert_eq!(answers(), 200);
    }
    assert_eq!((well.requests.load(SeqCst), ill.requests.load(SeqCst)), (10, 0));

    drop(node);
    let begun = Instant::now();
    let hasty = Node::start(&rule("30s"));
    eventually(TIMEOUT, "the node serves", || hasty.status("/"));
    assert!(begun.elapsed() < Duration::from_secs(20), "not for as long as a probe may take");
}

const TIMEOUT: Duration = Duration::from_mins(1);
