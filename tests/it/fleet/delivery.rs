//! The whole path with real processes: rules reach nodes, with the orchestrator and without.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Instant;

use crate::harness::{
    DEADLINE, Fleet, Process, RulesNode, eventually, free_ports, http, lines_with, ok,
    respond_rule, run,
};

#[test]
fn rule_changes_propagate_to_every_node() {
    let fleet = Fleet::start(3);
    let file = fleet
        .rules_file("hello.yaml", &format!("{{\"id\":\"hello\",{}", &respond_rule("hello")[1..]));
    let printed = ok(&["apply", "-f", &file, "--wait=all", "--orchestrator", &fleet.url()]);
    assert!(printed.contains("hello   new -> v1   revision 2   accepted"), "{printed}");
    assert!(printed.contains("reached    3/3  p50 "), "{printed}");
    assert!(printed.contains("3 from an orchestrator, 0 from a neighbour"), "{printed}");
    fleet.all_serve("hello", DEADLINE);

    let path = "/v1/configuration/posted";
    let answer = http(fleet.nodes[1].peer, "POST", path, Some(&respond_rule("posted"))).unwrap();
    assert_eq!(answer.status, 200, "{answer:?}");
    let body = answer.json();
    assert_eq!(body["through"], "orchestrator");
    assert_eq!(body["results"]["posted"]["state"], "active");
    fleet.all_serve("posted", DEADLINE);
    let listed = ok(&["rule", "list", "--orchestrator", &fleet.url()]);
    for id in ["demo", "hello", "posted"] {
        assert!(listed.contains(id), "{listed}");
    }

    let answer = http(fleet.nodes[2].peer, "DELETE", path, None).unwrap();
    assert_eq!(answer.status, 200, "{answer:?}");
    for node in &fleet.nodes {
        eventually(DEADLINE, "the rule is gone", || {
            let gone = http(node.peer, "GET", path, None)?;
            (gone.status == 404).then_some(())
        });
        let gone = http(node.peer, "GET", path, None).unwrap().json();
        assert_eq!(gone["retired"], true);
        assert_eq!(gone["version"], 2);
    }
    ok(&["check", "--orchestrator", &fleet.url()]);
}

#[test]
fn pipelined_read_sees_preceding_write() {
    let node = RulesNode::serving("alone", "id: a\ndata: { respond: {} }\n", DEADLINE);
    for number in 0..50 {
        let (path, rule) = (format!("/v1/configuration/r{number}"), respond_rule("r"));
        // The second request is there before the first is answered.
        let asked = format!(
            "POST {path} HTTP/1.1\r\nhost: 127.0.0.1\r\ncontent-type: application/json\r\n\
             content-length: {}\r\n\r\n{rule}\
             GET {path} HTTP/1.1\r\nhost: 127.0.0.1\r\nconnection: close\r\n\r\n",
            rule.len()
        );
        let mut stream = TcpStream::connect(node.peer).unwrap();
        stream.write_all(asked.as_bytes()).unwrap();
        let mut answers = String::new();
        stream.read_to_string(&mut answers).unwrap();
        assert_eq!(answers.matches("HTTP/1.1 200 ").count(), 2, "rule {number}: {answers}");
    }
}

