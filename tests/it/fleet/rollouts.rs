//! Rollouts as users see them: real requests, targets that fail or are slow, and processes that end
//! in the middle.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use serde_json::Value;

use crate::harness::{DEADLINE, Fleet, binary, eventually, http, ok, run};

/// A target that notes through which node each request came.
struct Target {
    at: SocketAddr,
    asked: Arc<Mutex<Vec<String>>>,
}

impl Target {
    /// Every so many responses is a 500 (0: none).
    fn start(delay: Duration, fails: usize) -> Target {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let at = listener.local_addr().unwrap();
        let asked: Arc<Mutex<Vec<String>>> = Arc::default();
        let noted = asked.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                let noted = noted.clone();
                std::thread::spawn(move || answer(stream, delay, fails, &noted));
            }
        });
        Target { at, asked }
    }

    fn rule(&self, body: &str) -> String {
        format!(
            "id: shop\ndata:\n  match: {{ hosts: [{body}] }}\n  targets: [{{ url: 'http://{}' }}]\n",
            self.at
        )
    }

    fn nodes(&self) -> BTreeSet<String> {
        self.asked.lock().unwrap().iter().cloned().collect()
    }
}

fn answer(
    stream: TcpStream,
    delay: Duration,
    fails: usize,
    noted: &Mutex<Vec<String>>,
) -> Option<()> {
    stream.set_nodelay(true).ok()?;
    let mut reader = BufReader::new(stream.try_clone().ok()?);
    let mut stream = stream;
    loop {
        let mut first = String::new();
        reader.read_line(&mut first).ok().filter(|read| *read > 0)?;
        let mut line = String::new();
        while line != "\r\n" {
            line.clear();
            reader.read_line(&mut line).ok().filter(|read| *read > 0)?;
        }
        std::thread::sleep(delay);
        let node = first.split(' ').nth(1)?.to_owned();
        let number = {
            let mut noted = noted.lock().unwrap();
            noted.push(node);
            noted.len()
        };
        let status = if fails > 0 && number % fails == 0 { "500 Oops" } else { "200 OK" };
        write!(stream, "HTTP/1.1 {status}\r\ncontent-length: 2\r\n\r\nok").ok()?;
    }
}

