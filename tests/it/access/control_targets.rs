//! Rules cannot forward traffic to control ports of the fleet.

use std::io::Read;
use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::SeqCst;

use crate::harness::{DEADLINE, RulesNode, eventually, http};

#[test]
fn node_never_proxies_to_orchestrator_port() {
    // It counts proxied requests; the node itself speaks HTTP/2 there.
    let orchestrator = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = orchestrator.local_addr().unwrap().port();
    let proxied = Arc::new(AtomicUsize::new(0));
    let count = proxied.clone();
    std::thread::spawn(move || {
        for stream in orchestrator.incoming() {
            let mut start = [0; 4];
            if stream.unwrap().read_exact(&mut start).is_ok() && start == *b"GET " {
                count.fetch_add(1, SeqCst);
            }
        }
    });

    let rules = format!(
        "id: named\ndata: {{ targets: [{{ url: \"http://localhost:{port}\" }}] }}\n---\n\
         id: literal\ndata: {{ match: {{ any: [{{ path: {{ prefix: /literal }} }}] }}, \
         targets: [{{ url: \"http://127.0.0.1:{port}\" }}] }}\n---\n\
         id: pool\ndata: {{ pool: {{ name: control }}, \
         targets: [{{ url: \"http://127.0.0.1:{port}\" }}] }}\n---\n\
         id: pooled\ndata: {{ match: {{ any: [{{ path: {{ prefix: /pooled }} }}] }}, \
         targets: [{{ pool: control }}] }}\n"
    );
    let url = format!("http://127.0.0.1:{port}");
    let node =
        RulesNode::start("edge", &rules, &["--traffic-threads", "1", "--orchestrator", &url]);

    let answer = eventually(DEADLINE, "the node answers", || http(node.traffic, "GET", "/", None));
    assert!([502, 503].contains(&answer.status), "{answer:?}");

    let status = http(node.peer, "GET", "/v1/status", None).unwrap().json();
    let rejected = status["rejected"].to_string();
    assert!(rejected.contains("a control port of this fleet"), "{status}");
    assert!(!rejected.contains("pool"), "{status}");

    let answer = http(node.traffic, "GET", "/pooled", None).unwrap();
    assert!([502, 503].contains(&answer.status), "{answer:?}");
    assert_eq!(proxied.load(SeqCst), 0);
}
