//! Which relays a node knows and uses when relays freeze, drain or are removed, and when the
//! orchestrator is away.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use serde_json::Value;

use crate::access::identity::Cluster;
use crate::harness::{Process, eventually, free_ports, http_with};
use crate::traffic::relays::target;

const TIMEOUT: Duration = Duration::from_secs(45);

/// A node whose region is the first three letters of its name. Those of `sin` are relays.
struct Node {
    arguments: Vec<String>,
    process: Option<Process>,
    traffic: SocketAddr,
    peer: SocketAddr,
    data: PathBuf,
    access_log: PathBuf,
}

impl Node {
    fn join(cluster: &Cluster, name: &str) -> Node {
        let token = cluster.ok(&["join-token", "--id", name, "--region", &name[..3]]);
        let ports = free_ports(3);
        let data = cluster.home.path().join(name);
        let access_log = data.with_extension("log");
        let mut arguments = vec![
            "node".to_owned(),
            format!("--data={}", data.display()),
            format!("--access-log={}", access_log.display()),
            format!("--join={token}"),
            format!("--listen={}", ports[0]),
            format!("--peer-listen={}", ports[1]),
            "--traffic-threads=1".to_owned(),
        ];
        if name.starts_with("sin") {
            arguments.push(format!("--relay-listen={}", ports[2]));
        }
        let process = Some(Process::start(&arguments));
        eventually(TIMEOUT, "the node follows", || cluster.live(name).then_some(()));
        Node { arguments, process, traffic: ports[0], peer: ports[1], data, access_log }
    }

    fn process(&self) -> &Process {
        self.process.as_ref().unwrap()
    }

    fn kill(&mut self) {
        self.process.take().unwrap().kill();
    }

    fn start(&mut self) {
        self.process = Some(Process::start(&self.arguments));
    }

    /// Sends a request. Returns the relay that passed it on, or none if it failed.
    fn relay_of_request(&self) -> Option<String> {
        static REQUESTS: AtomicUsize = AtomicUsize::new(0);
        let path = format!("/{}/end", REQUESTS.fetch_add(1, Relaxed));
        let answer = http_with(self.traffic, "GET", &path, &[("host", "shop.test")], None)?;
        if answer.status != 200 {
            return None;
        }
        let line: Value = eventually(TIMEOUT, "the request is logged", || {
            let log = std::fs::read_to_string(&self.access_log).ok()?;
            serde_json::from_str(log.lines().find(|line| line.contains(&path))?).ok()
        });
        Some(line["relay"].as_str().unwrap().to_owned())
    }

    /// Waits until requests go over this relay. None may fail meanwhile.
    fn moves_to(&self, relay: &str) {
        eventually(TIMEOUT, &format!("requests go over {relay}"), || {
            (self.relay_of_request().expect("no request fails") == relay).then_some(())
        });
    }

    /// Waits until these are the relays on its disk.
    fn stores(&self, expected: &[&str]) {
        eventually(TIMEOUT, &format!("the node stores {expected:?}"), || {
            let text = std::fs::read(self.data.join("relays.json")).ok()?;
            let stored: Vec<[String; 3]> = serde_json::from_slice(&text).ok()?;
            let mut names: Vec<&str> = stored.iter().map(|[_, name, _]| name.as_str()).collect();
            names.sort_unstable();
            (names == expected).then_some(())
        });
    }

    fn logs(&self, message: &str) {
        eventually(TIMEOUT, message, || self.process().log().contains(message).then_some(()));
    }
}

/// A cluster with the relays `sin1` and `sin2`, and `fra1`, which has probed both.
fn fleet() -> (Cluster, [Node; 2], Node) {
    let cluster = Cluster::start();
    let relays = ["sin1", "sin2"].map(|name| Node::join(&cluster, name));
    let fra = Node::join(&cluster, "fra1");
    let rule = format!(
        "id: shop\ndata:\n  match: {{ hosts: [shop.test] }}\n  targets:\n    \
         - {{ url: 'http://{}', region: sin, via: region }}\n",
        target().0
    );
    cluster.ok(&["apply", "-f", &cluster.file("shop.yaml", &rule), "--wait=all"]);
    eventually(TIMEOUT, "both relays have answered a probe", || {
        let reached = call(&cluster, &fra, "GET", "/v1/relays")?;
        (reached.as_array()?.len() == 2).then_some(())
    });
    (cluster, relays, fra)
}

