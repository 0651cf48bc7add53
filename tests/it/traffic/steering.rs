//! Standbys, regions and sticky cookies at real nodes, with targets that count all they receive.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};

use crate::harness::{Fleet, RulesNode, eventually, free_ports, http, http_with, ok, run};

const TIMEOUT: Duration = Duration::from_secs(30);

/// A target that responds with its port, and can be killed and started again.
struct Target {
    address: SocketAddr,
    state: Arc<State>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Default)]
struct State {
    connections: AtomicUsize,
    /// Without health checks.
    requests: AtomicUsize,
    delay_ms: AtomicU64,
    is_killed: AtomicBool,
}

impl Target {
    fn new() -> Target {
        let mut target = Target { address: free_ports(1)[0], state: Arc::default(), thread: None };
        target.start();
        target
    }

    fn start(&mut self) {
        let (listener, state) = (TcpListener::bind(self.address).unwrap(), self.state.clone());
        state.is_killed.store(false, SeqCst);
        self.thread = Some(std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                if state.is_killed.load(SeqCst) {
                    return;
                }
                state.connections.fetch_add(1, SeqCst);
                let state = state.clone();
                std::thread::spawn(move || respond(stream, &state));
            }
        }));
    }

    /// Closes the port, and breaks the requests that are under way.
    fn kill(&mut self) {
        let Some(thread) = self.thread.take() else { return };
        self.state.is_killed.store(true, SeqCst);
        // Wakes the thread, unless another connection has done so.
        let _ = TcpStream::connect(self.address);
        thread.join().unwrap();
    }

    fn with(&self, mut fields: Value) -> Value {
        fields["url"] = json!(format!("http://{}", self.address));
        fields
    }

    fn requests(&self) -> usize {
        self.state.requests.load(SeqCst)
    }
}

impl Drop for Target {
    fn drop(&mut self) {
        self.kill();
    }
}

fn respond(mut stream: TcpStream, state: &State) {
    let mut head = [0; 4096];
    let Ok(length @ 1..) = stream.read(&mut head) else { return };
    if !head[..length].starts_with(b"GET /healthz ") {
        state.requests.fetch_add(1, SeqCst);
        std::thread::sleep(Duration::from_millis(state.delay_ms.load(SeqCst)));
    }
    if !state.is_killed.load(SeqCst) {
        let port = stream.local_addr().unwrap().port();
        let text =
            format!("HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 5\r\n\r\n{port:05}");
        // The node may have left.
        let _ = stream.write_all(text.as_bytes());
    }
}

fn rule(mut data: Value, targets: &[Value]) -> String {
    data["targets"] = json!(targets);
    json!({ "id": "app", "data": data }).to_string()
}

fn explain(peer: SocketAddr, more: &[&str]) -> String {
    ok(&[&["explain", "http://a/", "--node", &format!("http://{peer}")], more].concat())
}

#[test]
fn fleet_api_reports_retries() {
    let mut primary = Target::new();
    let standby = Target::new();
    let targets = [primary.with(json!({})), standby.with(json!({ "priority": 1 }))];
    let node = RulesNode::serving("fra1", &rule(json!({}), &targets), TIMEOUT);
    let shown = |key| {
        let fleet = http(node.peer, "GET", "/v1/fleet", None)?.json();
        fleet["rules"][0][key].as_f64()
    };
    let get = || http(node.traffic, "GET", "/", None).unwrap().status;
    // The node discards its first summary, so wait until it reports requests.
    eventually(TIMEOUT, "the rule has traffic", || {
        assert_eq!(get(), 200);
        shown("requestsPerSecond").filter(|rate| *rate > 0.0)
    });
    assert_eq!(shown("retries"), None);

    primary.kill();
    assert_eq!(get(), 200);

    assert_eq!(eventually(TIMEOUT, "the retry is shown", || shown("retries")), 1.0);
}