#[test]
#[ignore = "slow"]
fn fleet_keeps_working_without_orchestrator() {
    let mut fleet = Fleet::start(4);
    let load = Load::start(fleet.nodes[0].traffic);
    load.goes_on(20);
    fleet.orchestrator.take().unwrap().kill();
    load.goes_on(20);

    let path = "/v1/configuration/by-hand";
    let answer = http(fleet.nodes[1].peer, "POST", path, Some(&respond_rule("by-hand"))).unwrap();
    assert_eq!(answer.json()["through"], "override", "{answer:?}");
    let took = fleet.all_serve("by-hand", DEADLINE);
    println!("a rule by hand reached every node in {took:?}");
    let tag = http(fleet.nodes[3].peer, "GET", path, None).unwrap();
    assert!(tag.head.contains("\"v1.n2\""), "{tag:?}");

    fleet.nodes[2].kill();
    let begun = Instant::now();
    fleet.nodes[2].start();
    let traffic = fleet.nodes[2].traffic;
    eventually(DEADLINE, "the restarted node serves from its disk", || {
        http(traffic, "GET", "/by-hand", None).filter(|answer| answer.body == "by-hand")
    });
    println!("a restarted node served after {:?}", begun.elapsed());

    fleet.nodes[3].kill();
    std::fs::remove_dir_all(&fleet.nodes[3].data).unwrap();
    fleet.nodes[3].start();
    let traffic = fleet.nodes[3].traffic;
    eventually(DEADLINE, "an empty disk learns from a peer", || {
        http(traffic, "GET", "/", None).filter(|answer| answer.status == 200)
    });

    load.goes_on(20);
    fleet.start_orchestrator();
    fleet.all_equal(DEADLINE);
    load.goes_on(20);
    let history = ok(&["rule", "history", "by-hand", "--orchestrator", &fleet.url()]);
    assert!(history.contains("adopted") && history.contains("n2"), "{history}");
    let conflicts = || ok(&["rule", "conflicts", "--orchestrator", &fleet.url()]);
    assert_eq!(conflicts(), "no conflicting rules found\n");
    let twin = fleet
        .rules_file("twin.yaml", &format!("{{\"id\":\"twin\",{}", &respond_rule("by-hand")[1..]));
    ok(&["apply", "-f", &twin, "--orchestrator", &fleet.url()]);
    let found = conflicts();
    assert!(found.contains("by-hand") && found.contains("twin"), "{found}");
    let (sent, failed) = load.end();
    assert_eq!(failed, 0, "of {sent} requests");
}

#[test]
#[ignore = "slow"]
fn orchestrator_recovers_rules_from_nodes_after_disk_loss() {
    let mut fleet = Fleet::start(3);
    let before = fleet.all_equal(DEADLINE);
    fleet.orchestrator.take().unwrap().kill();
    let data = fleet.orchestrator_data();
    for entry in std::fs::read_dir(&data).unwrap() {
        let path = entry.unwrap().path();
        if path.file_name().unwrap() != "cluster.key" {
            std::fs::remove_file(path).unwrap();
        }
    }
    fleet.start_orchestrator();
    let file =
        fleet.rules_file("late.yaml", &format!("{{\"id\":\"late\",{}", &respond_rule("late")[1..]));
    let refused = run(&["apply", "-f", &file, "--orchestrator", &fleet.url()]);
    assert!(!refused.status.success(), "a fenced orchestrator takes no writes");
    let said = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert!(said.contains("recover"), "{said}");

    let recover = ["orchestrator", "recover", "--orchestrator", &fleet.url()];
    let found = ok(&[&recover[..], &["--dry-run", "-o", "json"]].concat());
    let found: serde_json::Value = serde_json::from_str(&found).unwrap();
    assert!(found["nodes"].as_array().is_some_and(|nodes| !nodes.is_empty()), "{found}");
    let recovered = ok(&recover);
    assert!(recovered.contains("recovered 1 rule: epoch 2"), "{recovered}");
    let listed = ok(&["rule", "list", "--orchestrator", &fleet.url()]);
    assert!(listed.contains("demo"), "{listed}");
    ok(&["apply", "-f", &file, "--wait=all", "--orchestrator", &fleet.url()]);
    let after = fleet.all_equal(DEADLINE);
    assert_eq!(after["active"]["epoch"], 2);
    assert!(after["active"]["revision"].as_u64() > before["active"]["revision"].as_u64());
}