/// Calls the peer port of a node as an operator.
fn call(cluster: &Cluster, node: &Node, method: &str, path: &str) -> Option<Value> {
    let token = std::fs::read_to_string(cluster.home.path().join("orchestrator/operator.token"));
    let bearer = format!("Bearer {}", token.unwrap().trim());
    let body = (method == "POST").then_some("{}");
    let answer = http_with(node.peer, method, path, &[("authorization", &bearer)], body)?;
    assert_eq!(answer.status, 200, "{answer:?}");
    Some(answer.json())
}

/// The relay that `fra` uses, and the other one, each with its name.
fn used_and_other<'a>(fra: &Node, relays: &'a [Node; 2]) -> [(&'static str, &'a Node); 2] {
    let mut named = [("sin1", &relays[0]), ("sin2", &relays[1])];
    if fra.relay_of_request().unwrap() == "sin2" {
        named.reverse();
    }
    named
}

#[test]
#[ignore = "slow"]
fn probes_detect_frozen_relay_and_its_recovery() {
    let (_cluster, relays, fra) = fleet();
    let [(used_name, used), (other_name, _)] = used_and_other(&fra, &relays);
    used.process().signal("STOP");
    fra.logs("relay is unreachable");
    assert_eq!(fra.relay_of_request().unwrap(), other_name);
    used.process().signal("CONT");
    fra.logs("relay is reachable again");
    fra.moves_to(used_name);
}

#[test]
#[ignore = "slow"]
fn drained_relay_is_used_only_as_last_resort() {
    let (mut cluster, relays, fra) = fleet();
    let [(used_name, used), (other_name, other)] = used_and_other(&fra, &relays);
    cluster.ok(&["drain", used_name]);
    fra.moves_to(other_name);
    cluster.ok(&["undrain", used_name]);
    fra.moves_to(used_name);

    cluster.stop_orchestrator();
    call(&cluster, used, "POST", "/v1/drain").unwrap();
    fra.moves_to(other_name);
    other.process().signal("KILL");
    fra.moves_to(used_name);
}

#[test]
#[ignore = "slow"]
fn wiped_node_discovers_relays_from_neighbours() {
    let (mut cluster, relays, mut fra) = fleet();
    cluster.stop_orchestrator();
    fra.kill();
    for entry in std::fs::read_dir(&fra.data).unwrap().flatten() {
        if entry.file_name() != "membership" {
            std::fs::remove_file(entry.path()).unwrap();
        }
    }
    fra.arguments.push(format!("--seed=http://{}", relays[0].peer));
    fra.start();
    eventually(TIMEOUT, "the target answers", || fra.relay_of_request());
    fra.stores(&["sin1", "sin2"]);
}

#[test]
fn node_drops_relay_forgotten_while_it_was_offline() {
    let (mut cluster, mut relays, mut fra) = fleet();
    fra.stores(&["sin1", "sin2"]);
    fra.kill();
    relays[1].kill();
    eventually(TIMEOUT, "sin2 is forgotten", || {
        cluster.run(&["forget", "sin2"]).status.success().then_some(())
    });
    cluster.stop_orchestrator();
    cluster.start_orchestrator();
    fra.start();
    fra.stores(&["sin1"]);
    relays[1].start();
    fra.stores(&["sin1", "sin2"]);
}

#[test]
#[ignore = "slow"]
fn revoked_relay_is_removed_until_it_rejoins() {
    let (cluster, mut relays, fra) = fleet();
    fra.stores(&["sin1", "sin2"]);
    cluster.ok(&["revoke", "sin2"]);
    fra.stores(&["sin1"]);
    fra.moves_to("sin1");
    relays[1].kill();
    let _joined_again = Node::join(&cluster, "sin2");
    fra.stores(&["sin1", "sin2"]);
}