#[test]
fn move_to_another_region_is_explained_with_its_reason() {
    let (mut own, other) = (Target::new(), Target::new());
    let targets = [own.with(json!({ "region": "fra" })), other.with(json!({ "region": "iad" }))];
    let data = json!({ "balance": { "regions": [{ "use": [["fra"], ["iad"]] }] } });
    let node =
        RulesNode::serving_with("fra1", &rule(data, &targets), &["--region", "fra"], TIMEOUT);
    let get = || assert_eq!(http(node.traffic, "GET", "/", None).unwrap().status, 200);
    (0..5).for_each(|_| get());

    own.kill();

    eventually(TIMEOUT, "the rule's page has the move", || {
        get();
        let page = http(node.peer, "GET", "/v1/fleet?list=rules&name=app", None)?.json();
        let changes = page["rules"][0]["balanceChanges"].as_array()?.clone();
        let is_move = |it: &Value| it["text"].as_str().unwrap().starts_with("left fra for iad: ");
        changes.iter().any(|it| is_move(it) && it["node"] == "fra1").then_some(())
    });
    let explained = explain(node.peer, &[]);
    let (_, changes) = explained.split_once("last changes:").unwrap();
    assert!(changes.contains("Z  left fra for iad: "), "{changes}");
    assert!(changes.contains(&format!("http://{} was ejected", own.address)), "{changes}");
}

#[test]
fn requests_stay_in_zone_until_its_target_stops() {
    let mut own = Target::new();
    let other = Target::new();
    let targets = [
        other.with(json!({ "region": "fra", "zone": "fra-b" })),
        own.with(json!({ "region": "fra", "zone": "FRA-A" })),
    ];
    let flags = ["--region", "fra", "--zone", "fra-a"];
    let node = RulesNode::serving_with("fra1", &rule(json!({}), &targets), &flags, TIMEOUT);
    let get = || assert_eq!(http(node.traffic, "GET", "/", None).unwrap().status, 200);
    // Long requests keep the machine's jitter from looking like a slow zone.
    for target in [&own, &other] {
        target.state.delay_ms.store(40, SeqCst);
    }

    (0..40).for_each(|_| get());
    assert!(own.requests() > 3 * other.requests(), "{} and {}", own.requests(), other.requests());
    assert!(explain(node.peer, &[]).contains("fra (zone FRA-A)"));

    own.kill();
    (0..5).for_each(|_| get());
    let counter =
        format!("tradewind_cross_zone_bytes_total{{rule=\"app\"}} {}\n", 5 * other.requests());
    eventually(TIMEOUT, "the bytes are counted", || {
        http(node.peer, "GET", "/metrics", None)?.body.contains(&counter).then_some(())
    });
}

#[test]
fn node_without_zone_gets_notice() {
    let targets = ["a", "b"].map(|zone| json!({ "url": format!("http://{}", free_ports(1)[0]), "region": "fra", "zone": zone }));

    let node = RulesNode::start("fra1", &rule(json!({}), &targets), &["--region", "fra"]);

    eventually(TIMEOUT, "the notice appears", || {
        http(node.peer, "GET", "/v1/fleet", None)?.body.contains("zone_missing").then_some(())
    });
}

#[test]
fn failover_to_standby_and_back_drops_no_requests() {
    let (mut primaries, standby) = ([Target::new(), Target::new()], Target::new());
    let targets = [
        primaries[0].with(json!({})),
        primaries[1].with(json!({})),
        standby.with(json!({ "priority": 1 })),
    ];
    let settings = json!({
        "retry": { "attempts": 3, "on": ["connect_failure", "502"] },
        "health": { "active": { "path": "/healthz", "interval": "1s" } },
    });
    let node = RulesNode::serving("fra1", &rule(settings, &targets), TIMEOUT);
    let get = || http(node.traffic, "GET", "/", None).unwrap();

    // Four clients send requests while something else happens.
    let under_load = |event: &mut dyn FnMut()| {
        let is_over = AtomicBool::new(false);
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| {
                    let begun = Instant::now();
                    while !is_over.load(SeqCst) && begun.elapsed() < TIMEOUT {
                        let response = get();
                        assert_eq!(response.status, 200, "{response:?}");
                    }
                });
            }
            event();
            is_over.store(true, SeqCst);
        });
    };

    under_load(&mut || {
        eventually(TIMEOUT, "the primaries serve", || {
            (primaries.iter().map(Target::requests).sum::<usize>() > 100).then_some(())
        });
        assert_eq!(standby.requests(), 0);
        primaries.iter_mut().for_each(Target::kill);
        eventually(TIMEOUT, "the standby serves", || (standby.requests() > 100).then_some(()));
    });

    assert!(explain(node.peer, &[]).contains("priority 1, step 1"));
    let before: usize = primaries.iter().map(Target::requests).sum();
    primaries.iter_mut().for_each(Target::start);
    eventually(TIMEOUT, "the primaries serve again", || {
        assert_eq!(get().status, 200);
        let requests: usize = primaries.iter().map(Target::requests).sum();
        (requests > before + 50).then_some(())
    });

    let at_standby = standby.requests();
    assert!((0..100).all(|_| get().status == 200));
    assert_eq!(standby.requests(), at_standby);
}