#[test]
fn node_gets_rules_from_peer_when_stream_stalls() {
    let relay = Relay::start();
    let mut fleet = Fleet::prepare(3, None);
    let through = format!("http://{}", relay.address);
    let place = fleet.nodes[2].arguments.iter().position(|word| word == "--orchestrator").unwrap();
    fleet.nodes[2].arguments[place + 1] = through;
    relay.to(fleet.grpc);
    fleet.start_orchestrator();
    for node in &mut fleet.nodes {
        node.start();
    }
    let rules = fleet.rules_file("demo.yaml", &fleet.demo_rule());
    ok(&["apply", "-f", &rules, "--orchestrator", &fleet.url()]);
    fleet.all_forward(DEADLINE);

    eventually(DEADLINE, "every stream is live", || {
        let live = |node: &crate::harness::NodeProcess| Some(node.status()?["feed"] == "live");
        fleet.nodes.iter().all(|node| live(node) == Some(true)).then_some(())
    });

    relay.silence();
    let file =
        fleet.rules_file("late.yaml", &format!("{{\"id\":\"late\",{}", &respond_rule("late")[1..]));
    ok(&["apply", "-f", &file, "--orchestrator", &fleet.url()]);
    let took = fleet.all_serve("late", DEADLINE);
    println!("the rule came past a silent stream in {took:?}");
    assert!(relay.swallowed() > 0, "the stream was silent");

    for (node, counter) in [
        (0, "rule_propagation_seconds_count{path=\"stream\"}"),
        (2, "rule_propagation_seconds_count{path=\"peer\"}"),
        (2, "peer_bytes_total{kind=\"configuration\",direction=\"in\"}"),
    ] {
        eventually(DEADLINE, counter, || {
            let metrics = http(fleet.nodes[node].peer, "GET", "/metrics", None)?.body;
            let count = metrics.lines().find_map(|line| {
                line.strip_prefix("tradewind_")?.strip_prefix(counter)?.trim().parse::<u64>().ok()
            });
            (count > Some(0)).then_some(())
        });
    }

    eventually(DEADLINE, "the silence is noticed", || {
        (fleet.nodes[2].status()?["feed"] == "lost").then_some(())
    });
}

#[test]
fn debug_log_traces_rule_propagation() {
    let debug = [("RUST_LOG", "info,tradewind=debug")];
    let mut fleet = Fleet::prepare(2, None);
    let arguments = &mut fleet.nodes[1].arguments;
    let flag = arguments.iter().position(|word| word == "--orchestrator").unwrap();
    arguments[flag + 1] = format!("http://{}", free_ports(1)[0]);

    fleet.start_orchestrator_with_variables(&[], &debug);
    let streaming = Process::with_variables(&fleet.nodes[0].arguments, &debug);
    let pulling = Process::with_variables(&fleet.nodes[1].arguments, &debug);
    let rules = fleet.rules_file("demo.yaml", &fleet.demo_rule());
    ok(&["apply", "-f", &rules, "--orchestrator", &fleet.url()]);
    fleet.all_forward(DEADLINE);

    let line = |process: &Process, message: &str| {
        eventually(DEADLINE, message, || lines_with(&process.log(), message).pop())
    };
    let orchestrator = fleet.orchestrator.as_ref().unwrap();
    let commit = line(orchestrator, "committing a rule");
    assert_eq!(commit["rule"], "demo");
    assert_eq!(line(&streaming, "received a rule")["path"], "stream");

    // These lines may also exist for the empty ledger, and may be written after the rule has arrived.
    for (process, message) in [
        (orchestrator, "streamed a delta"),
        (&pulling, "a peer has a newer revision"),
        (&streaming, "answering a pull"),
    ] {
        eventually(DEADLINE, message, || {
            let lines = lines_with(&process.log(), message);
            lines.into_iter().find(|line| line["revision"] == commit["revision"])
        });
    }

    let source = fleet.nodes[0].peer.to_string();
    assert_eq!(line(&pulling, "pulling changes from a peer")["stream"], "lost");
    let received = line(&pulling, "received a rule");
    assert_eq!(received["rule"], "demo");
    assert_eq!(received["version"], commit["version"]);
    assert!(received["peer"].as_str().unwrap().ends_with(&source), "{received}");
}

#[test]
fn node_writes_locally_when_orchestrator_port_drops_connections() {
    let relay = Relay::start();
    let mut fleet = Fleet::prepare(2, Some(relay.address));
    relay.to(fleet.grpc);
    fleet.start_orchestrator();
    for node in &mut fleet.nodes {
        node.start();
    }
    let rules = fleet.rules_file("demo.yaml", &fleet.demo_rule());
    ok(&["apply", "-f", &rules, "--orchestrator", &fleet.url()]);
    fleet.all_forward(DEADLINE);

    // Only then is the node certified: the rule may have come from its neighbour.
    eventually(DEADLINE, "the stream is live", || {
        (fleet.nodes[0].status()?["feed"] == "live").then_some(())
    });

    fleet.orchestrator.take().unwrap().kill();
    for number in 0..5 {
        let name = format!("by-hand-{number}");
        let path = format!("/v1/configuration/{name}");
        let answer = http(fleet.nodes[0].peer, "POST", &path, Some(&respond_rule(&name))).unwrap();
        assert_eq!(answer.json()["through"], "override", "{answer:?}");
    }
}

