//! Password files and keys are loaded when requests need them: at startup, in a hot restart, for a
//! new rule and for a new key. `check` reports missing ones, and an auth service that is down.

use std::net::{SocketAddr, TcpListener};
use std::process::Output;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde_json::{Value, json};

use super::{Issuer, SECRET_HASH, TIMEOUT, basic, claims, start_server, write_auth_file};
use crate::harness::{
    Fleet, Process, eventually, free_ports, http, http_with, ok, run, with_rules,
};
use crate::operation::incident::OnCall;

#[test]
#[ignore = "slow"]
fn valid_credentials_are_accepted_during_hot_restarts() {
    let (issuer, server) = (Issuer::with_key("issuer.pem"), KeyServer::start());
    server.publish(&issuer.key_set());
    let node = RestartableNode::new(&server.url);
    let mut running = node.start();
    let credentials = [("/staff", basic("anna", "secret")), ("/api", issuer.bearer(&claims()))];
    let (passed, refused) = (AtomicU64::new(0), Mutex::new(Vec::new()));
    let is_over = AtomicBool::new(false);

    std::thread::scope(|scope| {
        for (path, authorization) in &credentials {
            scope.spawn(|| {
                while !is_over.load(SeqCst) {
                    match status(node.traffic, path, authorization) {
                        Some(200) => _ = passed.fetch_add(1, SeqCst),
                        other => refused.lock().unwrap().push((*path, other)),
                    }
                    std::thread::sleep(Duration::from_millis(5));
                }
            });
        }
        let hot_restarts = scope.spawn(|| {
            for number in 0..10 {
                // Half of the new processes have only the stored keys.
                server.publish(&if number % 2 == 0 { issuer.key_set() } else { String::new() });
                let next = Process::start(&node.arguments);
                assert_eq!(running.ended(TIMEOUT * 2), Some(0));
                running = next;
                let before = passed.load(SeqCst);
                eventually(TIMEOUT, "requests go on", || {
                    (passed.load(SeqCst) > before + 10).then_some(())
                });
            }
        });
        let result = hot_restarts.join();
        is_over.store(true, SeqCst);
        result.unwrap();
    });

    assert_eq!(*refused.lock().unwrap(), []);
}

#[test]
fn unresponsive_jwt_issuer_does_not_affect_other_rules() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let node = RestartableNode::new(&format!("http://{}/keys", silent.local_addr().unwrap()));
    let _running = node.start();

    assert_eq!(status(node.traffic, "/staff", &basic("anna", "secret")), Some(200));
    let token = Issuer::with_key("issuer.pem").bearer(&claims());
    assert_eq!(status(node.traffic, "/api", &token), Some(503));
}

#[test]
fn jwt_signed_with_rotated_key_is_accepted_immediately() {
    let (issuer, server) = (Issuer::with_key("issuer.pem"), KeyServer::start());
    server.publish(&Issuer::with_key("other.pem").key_set().replace("first", "former"));
    let node = RestartableNode::new(&server.url);
    let _running = node.start();
    eventually(TIMEOUT, "the former key is loaded", || {
        (status(node.traffic, "/api", "Bearer none") == Some(401)).then_some(())
    });
    server.publish(&issuer.key_set());
    assert_eq!(status(node.traffic, "/api", &issuer.bearer(&claims())), Some(200));
}

#[test]
#[ignore = "slow"]
fn check_reports_missing_password_file_until_restored() {
    let fleet = Fleet::start(2);
    let write_users = |node: usize, path: &str| {
        let file = fleet.nodes[node].data.join(path);
        std::fs::create_dir_all(file.parent().unwrap()).unwrap();
        std::fs::write(file, format!("anna:{SECRET_HASH}\n")).unwrap();
    };
    write_users(0, "logins/staff");
    // The site has the filter, and the requests fail at the rule `demo`.
    let filters = json!([{ "basicAuth": { "usersFile": "staff" } }]);
    apply(&fleet, &json!({ "id": "office", "data": { "site": {}, "filters": filters } }));
    let anna = basic("anna", "secret");
    assert_eq!(status(fleet.nodes[0].traffic, "/", &anna), Some(200));
    let on_call = on_call(&fleet, 1, "/", &anna);
    let cause =
        on_call.wait_for_problem("auth_unavailable", &["n2: rule ", "(staff: No such file"]);
    let merged = on_call.wait_for_problem("auth_unavailable", &["; demo: ", "fail with 503"]);
    assert!(merged.rules.unwrap().contains(&"demo".to_owned()));
    assert!(cause.next().contains("logins/staff in the --data directory of n2"), "{cause:?}");

    write_users(1, "logins/staff");
    on_call.wait_until_healthy();
    assert_eq!(status(fleet.nodes[1].traffic, "/", &anna), Some(200));
}

#[test]
#[ignore = "slow"]
fn check_reports_jwt_issuer_outage_until_recovery() {
    let fleet = Fleet::start(1);
    let (issuer, server) = (Issuer::with_key("issuer.pem"), KeyServer::start());
    apply(&fleet, &forwarding(&fleet, "api", &super::jwt_filter("keysUrl", &server.url)));
    let token = issuer.bearer(&claims());
    let on_call = on_call(&fleet, 0, "/api", &token);
    let cause =
        on_call.wait_for_problem("auth_unavailable", &["n1: rule api: ", &server.url, "502"]);
    on_call.wait_for_problem("auth_unavailable", &["; api: ", "fail with 503"]);
    assert!(cause.next().starts_with("check that the issuer is up"), "{cause:?}");
    assert_eq!(on_call.problems().len(), 1, "one cause is one problem");

    server.publish(&issuer.key_set());
    on_call.wait_until_healthy();
    assert_eq!(status(fleet.nodes[0].traffic, "/api", &token), Some(200));
}

