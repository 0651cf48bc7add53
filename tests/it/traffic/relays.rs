//! A target that only its region reaches: an orchestrator, a node of that region, and one of another.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use crate::access::identity::Cluster;
use crate::harness::{Process, eventually, free_ports, http_with};
use crate::target::{response, serve};

const TIMEOUT: Duration = Duration::from_secs(20);

/// A target that answers each connection once, and counts them.
pub fn target() -> (SocketAddr, Arc<AtomicUsize>) {
    let served = Arc::<AtomicUsize>::default();
    let count = served.clone();
    let address = serve(move |_| {
        count.fetch_add(1, Relaxed);
        response(200, &[], "here")
    });
    (address, served)
}

/// Starts a node that joins; returns its traffic port.
fn join(cluster: &Cluster, name: &str, region: &str) -> (Process, SocketAddr) {
    let token = cluster.ok(&["join-token", "--id", name, "--region", region]);
    let ports = free_ports(3);
    let data = cluster.home.path().join(name);
    let [traffic, peer, relay] = [0, 1, 2].map(|at| ports[at].to_string());
    let arguments = [
        "node",
        "--data",
        data.to_str().unwrap(),
        "--join",
        &token,
        "--listen",
        &traffic,
        "--peer-listen",
        &peer,
        "--relay-listen",
        &relay,
    ];
    let process = Process::start(&arguments.map(str::to_owned));
    eventually(TIMEOUT, "the node follows", || cluster.live(name).then_some(()));
    (process, ports[0])
}

#[test]
fn node_uses_discovered_relay_until_revoked() {
    let cluster = Cluster::start();
    let (target, served) = target();
    let (_sin, near) = join(&cluster, "sin1", "sin");
    let (_fra, far) = join(&cluster, "fra1", "fra");
    let rule = format!(
        "id: shop\ndata:\n  match: {{ hosts: [shop.test] }}\n  targets:\n    \
         - {{ url: 'http://{target}', region: sin, via: region }}\n"
    );
    let file = cluster.home.path().join("shop.yaml");
    std::fs::write(&file, rule).unwrap();
    cluster.ok(&["apply", "-f", file.to_str().unwrap()]);

    let ask = |at| http_with(at, "GET", "/", &[("host", "shop.test")], None);
    for at in [near, far] {
        eventually(TIMEOUT, "the target answers", || {
            ask(at).filter(|answer| answer.status == 200 && answer.body == "here")
        });
    }

    let asked = served.load(Relaxed);
    let explained = cluster.ok(&["explain", "http://shop.test/", "--node", "fra1"]);
    assert!(explained.contains("over 1 relay "), "{explained}");
    assert_eq!(ask(far).unwrap().status, 200);
    assert_eq!(served.load(Relaxed), asked + 1);

    cluster.ok(&["revoke", "fra1"]);
    eventually(TIMEOUT, "the relay refuses the revoked node", || {
        ask(far).filter(|answer| answer.status != 200)
    });
    assert_eq!(ask(near).unwrap().status, 200);
}
