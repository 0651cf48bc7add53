//! What `apply`, `check`, `explain`, `status` and the log say when no relay leads to a target.

use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use serde_json::Value;

use crate::access::identity::Cluster;
use crate::harness::{Fleet, Process, eventually, free_ports, http_with, run};
use crate::operation::incident::OnCall;

const TIMEOUT: Duration = Duration::from_secs(30);

/// A node, which can be started again with the same ports.
struct Node {
    name: &'static str,
    arguments: Vec<String>,
    traffic: SocketAddr,
    relay: SocketAddr,
}

impl Node {
    /// Its region is its name without the digit.
    fn new(cluster: &Cluster, name: &'static str) -> Node {
        let token = cluster.ok(&["join-token", "--id", name, "--region", &name[..3]]);
        let (ports, data) = (free_ports(3), cluster.home.path().join(name));
        let arguments = [
            "node",
            "--data",
            data.to_str().unwrap(),
            "--join",
            &token,
            "--listen",
            &ports[0].to_string(),
            "--peer-listen",
            &ports[1].to_string(),
        ];
        let arguments = arguments.map(str::to_owned).to_vec();
        Node { name, arguments, traffic: ports[0], relay: ports[2] }
    }

    fn with_relay(mut self) -> Node {
        self.arguments.extend(["--relay-listen".to_owned(), self.relay.to_string()]);
        self
    }

    fn start(&self, cluster: &Cluster) -> Process {
        let process = Process::start(&self.arguments);
        eventually(TIMEOUT, "the node follows", || cluster.live(self.name).then_some(()));
        process
    }

    fn status(&self) -> Option<u16> {
        let answer = http_with(self.traffic, "GET", "/", &[("host", "shop.test")], None);
        answer.map(|answer| answer.status)
    }
}

fn target() -> (Process, SocketAddr) {
    let address = free_ports(1)[0];
    let arguments = ["demo", "target", "--listen", &address.to_string(), "--region", "sin"];
    (Process::start(&arguments.map(str::to_owned)), address)
}

fn shop(target: SocketAddr, region: &str, more: &str) -> String {
    format!(
        "id: shop\ndata:\n  match: {{ hosts: [shop.test] }}\n  {more}\n  targets:\n    \
         - {{ url: 'http://{target}', region: {region}, via: region }}\n"
    )
}

/// Applies a rule, and returns the warnings.
fn apply(cluster: &Cluster, rule: &str) -> String {
    let output = cluster.run(&["apply", "-f", &cluster.file("shop.yaml", rule), "--wait=all"]);
    let warnings = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.success(), "{warnings}");
    warnings
}

fn problems(cluster: &Cluster) -> Vec<Value> {
    let checked: Value =
        serde_json::from_slice(&cluster.run(&["check", "-o", "json"]).stdout).unwrap();
    checked["details"].as_array().unwrap().clone()
}

fn of_kind(problems: &[Value], kind: &str) -> Option<String> {
    problems.iter().find(|problem| problem["kind"] == kind).map(Value::to_string)
}

fn blames_target(problems: &[Value]) -> bool {
    problems.iter().any(|problem| !problem["target"].is_null())
}

/// Sends requests until `check` has a problem of this kind that includes the failures of the
/// rule. The target must not be blamed at any time.
fn wait_for_problem(cluster: &Cluster, node: &Node, kind: &str) -> String {
    eventually(TIMEOUT, kind, || {
        node.status();
        let problems = problems(cluster);
        assert!(!blames_target(&problems), "{problems:#?}");
        let is_alone = of_kind(&problems, "rule_fails").is_none();
        of_kind(&problems, kind).filter(|text| is_alone && text.contains("requests fail with"))
    })
}

fn wait_for_no_relay_problem(cluster: &Cluster) {
    eventually(TIMEOUT, "the problem ends", || {
        let problems = problems(cluster);
        assert!(!blames_target(&problems), "{problems:#?}");
        let is_of_relays = |it: &Value| it["kind"].as_str().unwrap().starts_with("relay_");
        (!problems.iter().any(is_of_relays)).then_some(())
    });
}

#[test]
#[ignore = "slow"]
fn check_reports_region_without_relay_until_added() {
    let cluster = Cluster::start();
    let (_target, address) = target();
    let (fra, sin) = (Node::new(&cluster, "fra1"), Node::new(&cluster, "sin1"));
    let (fra_process, sin_process) = (fra.start(&cluster), sin.start(&cluster));
    let warnings = apply(&cluster, &shop(address, "sin", ""));
    let expected = "fra1 cannot reach the targets in region sin: the region has no relay";
    assert!(warnings.contains(expected), "{warnings}");
    let problem = wait_for_problem(&cluster, &fra, "relay_missing");
    assert!(problem.contains(expected) && problem.contains("restart sin1 with"), "{problem}");
    let explained = cluster.ok(&["explain", "http://shop.test/", "--node", "fra1"]);
    assert!(explained.contains("no relay available in the region"), "{explained}");
    assert!(explained.contains("--relay-listen") && !explained.contains("ejected"), "{explained}");
    assert_eq!(fra_process.log().matches("no relay available in the region").count(), 1);
    assert!(!sin_process.log().contains("through relays"), "{}", sin_process.log());
    assert!(!cluster.ok(&["status"]).contains("RELAY"));

    sin_process.terminate();
    let sin = sin.with_relay();
    let _sin_process = sin.start(&cluster);
    // No request has shown fra1 that the target works, and that is not held against the target.
    wait_for_no_relay_problem(&cluster);
    let status = cluster.ok(&["status"]);
    assert!(status.contains("RELAY") && status.contains(&sin.relay.to_string()), "{status}");
    assert_eq!(apply(&cluster, &shop(address, "sin", "")), "");
}

