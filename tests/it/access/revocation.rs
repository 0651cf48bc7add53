//! What `tokens` shows, what `revoke` says, and who gets in afterwards.

use std::net::SocketAddr;

use serde_json::Value;

use crate::access::identity::Cluster;
use crate::commands::clusters::all;
use crate::harness::{DEADLINE, eventually, http, http_with};

/// Runs a command line with a token.
fn with(cluster: &Cluster, token: &str, line: &str) -> String {
    let file = cluster.file("own.token", token);
    cluster.ok(&line.split(' ').chain(["--token-file", &file]).collect::<Vec<_>>())
}

fn wait_for_readiness(node: SocketAddr, text: &str) {
    eventually(DEADLINE, text, || {
        let body = http(node, "GET", "/readyz?verbose", None)?.body;
        body.contains(text).then_some(())
    });
}

#[test]
fn revoking_scoped_operator_revokes_tokens_it_issued() {
    let cluster = Cluster::start();
    let (_node, peer) = cluster.node("fra1", &cluster.ok(&["join-token", "--id", "fra1"]));
    let anna = cluster.ok(&["token", "anna", "--role", "operator"]);
    let lead = with(&cluster, &anna, "token lead --role operator --host shop.test --valid 1h");
    let spare = with(&cluster, &lead, "token spare --valid 365d");
    let namesake = with(&cluster, &lead, "token bert");
    let bert = with(&cluster, &anna, "token bert");
    let deploy = with(&cluster, &anna, "token deploy --role writer --pool prod/*");

    let listed: Vec<Value> = serde_json::from_str(&cluster.ok(&["tokens", "-o", "json"])).unwrap();
    let of = |holder: &str| listed.iter().find(|token| token["holder"] == holder).unwrap();
    assert_eq!(of("spare")["expires"], of("lead")["expires"]);
    assert_eq!([&of("spare")["issuer"], &of("spare")["hosts"][0]], ["lead", "shop.test"]);
    assert!(of("deploy")["hosts"][0].is_null() && of("deploy")["pools"][0] == "prod/*");
    let own = with(&cluster, &lead, "tokens");
    assert!(own.contains("spare") && !own.contains("deploy"), "{own}");
    eventually(DEADLINE, "each issue is logged", || {
        (cluster.log().matches("issued a token").count() == listed.len()).then_some(())
    });
    assert!(!format!("{listed:?}{}", cluster.log()).contains("tw1-"));

    let status_is = |token: &str, expected: u16| {
        let bearer = format!("Bearer {token}");
        eventually(DEADLINE, "the node agrees", || {
            let answer = http_with(peer, "GET", "/v1/status", &[("authorization", &bearer)], None)?;
            (answer.status == expected).then_some(())
        });
    };
    status_is(&spare, 200);
    let said = cluster.ok(&["revoke", "lead"]);
    assert!(said.contains("were also revoked") && said.contains("spare"), "{said}");
    status_is(&spare, 401);
    status_is(&namesake, 401);
    status_is(&bert, 200);
    status_is(&anna, 200);

    let misspelt = cluster.run(&["revoke", "ana"]);
    assert!(misspelt.status.success() && all(&misspelt).contains("similar names: anna"));
    let said = all(&cluster.run(&["revoke", "anna"]));
    assert!(
        said.contains("NOT revoked") && said.contains("deploy") && !said.contains("warning"),
        "{said}"
    );
    status_is(&anna, 401);
    status_is(&deploy, 200);
}

#[test]
fn revoke_with_drain_keeps_node_unready_until_it_rejoins() {
    const DRAINED: &str = "[-] service: this node was revoked";
    let mut cluster = Cluster::start();
    let token = cluster.ok(&["join-token", "--id", "fra1"]);
    let (node, peer) = cluster.node("fra1", &token);
    wait_for_readiness(peer, "\nready");
    cluster.ok(&["revoke", "fra1"]);
    wait_for_readiness(peer, "an operator revoked");
    wait_for_readiness(peer, "\nready");
    eventually(DEADLINE, "check knows why the node has no stream", || {
        let checked = cluster.run(&["check"]);
        let said = String::from_utf8_lossy(&checked.stdout).into_owned();
        (checked.status.success() && said.contains("the node was revoked")).then_some(())
    });
    cluster.ok(&["forget", "fra1"]);
    assert!(cluster.ok(&["revoke", "fra1", "--drain"]).contains("the certificate of node fra1"));
    wait_for_readiness(peer, DRAINED);
    let undrained = cluster.run(&["undrain", "fra1", "--node", &format!("http://{peer}")]);
    let said = String::from_utf8_lossy(&undrained.stderr);
    assert!(!undrained.status.success() && said.contains("cannot undrain"), "{said}");

    let membership = cluster.home.path().join("fra1/membership");
    eventually(DEADLINE, "the node has stored it", || {
        std::fs::read_to_string(&membership).ok()?.contains("drained").then_some(())
    });
    cluster.stop_orchestrator();
    node.kill();
    let (node, peer) = cluster.node("fra1", &token);
    wait_for_readiness(peer, DRAINED);

    node.kill();
    cluster.start_orchestrator();
    let (_node, peer) = cluster.node("fra1", &cluster.ok(&["join-token", "--id", "fra1"]));
    wait_for_readiness(peer, "\nready");
}
