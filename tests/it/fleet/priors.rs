//! What a node knows of targets before it has sent anything there: what its peer has measured.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use crate::harness::{DEADLINE, Process, eventually, free_ports, http, with_rules};
use crate::target::{response, serve};

/// A target that answers everything.
fn target() -> SocketAddr {
    serve(|_| response(200, &[], ""))
}

fn node(id: &str, directory: &Path, ports: &[SocketAddr], seed: Option<SocketAddr>) -> Process {
    let seed = seed.map(|seed| format!("http://{seed}"));
    let more: Vec<&str> = seed.iter().flat_map(|seed| ["--seed", seed]).collect();
    let (data, rules) = (directory.join(id), directory.join("rules.yaml"));
    Process::start(&with_rules(id, (ports[0], ports[1]), &data, &rules, &more))
}

/// Where the numbers of each target come from, if there are any.
fn sources(peer_port: SocketAddr) -> Option<Vec<(String, String)>> {
    let info = http(peer_port, "GET", "/v1/latency-info", None)?.json();
    let rows = info["targets"].as_object()?.iter();
    Some(rows.map(|(name, row)| (name.clone(), row["source"].to_string())).collect())
}

#[test]
fn new_node_learns_target_latencies_from_peer() {
    let directory = tempfile::tempdir().unwrap();
    let ports = free_ports(4);
    let target = target();
    let rule = format!("id: one\ndata: {{ targets: [{{ url: \"http://{target}\" }}] }}\n");
    std::fs::write(directory.path().join("rules.yaml"), rule).unwrap();
    let _first = node("first", directory.path(), &ports[..2], None);
    let long = Duration::from_secs(20);
    eventually(long, "the first node has measured one target", || {
        http(ports[0], "GET", "/", None).filter(|answer| answer.status == 200)
    });

    let _second = node("second", directory.path(), &ports[2..], Some(ports[1]));
    eventually(long, "the second node is ready", || {
        http(ports[3], "GET", "/readyz", None).filter(|answer| answer.status == 200)
    });
    let known = [(format!("http://{target}"), "\"peer\"".to_string())];
    eventually(DEADLINE, "the second node knows what the first one has measured", || {
        (sources(ports[3])? == known).then_some(())
    });
    for (url, count) in
        [(format!("http://{target}"), 1), ("http://%5B::1%5D:1%20via%20sin".into(), 0)]
    {
        let info = http(ports[1], "GET", &format!("/v1/latency-info?target={url}"), None).unwrap();
        assert_eq!(info.json()["targets"].as_object().unwrap().len(), count, "{url}");
    }
}