#[test]
fn excluded_region_never_receives_connections() {
    let (mut allowed, iad) = ([Target::new(), Target::new()], Target::new());
    let targets = [
        iad.with(json!({ "region": "iad", "latencyHint": "1ms" })),
        allowed[0].with(json!({ "region": "fra" })),
        allowed[1].with(json!({ "region": "ams" })),
    ];
    let regions = json!([
        { "from": ["fra", "ams"], "use": [["own"], ["fra", "ams"]] },
        { "use": [["own"], ["any"]] },
    ]);
    let settings = json!({
        "balance": { "regions": regions },
        "retry": { "attempts": 5 },
        "health": { "active": { "path": "/healthz", "interval": "1s" } },
    });

    let rules = rule(settings, &targets);
    let start =
        |region: &str| RulesNode::serving_with(region, &rules, &["--region", region], TIMEOUT);
    let nodes = ["fra", "ams"].map(start);

    for delay_ms in [2, 20] {
        allowed.iter().for_each(|target| target.state.delay_ms.store(delay_ms, SeqCst));
        for (node, own) in nodes.iter().zip(&allowed) {
            for _ in 0..15 {
                let response = http(node.traffic, "GET", "/", None).unwrap();
                assert_eq!(response.body, own.address.port().to_string());
            }
        }
    }

    let explained = explain(nodes[0].peer, &[]);
    assert!(
        explained.contains(&format!("{} is excluded: balance.regions", iad.address)),
        "{explained}"
    );

    allowed[0].kill();
    assert_eq!(http(nodes[0].traffic, "GET", "/", None).unwrap().status, 200, "from ams");
    allowed[1].kill();
    for node in &nodes {
        let refused = eventually(TIMEOUT, "the checks fail", || {
            http(node.traffic, "GET", "/", None).filter(|response| response.status == 503)
        });
        assert!(refused.body.contains("in the regions that this node may use"), "{refused:?}");
    }

    assert_eq!(iad.state.connections.load(SeqCst), 0);

    let elsewhere = start("sin");
    let response = http(elsewhere.traffic, "GET", "/", None).unwrap();
    assert_eq!(response.body, iad.address.port().to_string(), "the target works");
}

#[test]
fn readiness_requires_target_in_allowed_region() {
    let target = Target::new();
    let settings = json!({
        "balance": { "regions": [{ "use": [["own"]] }] },
        "health": { "active": { "path": "/healthz" } },
    });
    let app = rule(settings, &[target.with(json!({ "region": "fra" }))]);
    let ready = "{ match: { any: [{ path: { exact: /ready } }] }, ready: { rules: [app] } }";
    let rules = format!("- {app}\n- {{ id: ready, data: {ready} }}\n");
    for (region, expected) in [("fra", "ready"), ("iad", "no_target")] {
        let node = RulesNode::serving_with(region, &rules, &["--region", region], TIMEOUT);
        eventually(TIMEOUT, expected, || {
            (http(node.traffic, "GET", "/ready", None)?.body.trim() == expected).then_some(())
        });
    }
}

/// A browser: its cookie, and the target that it had last.
#[derive(Clone, Default)]
struct Browser {
    cookie: String,
    port: u16,
    moves: usize,
}

impl Browser {
    fn visit(&mut self, node: SocketAddr) {
        let response = http_with(node, "GET", "/", &[("cookie", &self.cookie)], None).unwrap();
        assert_eq!(response.status, 200, "{response:?}");
        if let Some(set) = response.head.lines().find_map(|it| it.strip_prefix("set-cookie: ")) {
            set.split(';').next().unwrap().clone_into(&mut self.cookie);
        }
        let port = response.body.parse().unwrap();
        self.moves += usize::from(self.port != 0 && self.port != port);
        self.port = port;
    }
}

