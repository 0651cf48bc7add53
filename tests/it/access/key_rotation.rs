//! Nodes keep their rules and follow the orchestrator after any number of key rotations, whenever they
//! restart and whenever they joined.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use crate::access::identity::{Cluster, rule};
use crate::harness::{Process, eventually, free_ports, http, http_with, ok, respond_rule};

/// Nodes spread the renewal of their certificates over ten seconds.
const WAIT: Duration = Duration::from_secs(40);

struct Node {
    arguments: Vec<String>,
    data: PathBuf,
    traffic: SocketAddr,
    peer: SocketAddr,
    process: Option<Process>,
}

impl Node {
    fn join(cluster: &Cluster, name: &str) -> Node {
        let token = cluster.ok(&["join-token", "--id", name]);
        let (ports, data) = (free_ports(2), cluster.home.path().join(name));
        let (traffic, peer) = (ports[0], ports[1]);
        let arguments = format!(
            "node --join {token} --listen {traffic} --peer-listen {peer} --drain-delay 0s \
             --traffic-threads 1 --data"
        );
        let mut arguments: Vec<String> = arguments.split(' ').map(str::to_owned).collect();
        arguments.push(data.display().to_string());
        let mut node = Node { arguments, data, traffic, peer, process: None };
        node.restart();
        // The caller may stop the orchestrator next.
        eventually(WAIT, "the node joins", || cluster.live(name).then_some(()));
        node
    }

    fn stop(&mut self) {
        if let Some(process) = self.process.take() {
            assert_eq!(process.terminate(), Some(0));
        }
    }

    fn restart(&mut self) {
        self.stop();
        self.process = Some(Process::start(&self.arguments));
    }

    fn serves(&self, rule: &str) {
        eventually(WAIT, &format!("{} serves {rule}", self.data.display()), || {
            http(self.traffic, "GET", &format!("/{rule}"), None).filter(|it| it.body == rule)
        });
        assert!(!self.data.join("node.redb.damaged-1").exists());
    }

    fn cluster_key(&self) -> String {
        let membership = std::fs::read(self.data.join("membership")).unwrap();
        let membership: serde_json::Value = serde_json::from_slice(&membership).unwrap();
        membership["cluster_key"].as_str().unwrap().to_owned()
    }

    fn status(&self, token: &str, method: &str, path: &str, body: Option<&str>) -> u16 {
        let authorization = [("authorization", &*format!("Bearer {token}"))];
        http_with(self.peer, method, path, &authorization, body).unwrap().status
    }
}

/// Returns the new key.
fn rotate(cluster: &Cluster) -> String {
    let data = cluster.home.path().join("orchestrator").display().to_string();
    ok(&["keys", "rotate", "--data", &data]);
    ok(&["orchestrator", "keys", "--data", &data]).trim().to_owned()
}

fn write(cluster: &Cluster, id: &str) {
    cluster.ok(&["apply", "-f", &cluster.file("rule.json", &rule(id))]);
}

#[test]
#[ignore = "slow"]
fn node_counts_as_user_of_previous_key_until_renewal_is_stored() {
    let mut cluster = Cluster::start();
    let node = Node::join(&cluster, "a");
    let obstacle = node.data.join("membership.new");
    std::fs::create_dir(&obstacle).unwrap();
    cluster.stop_orchestrator();
    let key = rotate(&cluster);
    cluster.start_orchestrator();
    let is_listed = || cluster.ok(&["keys"]).contains("node a");

    eventually(WAIT, "the node reports the failed write", || {
        cluster.ok(&["status"]).contains("membership").then_some(())
    });
    assert!(is_listed());

    std::fs::remove_dir(&obstacle).unwrap();
    eventually(WAIT, "the node shows its new certificate", || (!is_listed()).then_some(()));
    assert_eq!(node.cluster_key(), key);
}