#[test]
#[ignore = "slow"]
fn check_suggests_correction_for_misspelt_relay_region() {
    let cluster = Cluster::start();
    let (_target, address) = target();
    let (fra, sin) = (Node::new(&cluster, "fra1"), Node::new(&cluster, "sin1"));
    let _processes = [fra.start(&cluster), sin.start(&cluster)];
    let warnings = apply(&cluster, &shop(address, "sni", ""));
    assert!(warnings.contains("did you mean \"sin\"?"), "{warnings}");
    let problem = wait_for_problem(&cluster, &sin, "relay_missing");
    assert!(problem.contains("did you mean"), "{problem}");
    assert_eq!(apply(&cluster, &shop(address, "sin", "nodes: { regions: [sin] }")), "");
    wait_for_no_relay_problem(&cluster);
}

#[test]
#[ignore = "slow"]
fn check_distinguishes_dead_relay_from_dead_target() {
    let cluster = Cluster::start();
    let (target, address) = target();
    let (fra, sin) = (Node::new(&cluster, "fra1"), Node::new(&cluster, "sin1").with_relay());
    let (_fra_process, sin_process) = (fra.start(&cluster), sin.start(&cluster));
    let until_served = || {
        eventually(TIMEOUT, "the target responds", || fra.status().filter(|status| *status == 200));
    };
    assert_eq!(apply(&cluster, &shop(address, "sin", "")), "");
    until_served();
    sin_process.kill();
    let problem = wait_for_problem(&cluster, &fra, "relay_unreachable");
    let relay = format!("sin1 at {}", sin.relay);
    assert!(problem.contains("fra1 cannot reach") && problem.contains(&relay), "{problem}");
    let warnings = apply(&cluster, &shop(address, "sin", ""));
    assert!(warnings.contains(&relay), "{warnings}");

    let _sin_process = sin.start(&cluster);
    until_served();
    wait_for_no_relay_problem(&cluster);
    target.kill();
    let problems = eventually(TIMEOUT, "the target is named", || {
        fra.status();
        Some(problems(&cluster)).filter(|problems| blames_target(problems))
    });
    assert!(!format!("{problems:?}").contains("relay"), "{problems:#?}");
}

#[test]
#[ignore = "slow"]
fn check_reports_blocked_relay_port_until_opened() {
    if !is_in_own_network("traffic::relay_problems::check_reports_blocked_relay_port_until_opened")
    {
        return;
    }
    let cluster = Cluster::start();
    let (_target, address) = target();
    let (fra, sin) = (Node::new(&cluster, "fra1"), Node::new(&cluster, "sin1").with_relay());
    // Rules for routing act as the firewall. They have to come before the table of local addresses.
    let firewall = format!("pref 10 ipproto tcp dport {} prohibit", sin.relay.port());
    for command in ["rule add pref 100 table local", "rule del pref 0"] {
        ip(command);
    }
    ip(&format!("rule add {firewall}"));
    let _processes = [fra.start(&cluster), sin.start(&cluster)];
    apply(&cluster, &shop(address, "sin", ""));
    wait_for_problem(&cluster, &fra, "relay_unreachable");
    let on_call = OnCall(|arguments: &[&str]| cluster.run(arguments));
    let problem =
        on_call.wait_for_problem("relay_unreachable", &["fra1 cannot", "sin1 is running"]);
    let step = format!("open the firewall for TCP from these nodes to {}", sin.relay);
    assert!(problem.next().starts_with(&step), "{problem:?}");

    ip(&format!("rule del {firewall}"));
    eventually(TIMEOUT, "the target responds", || fra.status().filter(|status| *status == 200));
    on_call.wait_until_healthy();
}

/// Whether this process has a network namespace of its own, with only the loopback interface. If it
/// has none, this runs the test of that name in a process that has one.
fn is_in_own_network(test: &str) -> bool {
    const VARIABLE: &str = "TEST_HAS_OWN_NETWORK";
    if std::env::var_os(VARIABLE).is_some() {
        ip("link set lo up");
        return true;
    }
    let unshare = || {
        let mut command = Command::new("unshare");
        command.args(["--map-root-user", "--net"]);
        command
    };
    if !unshare().args(["ip", "rule"]).output().is_ok_and(|output| output.status.success()) {
        crate::harness::skip("this test needs user namespaces and iproute2");
        return false;
    }
    let program = std::env::current_exe().unwrap();
    let output = unshare()
        .arg(program)
        .args(["--include-ignored", "--exact", test])
        .env(VARIABLE, "1")
        .output()
        .unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(printed.contains("ok. 1 passed"), "{printed}");
    false
}

fn ip(arguments: &str) {
    assert!(Command::new("ip").args(arguments.split(' ')).status().unwrap().success());
}

#[test]
fn relaying_without_certificate_suggests_joining_fleet() {
    let fleet = Fleet::start(1);
    let file = fleet.rules_file("shop.yaml", &shop(fleet.targets[0].0, "sin", ""));
    let names_certificate = |arguments: &[&str]| {
        let output = run(&[arguments, &["--orchestrator", &fleet.url()]].concat());
        let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        said.contains("without a fleet certificate") && said.contains("--join TOKEN")
    };
    assert!(names_certificate(&["apply", "-f", &file, "--wait=all"]));
    assert!(names_certificate(&["explain", "http://shop.test/"]));
    eventually(TIMEOUT, "check names the node", || names_certificate(&["check"]).then_some(()));
}