/// Each browser sends this many requests in each of five phases, each request to a random node.
fn assert_sessions_keep_their_targets(count: usize, requests: usize) {
    let mut fleet = Fleet::start(3);
    let mut targets: Vec<Target> = (0..6).map(|_| Target::new()).collect();
    let apply = |fleet: &Fleet, targets: &[Value]| {
        let balance = json!({ "policy": "round_robin", "sticky": { "cookie": "at" } });
        let data = json!({ "balance": balance, "targets": targets });
        let file = fleet.rules_file("app.json", &json!({ "id": "demo", "data": data }).to_string());
        ok(&["apply", "-f", &file, "--orchestrator", &fleet.url()]);
        fleet.all_equal(TIMEOUT);
    };
    let seed = tradewind_test_support::seed_or(1);
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let nodes: Vec<SocketAddr> = fleet.nodes.iter().map(|node| node.traffic).collect();
    let mut browse = |browsers: &mut [Browser]| {
        for _ in 0..requests {
            browsers.iter_mut().for_each(|one| one.visit(nodes[rng.random_range(0..3)]));
        }
        browsers.iter().map(|one| one.moves).sum::<usize>()
    };
    let mut browsers = vec![Browser::default(); count];
    let mut listed: Vec<Value> = targets.iter().map(|target| target.with(json!({}))).collect();
    apply(&fleet, &listed[..3]);
    assert_eq!(browse(&mut browsers), 0);
    assert_eq!(browsers.iter().map(|one| one.port).collect::<BTreeSet<_>>().len(), 3);
    let explained =
        explain(fleet.nodes[1].peer, &["-H", &format!("cookie: {}", browsers[0].cookie)]);
    assert!(
        explained.contains(&format!("{}, selected by the cookie", browsers[0].port)),
        "{explained}"
    );

    listed.reverse();
    apply(&fleet, &listed);
    assert_eq!(browse(&mut browsers), 0, "targets were added and reordered");
    fleet.nodes[0].kill();
    fleet.nodes[0].start();
    fleet.all_forward(TIMEOUT);
    assert_eq!(browse(&mut browsers), 0, "a node has restarted");

    listed[5]["leaving"] = json!(true);
    apply(&fleet, &listed);
    assert_eq!(browse(&mut browsers), 0, "a leaving target loses no client");
    let mut newcomers = vec![Browser::default(); 30];
    browse(&mut newcomers);
    assert!(newcomers.iter().all(|one| one.port != targets[0].address.port()));

    let had: Vec<u16> = browsers.iter().map(|one| one.port).collect();
    targets[1].kill();
    assert!(browse(&mut browsers) > 0);
    for (browser, had) in browsers.iter().zip(had) {
        assert_eq!(browser.moves, usize::from(had == targets[1].address.port()));
    }
}

#[test]
#[ignore = "slow"]
fn sticky_sessions_move_only_when_target_dies() {
    assert_sessions_keep_their_targets(30, 2);
}

#[test]
#[ignore = "nightly: needs an optimised build"]
fn nightly_thousand_sticky_sessions_keep_their_targets() {
    assert_sessions_keep_their_targets(1_000, 4);
}

#[test]
#[ignore = "slow"]
fn check_and_dashboard_show_standby_in_use() {
    let fleet = Fleet::start(1);
    let standby = Target::new();
    let dead = json!({ "url": format!("http://{}", free_ports(1)[0]) });
    let data = json!({ "targets": [dead, standby.with(json!({ "priority": 1 }))] });
    let file = fleet.rules_file("app.json", &json!({ "id": "demo", "data": data }).to_string());
    ok(&["apply", "-f", &file, "--orchestrator", &fleet.url()]);
    eventually(TIMEOUT, "check warns", || {
        http(fleet.nodes[0].traffic, "GET", "/", None)?;
        let printed = run(&["check", "--orchestrator", &fleet.url()]).stdout;
        String::from_utf8_lossy(&printed).contains("requests are sent to standby").then_some(())
    });
    eventually(TIMEOUT, "the rule has its label", || {
        http(fleet.nodes[0].traffic, "GET", "/", None)?;
        let document = http(fleet.http, "GET", "/v1/fleet", None)?.json();
        (document["rules"][0]["labels"][0]["text"] == "1 standby target, 1 in use").then_some(())
    });
}
