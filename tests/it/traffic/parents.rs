//! Parents of the cache in a real fleet: one request at the target, and parents that fail or are revoked.

use std::io::Write;
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, RwLock};
use std::time::Duration;

use crate::access::identity::Cluster;
use crate::harness::{HttpResponse, Process, eventually, free_ports, http_with, read_response};
use crate::target::{response, serve};

const TIMEOUT: Duration = Duration::from_secs(45);

/// A target whose body is the number of requests that it has had for the path.
struct Target {
    address: SocketAddr,
    paths: Arc<Mutex<Vec<String>>>,
    /// The target does not respond while this is locked for writing.
    gate: Arc<RwLock<()>>,
}

/// A node whose region is the first three letters of its name.
struct Node {
    name: &'static str,
    arguments: Vec<String>,
    process: Process,
    traffic: SocketAddr,
    data: PathBuf,
}

impl Target {
    fn start() -> Target {
        let paths = Arc::<Mutex<Vec<String>>>::default();
        let gate = Arc::<RwLock<()>>::default();
        let (noted, passage) = (paths.clone(), gate.clone());
        let address = serve(move |head| {
            let path = head.split(' ').nth(1).unwrap();
            noted.lock().unwrap().push(path.to_owned());
            let count = noted.lock().unwrap().iter().filter(|it| *it == path).count();
            drop(passage.read());
            response(200, &["cache-control: max-age=600", "cache-tag: all"], &count.to_string())
        });
        Target { address, paths, gate }
    }

    fn requests(&self, path: &str) -> usize {
        self.paths.lock().unwrap().iter().filter(|it| *it == path).count()
    }
}

impl Node {
    fn join(cluster: &Cluster, name: &'static str, is_relay: bool) -> Node {
        let token = cluster.ok(&["join-token", "--id", name, "--region", &name[..3]]);
        let (ports, data) = (free_ports(3), cluster.home.path().join(name));
        let mut arguments = vec![
            "node".to_owned(),
            format!("--data={}", data.display()),
            format!("--join={token}"),
            format!("--listen={}", ports[0]),
            format!("--peer-listen={}", ports[1]),
            "--traffic-threads=2".to_owned(),
        ];
        if is_relay {
            arguments.push(format!("--relay-listen={}", ports[2]));
        }
        let process = Process::start(&arguments);
        Node { name, arguments, process, traffic: ports[0], data }
    }

    fn try_get(&self, path: &str) -> Option<HttpResponse> {
        let answer = http_with(self.traffic, "GET", path, &[("host", "shop.test")], None);
        answer.filter(|answer| answer.status == 200)
    }

    fn get(&self, path: &str) -> HttpResponse {
        self.try_get(path).expect("no request fails")
    }

    fn stores_parents(&self, count: usize) {
        eventually(TIMEOUT, &format!("{} stores {count} parents", self.name), || {
            let text = std::fs::read_to_string(self.data.join("parents.json")).ok()?;
            (text.matches("\"node\"").count() == count).then_some(())
        });
    }

    /// Requests new paths until one goes over this parent; returns that path.
    fn path_over(&self, parent: &str, prefix: &str) -> String {
        let mut paths = (0..).map(|number| format!("{prefix}/{number}"));
        eventually(TIMEOUT, &format!("{} uses {parent}", self.name), || {
            let path = paths.next()?;
            (caches(&self.try_get(&path)?) == [parent, self.name]).then_some(path)
        })
    }
}

/// The caches that `Cache-Status` names, the one nearest to the target first.
fn caches(answer: &HttpResponse) -> Vec<&str> {
    let values = answer.head.lines().filter_map(|line| line.strip_prefix("cache-status: "));
    values.flat_map(|value| value.split(',')).filter_map(|it| it.split('"').nth(1)).collect()
}

