//! The token of a group after the cluster key was replaced.

use serde_json::{Value, json};

use super::node::{Node, WAIT, group_token};
use super::rotate_key;
use crate::access::identity::Cluster;
use crate::harness::eventually;

const RETIRED: &str = "was signed by a retired cluster key";

fn users_of_previous_keys(cluster: &Cluster) -> Value {
    let keys: Value = serde_json::from_str(&cluster.ok(&["keys", "-o", "json"])).unwrap();
    keys["usersOfFormerKeys"].clone()
}

fn wait_for_check(cluster: &Cluster, code: i32, names_the_token: bool) {
    eventually(WAIT, "the verdict of check", || {
        let output = cluster.run(&["check"]);
        let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        let is_reported = said
            .lines()
            .any(|line| line.contains("the token of group edge") && line.contains(RETIRED));
        (output.status.code() == Some(code) && is_reported == names_the_token).then_some(())
    });
}

/// A group with a lost node, and a running one that has renewed with the previous key's token.
/// The orchestrator has not seen that token since it started.
fn after_a_rotation() -> (Cluster, Node) {
    let mut cluster = Cluster::start();
    let token = group_token(&cluster, &[]);
    let [running, mut lost] = ["a", "b"].map(|name| Node::start(&cluster, name, &token, &[]));
    let [name, _] = [&running, &lost].map(Node::member);
    lost.stop();
    assert_eq!(users_of_previous_keys(&cluster), json!([]));
    rotate_key(&mut cluster);
    running.logs("renewed this node's certificate");
    cluster.stop_orchestrator();
    cluster.start_orchestrator();
    eventually(WAIT, "only the group is listed", || {
        (cluster.live(&name) && users_of_previous_keys(&cluster) == json!(["group edge"]))
            .then_some(())
    });
    (cluster, running)
}

#[test]
fn retiring_keys_is_refused_until_group_token_is_replaced() {
    let (cluster, running) = after_a_rotation();
    let refused = cluster.run(&["keys", "retire"]);
    let said = String::from_utf8_lossy(&refused.stderr);
    assert!(!refused.status.success() && said.contains("group edge"), "{said}");
    running.replace_token(&group_token(&cluster, &[]));
    eventually(WAIT, "the lost node does not count", || {
        cluster.run(&["keys", "retire"]).status.success().then_some(())
    });
    wait_for_check(&cluster, 0, false);
}

#[test]
#[ignore = "slow"]
fn check_fails_when_group_token_uses_retired_key() {
    let (cluster, running) = after_a_rotation();
    wait_for_check(&cluster, 0, false);
    cluster.ok(&["keys", "retire", "--yes"]);
    wait_for_check(&cluster, 3, true);
    running.replace_token(&group_token(&cluster, &[]));
    wait_for_check(&cluster, 0, false);
}