#[test]
fn node_and_orchestrator_exit_cleanly_on_sigterm() {
    let mut fleet = Fleet::start(1);
    let node = fleet.nodes[0].process.take().unwrap();
    assert_eq!(node.terminate(), Some(0));
    let orchestrator = fleet.orchestrator.take().unwrap();
    assert_eq!(orchestrator.terminate(), Some(0));
}

#[test]
#[ignore = "slow"]
fn demo_runs_without_failed_requests() {
    // Fewer requests than a busy machine can answer: they come whether it does or not.
    let printed = ok(&["demo", "--check", "--rate", "3"]);
    assert!(printed.contains("9 nodes in 3 regions"), "{printed}");
    assert!(printed.contains("reached    9/9"), "{printed}");
    assert!(printed.contains("failures   0 of "), "{printed}");
}

/// Requests one after the other until it is ended.
struct Load {
    over: Arc<AtomicBool>,
    answered: Arc<AtomicU64>,
    thread: std::thread::JoinHandle<(u64, u64)>,
}

impl Load {
    fn start(at: SocketAddr) -> Load {
        let (over, answered) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
        let (ended, counted) = (over.clone(), answered.clone());
        let thread = std::thread::spawn(move || {
            let (mut sent, mut failed) = (0, 0);
            while !ended.load(Relaxed) {
                sent += 1;
                let answer = http(at, "GET", "/", None);
                failed += u64::from(answer.is_none_or(|answer| answer.status != 200));
                counted.store(sent, Relaxed);
            }
            (sent, failed)
        });
        Load { over, answered, thread }
    }

    /// Returns once that many more requests were answered: what the test does next, or did last,
    /// happened under load.
    fn goes_on(&self, more: u64) {
        let enough = self.answered.load(Relaxed) + more;
        eventually(DEADLINE, "the load goes on", || {
            (self.answered.load(Relaxed) >= enough).then_some(())
        });
    }

    fn end(self) -> (u64, u64) {
        self.over.store(true, Relaxed);
        self.thread.join().expect("the load ran")
    }
}

/// Passes bytes on until it is told to swallow them.
pub struct Relay {
    pub address: SocketAddr,
    silent: Arc<AtomicBool>,
    swallowed: Arc<AtomicU64>,
    target: Arc<std::sync::Mutex<Option<SocketAddr>>>,
}

impl Relay {
    pub fn start() -> Relay {
        let address = free_ports(1)[0];
        let listener = TcpListener::bind(address).unwrap();
        let relay = Relay {
            address,
            silent: Arc::default(),
            swallowed: Arc::default(),
            target: Arc::default(),
        };
        let (silent, swallowed) = (relay.silent.clone(), relay.swallowed.clone());
        let target = relay.target.clone();
        std::thread::spawn(move || {
            for near in listener.incoming().flatten() {
                let Some(to) = *target.lock().unwrap() else { continue };
                let Ok(far) = TcpStream::connect(to) else { continue };
                let ways = [(near.try_clone().unwrap(), far.try_clone().unwrap()), (far, near)];
                for (from, into) in ways {
                    let (silent, swallowed) = (silent.clone(), swallowed.clone());
                    std::thread::spawn(move || pass(from, into, &silent, &swallowed));
                }
            }
        });
        relay
    }

    pub fn to(&self, address: SocketAddr) {
        *self.target.lock().unwrap() = Some(address);
    }

    pub fn silence(&self) {
        self.silent.store(true, Relaxed);
    }

    pub fn resume(&self) {
        self.silent.store(false, Relaxed);
    }

    fn swallowed(&self) -> u64 {
        self.swallowed.load(Relaxed)
    }
}

fn pass(mut from: TcpStream, mut into: TcpStream, silent: &AtomicBool, swallowed: &AtomicU64) {
    use std::io::{Read, Write};
    let mut space = [0u8; 16 << 10];
    while let Ok(some) = from.read(&mut space) {
        if silent.load(Relaxed) {
            swallowed.fetch_add(some as u64, Relaxed);
            if some == 0 {
                return;
            }
            continue;
        }
        if some == 0 || into.write_all(&space[..some]).is_err() {
            return;
        }
    }
}