/// The parents `fra1` and `fra2`, the other nodes `fra3` and `sin1`, and a rule for a target in `fra`.
fn fleet() -> (Cluster, Target, [Node; 4]) {
    let (cluster, target) = (Cluster::start(), Target::start());
    let nodes = [("fra1", true), ("fra2", true), ("fra3", false), ("sin1", false)]
        .map(|(name, is_relay)| Node::join(&cluster, name, is_relay));
    nodes.iter().for_each(|node| node.stores_parents(2));
    let rule = format!(
        "id: shop\ndata:\n  match: {{ hosts: [shop.test] }}\n  filters: [{{ cache: {{}} }}]\n  \
         targets: [{{ url: 'http://{}', region: fra }}]\n",
        target.address
    );
    cluster.ok(&["apply", "-f", &cluster.file("shop.yaml", &rule), "--wait=all"]);
    (cluster, target, nodes)
}

#[test]
#[ignore = "slow"]
fn parent_cache_collapses_misses_into_one_origin_request() {
    let (cluster, target, nodes) = fleet();
    for round in ["1", "2"] {
        let closed = target.gate.write().unwrap();
        let send = |node: &Node| {
            let mut stream = TcpStream::connect(node.traffic).unwrap();
            stream.set_read_timeout(Some(TIMEOUT)).unwrap();
            let request = b"GET /a HTTP/1.1\r\nhost: shop.test\r\nconnection: close\r\n\r\n";
            stream.write_all(request).unwrap();
            stream
        };
        let clients: Vec<TcpStream> = nodes.iter().cycle().take(40).map(send).collect();
        drop(closed);
        for answer in clients.into_iter().map(|client| read_response(client).unwrap()) {
            assert_eq!((answer.status, answer.body.as_str()), (200, round), "{answer:?}");
            assert!(!answer.head.contains("tradewind-cache") && !answer.head.contains("cache-tag"));
        }
        assert_eq!(target.requests("/a").to_string(), round);
        cluster.ok(&["purge", "--host", "shop.test", "--tag", "all", "--wait"]);
    }
    let answer = nodes[3].get("/b");
    let [parent, "sin1"] = caches(&answer)[..] else { panic!("{answer:?}") };
    let explained = cluster.ok(&["explain", "http://shop.test/b", "--node", "sin1"]);
    assert!(explained.contains(&format!("{parent} in fra")), "{explained}");
}

#[test]
#[ignore = "slow"]
fn requests_survive_frozen_or_dead_parent_caches() {
    let (mut cluster, target, [fra1, fra2, mut fra3, mut sin1]) = fleet();
    cluster.stop_orchestrator();
    sin1.process.kill();
    sin1.process = Process::start(&sin1.arguments);
    let path = sin1.path_over("fra1", "/restarted");

    // A node without a list learns it from a neighbour.
    fra3.process.kill();
    std::fs::remove_file(fra3.data.join("parents.json")).unwrap();
    let peer = fra1.arguments.iter().find_map(|it| it.strip_prefix("--peer-listen=")).unwrap();
    fra3.arguments.push(format!("--seed=http://{peer}"));
    fra3.process = Process::start(&fra3.arguments);
    fra3.path_over("fra1", "/learned");

    fra1.process.signal("STOP");
    assert_eq!(caches(&fra3.get(&path)), ["fra2", "fra3"]);
    fra3.process.logs("parent cache is unreachable");
    fra1.process.signal("CONT");
    fra3.path_over("fra1", "/thawed");

    fra1.process.kill();
    fra2.process.kill();
    assert_eq!(caches(&sin1.get("/direct")), ["sin1"]);
    assert_eq!(target.requests("/direct"), 1);
}

#[test]
fn responses_from_revoked_parent_cache_are_evicted() {
    let (cluster, target, [_fra1, _fra2, _fra3, sin1]) = fleet();
    let (of_revoked, of_other) = (sin1.path_over("fra1", "/a"), sin1.path_over("fra2", "/b"));
    assert_eq!(sin1.get(&of_revoked).body, "1");
    cluster.ok(&["revoke", "fra1"]);
    eventually(TIMEOUT, "the response is fetched again", || {
        (sin1.get(&of_revoked).body == "2").then_some(())
    });
    assert_eq!(caches(&sin1.get(&of_other)), ["sin1"], "it is still a hit");
    assert_eq!(target.requests(&of_other), 1);
}