#[test]
#[ignore = "slow"]
fn check_reports_missing_or_unreachable_auth_service() {
    let (fleet, service) = (Fleet::start(1), free_ports(1)[0].to_string());
    let filter = json!({ "forwardAuth": { "rule": "sso", "path": "/" } });
    apply(&fleet, &forwarding(&fleet, "wiki", &filter));
    let on_call = on_call(&fleet, 0, "/wiki", "none");
    let missing = on_call.wait_for_problem(
        "auth_unavailable",
        &["n1: rule wiki: ", "(sso: the auth service rule is missing"],
    );
    assert!(missing.next().contains("create the referenced rule with"), "{missing:?}");
    let targets = json!([{ "url": format!("http://{service}") }]);
    let sso = json!({ "id": "sso", "data": { "match": { "hosts": ["sso"] }, "targets": targets } });
    apply(&fleet, &sso);

    let cause =
        on_call.wait_for_problem("auth_unavailable", &["the auth service is down", &service]);
    on_call.wait_for_problem("auth_unavailable", &["; wiki: ", "; sso: "]);
    assert!(cause.next().starts_with("start the auth service"), "{cause:?}");
    assert_eq!(on_call.problems().len(), 1, "one cause is one problem");
    let arguments = ["demo", "target", "--listen", &service, "--region", "fra"];
    let _service = Process::start(&arguments.map(str::to_owned));
    on_call.wait_until_healthy();
    assert_eq!(status(fleet.nodes[0].traffic, "/wiki", "none"), Some(200));
}

/// A client sends a request to this node before each command.
fn on_call(
    fleet: &Fleet,
    node: usize,
    path: &str,
    authorization: &str,
) -> OnCall<impl Fn(&[&str]) -> Output> {
    OnCall(move |arguments: &[&str]| {
        status(fleet.nodes[node].traffic, path, authorization);
        run(&[arguments, &["--orchestrator", &fleet.url()]].concat())
    })
}

fn apply(fleet: &Fleet, rule: &Value) {
    let file = fleet.rules_file("rules.json", &rule.to_string());
    ok(&["apply", &file, "--wait=all", "--orchestrator", &fleet.url()]);
}

/// Like `rule`, but with a target of the fleet.
fn forwarding(fleet: &Fleet, id: &str, filter: &Value) -> Value {
    let mut rule = rule(id, filter);
    let data = rule["data"].as_object_mut().unwrap();
    data.remove("respond");
    data.insert("targets".to_owned(), json!([{ "url": format!("http://{}", fleet.targets[0].0) }]));
    rule
}

/// A node that can be started again and again, with the rules of `rules` and the user `anna`.
struct RestartableNode {
    arguments: Vec<String>,
    traffic: SocketAddr,
    peer: SocketAddr,
    directory: tempfile::TempDir,
}

impl RestartableNode {
    fn new(keys_url: &str) -> RestartableNode {
        let directory = tempfile::tempdir().unwrap();
        let at = |name: &str| directory.path().join(name);
        write_auth_file(directory.path(), "staff", &format!("anna:{SECRET_HASH}\n"));
        std::fs::write(at("rules.json"), Value::from(rules(keys_url)).to_string()).unwrap();
        let (ports, socket) = (free_ports(2), at("hot-restart").display().to_string());
        let (traffic, peer) = (ports[0], ports[1]);
        let flags = ["--hot-restart", &socket, "--traffic-threads", "1"];
        let arguments = with_rules("edge", (traffic, peer), &at("data"), &at("rules.json"), &flags);
        RestartableNode { arguments, traffic, peer, directory }
    }

    /// Returns when the node is ready, and accepts a hot restart.
    fn start(&self) -> Process {
        let process = Process::start(&self.arguments);
        eventually(TIMEOUT, "the node is ready", || {
            let is_ready = http(self.peer, "GET", "/readyz", None)?.status == 200;
            (is_ready && self.directory.path().join("hot-restart").exists()).then_some(())
        });
        process
    }
}

/// A server for a key set. It fails while the set is the empty text.
struct KeyServer {
    url: String,
    keys: Arc<Mutex<String>>,
}

impl KeyServer {
    fn start() -> KeyServer {
        let keys = Arc::<Mutex<String>>::default();
        let published = keys.clone();
        let address = start_server(move |_| {
            let keys = published.lock().unwrap().clone();
            (if keys.is_empty() { 502 } else { 200 }, keys)
        });
        KeyServer { url: format!("http://{address}/keys"), keys }
    }

    fn publish(&self, keys: &str) {
        keys.clone_into(&mut self.keys.lock().unwrap());
    }
}

fn rules(keys_url: &str) -> Vec<Value> {
    let staff = rule("staff", &json!({ "basicAuth": { "usersFile": "staff" } }));
    vec![staff, rule("api", &super::jwt_filter("keysUrl", keys_url))]
}

/// A rule that responds to the path with its id.
fn rule(id: &str, filter: &Value) -> Value {
    let conditions = json!({ "any": [{ "path": { "prefix": format!("/{id}") } }] });
    json!({ "id": id, "data": { "match": conditions, "filters": [filter], "respond": {} } })
}

fn status(node: SocketAddr, path: &str, authorization: &str) -> Option<u16> {
    http_with(node, "GET", path, &[("authorization", authorization)], None).map(|it| it.status)
}