#[test]
#[ignore = "slow"]
fn nodes_keep_serving_across_repeated_key_rotations() {
    let mut cluster = Cluster::start();
    let (mut restarting, mut away) = (Node::join(&cluster, "a"), Node::join(&cluster, "b"));
    write(&cluster, "rule-0");
    away.serves("rule-0");
    away.stop();
    cluster.stop_orchestrator();
    for rule in ["rule-1", "rule-2", "rule-3"] {
        let key = rotate(&cluster);
        cluster.start_orchestrator();
        write(&cluster, rule);
        restarting.serves(rule);
        // Mostly before it has a certificate of the new key.
        restarting.restart();
        restarting.serves(rule);
        eventually(WAIT, "it renews", || (restarting.cluster_key() == key).then_some(()));
        cluster.stop_orchestrator();
        restarting.restart();
        restarting.serves(rule);
    }

    cluster.start_orchestrator();
    away.restart();
    let mut nodes = [restarting, away, Node::join(&cluster, "late")];
    write(&cluster, "rule-4");
    nodes.iter().for_each(|node| node.serves("rule-4"));
    cluster.stop_orchestrator();
    nodes.iter_mut().for_each(Node::restart);
    nodes.iter().for_each(|node| node.serves("rule-4"));
}

#[test]
#[ignore = "slow"]
fn restarted_node_accepts_old_key_until_retired() {
    let mut cluster = Cluster::start();
    let mut node = Node::join(&cluster, "a");
    let previous = cluster.ok(&["token", "anna", "--role", "writer"]);
    cluster.stop_orchestrator();
    let key = rotate(&cluster);
    cluster.start_orchestrator();
    eventually(WAIT, "it renews", || (node.cluster_key() == key).then_some(()));
    write(&cluster, "rule-1");
    node.serves("rule-1");

    // A rule that is written during an outage is signed with the previous key's token.
    cluster.stop_orchestrator();
    node.restart();
    node.serves("rule-1");
    let rule = respond_rule("by-hand");
    assert_eq!(node.status(&previous, "POST", "/v1/configuration/by-hand", Some(&rule)) / 100, 2);
    node.restart();
    node.serves("by-hand");

    cluster.start_orchestrator();
    eventually(WAIT, "the rule is adopted", || {
        cluster.ok(&["rule", "list"]).contains("by-hand").then_some(())
    });
    let is_reported = || cluster.ok(&["status"]).contains("the credentials of writer anna");
    cluster.ok(&["rule", "list", "--token-file", &cluster.file("previous.token", &previous)]);
    eventually(WAIT, "the previous token is reported", || is_reported().then_some(()));
    cluster.ok(&["keys", "retire", "--yes"]);
    eventually(WAIT, "the notice ends", || (!is_reported()).then_some(()));
    write(&cluster, "rule-2");
    node.serves("rule-2");
    cluster.stop_orchestrator();
    node.restart();
    node.serves("rule-2");
    assert_eq!(node.status(&previous, "GET", "/v1/status", None), 401);
}

#[test]
fn restarted_orchestrator_rejects_certificate_from_retired_key() {
    let mut cluster = Cluster::start();
    let mut node = Node::join(&cluster, "a");
    write(&cluster, "rule-0");
    node.serves("rule-0");
    node.stop();
    let previous = node.cluster_key();
    cluster.stop_orchestrator();
    rotate(&cluster);
    cluster.start_orchestrator();
    cluster.ok(&["keys", "retire", "--yes"]);
    write(&cluster, "rule-1");
    cluster.stop_orchestrator();

    cluster.start_orchestrator();
    node.restart();
    let log = || node.process.as_ref().unwrap().log();
    eventually(WAIT, "the node is told why", || log().contains("retired its").then_some(()));
    assert!(!cluster.live("a") && node.cluster_key() == previous);
    assert_eq!(http(node.traffic, "GET", "/rule-1", None).unwrap().status, 404);
}