/// Clients of all nodes, until it is dropped.
struct Load {
    ends: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

impl Load {
    /// About 100 requests a second and node, each with the node's name as path.
    fn start(fleet: &Fleet) -> Load {
        let ends = Arc::new(AtomicBool::new(false));
        let threads = fleet.nodes.iter().map(|node| {
            let (ends, at, name) = (ends.clone(), node.traffic, node.name.clone());
            std::thread::spawn(move || {
                while !ends.load(Relaxed) {
                    if ask(at, &name, &ends).is_none() {
                        std::thread::sleep(Duration::from_millis(20));
                    }
                }
            })
        });
        Load { threads: threads.collect(), ends }
    }
}

fn ask(at: SocketAddr, name: &str, ends: &AtomicBool) -> Option<()> {
    let mut stream = TcpStream::connect(at).ok()?;
    stream.set_nodelay(true).ok()?;
    stream.set_read_timeout(Some(Duration::from_secs(5))).ok()?;
    let mut reader = BufReader::new(stream.try_clone().ok()?);
    while !ends.load(Relaxed) {
        write!(stream, "GET /{name} HTTP/1.1\r\nhost: shop.test\r\n\r\n").ok()?;
        let (mut line, mut length) = (String::new(), 0);
        while line != "\r\n" {
            line.clear();
            reader.read_line(&mut line).ok().filter(|read| *read > 0)?;
            let lower = line.to_ascii_lowercase();
            if let Some(value) = lower.strip_prefix("content-length:") {
                length = value.trim().parse().ok()?;
            }
        }
        std::io::Read::read_exact(&mut reader, &mut vec![0; length]).ok()?;
        std::thread::sleep(Duration::from_millis(8));
    }
    Some(())
}

impl Drop for Load {
    fn drop(&mut self) {
        self.ends.store(true, Relaxed);
        self.threads.drain(..).for_each(|thread| drop(thread.join()));
    }
}

/// A fleet whose rule `shop` sends to a good target, under load for some seconds.
fn fleet(nodes: usize) -> (Fleet, Target, Load) {
    let fleet = Fleet::start(nodes);
    let old = Target::start(Duration::from_millis(5), 0);
    let file = fleet.rules_file("old.yaml", &old.rule("shop.test"));
    ok(&["apply", "-f", &file, "--wait", "--orchestrator", &fleet.url()]);
    let load = Load::start(&fleet);
    eventually(DEADLINE, "there is some traffic from each node", || {
        let asked = old.asked.lock().unwrap();
        let of = |name: &str| asked.iter().filter(|node| node[1..] == *name).count();
        fleet.nodes.iter().all(|node| of(&node.name) > 250).then_some(())
    });
    (fleet, old, load)
}

fn status(fleet: &Fleet) -> Value {
    let text = ok(&["rollout", "status", "-o", "json", "--orchestrator", &fleet.url()]);
    serde_json::from_str(&text).unwrap()
}

#[test]
#[ignore = "slow"]
fn bad_rollout_is_reverted_after_first_node() {
    for (delay, fails, why) in
        [(5, 10, "requests failed at 1 node"), (60, 0, "the median latency of")]
    {
        // Right after a revert, the first node has no latencies of the old targets to compare with.
        let (fleet, _old, _load) = fleet(3);
        let new = Target::start(Duration::from_millis(delay), fails);
        let file = fleet.rules_file("new.yaml", &new.rule("shop.test"));
        let words = ["apply", "-f", &file, "--rollout", "--wait", "--orchestrator", &fleet.url()];
        let output = run(&words);
        let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert_eq!(output.status.code(), Some(3), "{said}");
        assert!(said.contains(why), "{said}");
        assert_eq!(new.nodes().len(), 1, "only the first node has it");
        let history = ok(&["rule", "history", "shop", "--orchestrator", &fleet.url()]);
        assert!(history.contains("reverted: shop: ") && history.contains(why), "{history}");
    }
}

#[test]
#[ignore = "slow"]
fn rollout_completes_despite_node_and_orchestrator_crashes() {
    let (mut fleet, _old, _load) = fleet(3);
    let new = Target::start(Duration::from_millis(5), 0);
    let file = fleet.rules_file("new.yaml", &new.rule("shop.test"));
    let url = fleet.url();
    let mut waiting = binary()
        .args(["apply", "-f", &file, "--rollout", "--stage-time", "15s", "--wait"])
        .args(["--orchestrator", &url])
        .spawn()
        .unwrap();

    let first = eventually(DEADLINE, "the first node has it", || new.nodes().pop_first());
    let uses_new = |at: SocketAddr| {
        let entry = http(at, "GET", "/v1/configuration/shop", None)?.json();
        entry["rollout"]["usesNew"].as_bool()
    };

    // Without an orchestrator the rollout stalls, and a restarted node keeps its version.
    fleet.orchestrator.take().unwrap().kill();
    for node in &mut fleet.nodes {
        node.kill();
        node.start();
    }
    for node in &fleet.nodes {
        let is_first = first[1..] == node.name;
        eventually(DEADLINE, "the node is back", || {
            (uses_new(node.peer)? == is_first).then_some(())
        });
    }
    assert_eq!(new.nodes().len(), 1, "no other node has used it");

    fleet.start_orchestrator();
    assert_eq!(status(&fleet)[0]["state"], "running");
    assert_eq!(waiting.wait().unwrap().code(), Some(0), "it completes");
    eventually(DEADLINE, "all nodes have it", || (new.nodes().len() == 3).then_some(()));
}

#[test]
fn wiped_node_gets_correct_rollout_version_from_peer() {
    let mut fleet = Fleet::start(2);
    let url = fleet.url();
    let respond = |body: &str| {
        format!(
            "id: shop\ndata: {{ match: {{ hosts: [shop.test] }}, respond: {{ body: {body} }} }}"
        )
    };
    let old = fleet.rules_file("old.yaml", &respond("old"));
    ok(&["apply", "-f", &old, "--wait", "--orchestrator", &url]);

    let new = fleet.rules_file("new.yaml", &respond("new"));
    let stages = ["--rollout", "--stages", "node", "--stage-time", "5m"];
    let apply = [&["apply", "-f", &new, "--orchestrator", &url], &stages[..]].concat();
    ok(&apply);

    let body = |at: SocketAddr| {
        let headers = [("host", "shop.test")];
        crate::harness::http_with(at, "GET", "/", &headers, None).map(|answer| answer.body)
    };
    let of_all = |fleet: &Fleet| -> Option<Vec<String>> {
        fleet.nodes.iter().map(|node| body(node.traffic)).collect()
    };

    eventually(DEADLINE, "one node has the new version", || {
        let mut bodies = of_all(&fleet)?;
        bodies.sort();
        (bodies == ["new", "old"]).then_some(())
    });
    let before = of_all(&fleet).unwrap();

    // Both lose their disks, and one after the other learns the rules from its peer.
    fleet.orchestrator.take().unwrap().kill();
    for (index, expected) in before.iter().enumerate() {
        fleet.nodes[index].kill();
        std::fs::remove_dir_all(&fleet.nodes[index].data).unwrap();
        fleet.nodes[index].start();
        eventually(DEADLINE, "it has the rules of its peer", || {
            (body(fleet.nodes[index].traffic)? == *expected).then_some(())
        });
    }

    fleet.start_orchestrator();
    ok(&["rollout", "abort", "shop", "--orchestrator", &url]);
    eventually(DEADLINE, "the old version is back", || {
        (of_all(&fleet)? == ["old", "old"]).then_some(())
    });
}
