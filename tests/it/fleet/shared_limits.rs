//! Rate limits that the fleet shares: what a client has used at one node counts at the others.

use std::time::Duration;

use crate::harness::{Fleet, eventually, http, http_with, ok};

const TIMEOUT: Duration = Duration::from_secs(20);

#[test]
fn rate_limit_is_shared_across_fleet() {
    let mut fleet = Fleet::start(3);
    let rule = "id: api\ndata:\n  match: { hosts: [api] }\n  respond: {}\n  filters:\n    \
                - rateLimit: { rate: 60/h, burst: 20, scope: fleet, key: { header: x-key } }\n";
    let rules = fleet.rules_file("api.yaml", rule);
    ok(&["apply", "-f", &rules, "--wait=all", "--orchestrator", &fleet.url()]);

    let status = |node: usize, key: &str| {
        let headers = [("host", "api"), ("x-key", key)];
        http_with(fleet.nodes[node].traffic, "GET", "/", &headers, None).unwrap().status
    };
    let use_up = |key: &str| {
        let passed = (0..30).filter(|_| status(0, key) == 200).count();
        assert_eq!(passed, 20);
        for node in [1, 2] {
            eventually(TIMEOUT, "the others have heard of it", || {
                (status(node, key) == 429).then_some(())
            });
        }
        assert_eq!(status(1, "another"), 200);
    };

    use_up("first");

    // Without an orchestrator, neighbours exchange usage directly.
    fleet.orchestrator.take().unwrap().kill();
    eventually(TIMEOUT, "the nodes have noticed", || {
        let follows = fleet
            .nodes
            .iter()
            .any(|node| node.status().is_none_or(|status| status["feed"] == "live"));
        (!follows).then_some(())
    });
    use_up("second");
}

#[test]
fn restarted_and_new_nodes_restore_rate_limit_usage() {
    let mut fleet = Fleet::start(2);
    let rule = |scope: &str| {
        format!(
            "id: {scope}\ndata:\n  match: {{ hosts: [{scope}] }}\n  respond: {{}}\n  filters:\n    \
             - rateLimit: {{ rate: 20/day, scope: {scope} }}\n"
        )
    };
    let rules = fleet.rules_file("limits.yaml", &[rule("node"), rule("fleet")].join("---\n"));
    ok(&["apply", "-f", &rules, "--wait=all", "--orchestrator", &fleet.url()]);
    let [first, second] = [0, 1].map(|node| fleet.nodes[node].traffic);
    let status = |at, host| Some(http_with(at, "GET", "/", &[("host", host)], None)?.status);
    for host in ["node", "fleet"] {
        assert_eq!((0..22).filter(|_| status(first, host) == Some(200)).count(), 20);
    }
    let metrics = http(fleet.nodes[0].peer, "GET", "/metrics", None).unwrap().body;
    let refusals = "tradewind_rate_limited_requests_total{rule=\"fleet\",dry_run=\"false\"} 2\n";
    assert!(metrics.contains(refusals), "{metrics}");

    // Without the other node, only the disk remembers.
    fleet.nodes[1].kill();
    assert_eq!(fleet.nodes[0].process.take().unwrap().terminate(), Some(0));
    fleet.nodes[0].start();
    for host in ["node", "fleet"] {
        assert_eq!(eventually(TIMEOUT, "the node serves", || status(first, host)), 429, "{host}");
    }

    std::fs::remove_dir_all(&fleet.nodes[1].data).unwrap();
    fleet.nodes[1].start();
    eventually(TIMEOUT, "the new node has copied the levels of its neighbour", || {
        let levels = http(fleet.nodes[1].peer, "GET", "/v1/usage", None)?.body;
        // Without a bucket, the response is shorter than a bucket's id.
        (levels.chars().count() > 16 && status(second, "node") == Some(200)).then_some(())
    });
    assert_eq!(status(second, "fleet"), Some(429));
}
