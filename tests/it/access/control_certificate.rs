//! curl can verify the control ports: with `--control-certificate`, or with the cluster's `ca.pem`.

use std::net::SocketAddr;
use std::path::Path;

use crate::access::identity::{Cluster, rule};
use crate::harness::{DEADLINE, Process, RulesNode, eventually, free_ports, isolated, run};

/// Writes a new self-signed certificate with its key.
fn write_certificate(file: &Path, name: &str) {
    let made = rcgen::generate_simple_self_signed([name.to_owned()]).unwrap();
    std::fs::write(file, made.cert.pem() + &made.signing_key.serialize_pem()).unwrap();
}

/// Whether curl gets the dashboard of this port under this name, while it trusts only this file.
fn verifies(at: SocketAddr, name: &str, trusted: &Path) -> bool {
    let mut curl = isolated("curl");
    curl.args(["-sf", "--noproxy", "*", "--connect-to", &format!("::{at}"), "--cacert"])
        .arg(trusted);
    curl.arg(format!("https://{name}/")).output().expect("curl is installed").status.success()
}

#[test]
#[ignore = "slow"]
fn custom_control_certificate_is_selected_by_server_name() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("ops.pem");
    write_certificate(&file, "ops.example");
    let mut cluster = Cluster::start_with(&["--control-certificate", file.to_str().unwrap()]);
    let ca = directory.path().join("ca.pem");
    std::fs::copy(cluster.home.path().join("orchestrator/ca.pem"), &ca).unwrap();
    cluster.stop_orchestrator();
    cluster.start_orchestrator();
    assert!(verifies(cluster.http, "ops.example", &file));
    assert!(!verifies(cluster.http, "ops.example", &ca));
    assert!(verifies(cluster.http, "localhost", &ca) && verifies(cluster.http, "127.0.0.1", &ca));

    for name in ["127.0.0.1", "*.ops.example"] {
        write_certificate(&file, name);
        let host = name.replace('*', "eu");
        eventually(DEADLINE, "it is reloaded", || {
            verifies(cluster.http, &host, &file).then_some(())
        });
    }
    let (_node, peer) = cluster.node("fra1", &cluster.ok(&["join-token", "--id", "fra1"]));
    eventually(DEADLINE, "fra1 follows", || cluster.live("fra1").then_some(()));
    assert!(verifies(peer, "node.tradewind.internal", &ca));
    assert!(!verifies(peer, "localhost", &ca), "a node must not pass for an orchestrator");
}

#[test]
#[ignore = "slow"]
fn node_certificate_includes_advertised_address_only_if_verified() {
    let cluster = Cluster::start();
    let (ca, data) =
        (cluster.home.path().join("orchestrator/ca.pem"), cluster.home.path().join("a"));
    let (token, ports) = (cluster.ok(&["join-token", "--id", "a"]), free_ports(2));
    let start = |advertised: &str| {
        let [traffic, peer] = [0, 1].map(|at| ports[at].to_string());
        let (data, advertised) =
            (data.to_str().unwrap(), format!("http://{advertised}:{}", ports[1].port()));
        let words = ["node", "--data", data, "--join", &token, "--listen", &traffic];
        let words =
            [&words[..], &["--peer-listen", &peer, "--peer-advertise", &advertised]].concat();
        Process::start(&words.into_iter().map(str::to_owned).collect::<Vec<_>>())
    };

    let node = start("127.0.0.9");
    eventually(DEADLINE, "it follows", || cluster.live("a").then_some(()));
    assert!(verifies(ports[1], "node.tradewind.internal", &ca));
    assert!(!verifies(ports[1], "127.0.0.9", &ca) && !verifies(ports[1], "127.0.0.1", &ca));
    node.terminate();

    // The same happens to a stored certificate that lacks the address.
    let _node = start("127.0.0.1");
    eventually(DEADLINE, "it is renewed", || verifies(ports[1], "127.0.0.1", &ca).then_some(()));
}

#[test]
fn standalone_node_requires_and_serves_configured_control_certificate() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("ops.pem");
    let flag = ["--control-certificate", file.to_str().unwrap()];
    let data = directory.path().to_str().unwrap();
    let refused = run(&[&["node", "--id", "a", "--data", data], &flag[..]].concat());
    let said = String::from_utf8_lossy(&refused.stderr);
    assert!(!refused.status.success() && said.contains("ops.pem"), "{said}");

    write_certificate(&file, "ops.example");
    let node = RulesNode::serving_with("a", &rule("a"), &flag, DEADLINE);
    assert!(verifies(node.peer, "ops.example", &file));
}
