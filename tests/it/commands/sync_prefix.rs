//! `tradewind sync` deletes only rules of its own prefix, and only while the prefix is its own.
//!
//! The orchestrator and the command are real processes. The Docker daemon is a mock on a Unix
//! socket in a temporary directory.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde_json::{Value, json};

use crate::harness::{Fleet, Process, eventually, http, ok};

mod heartbeats;
mod pools;
mod ports;
mod tokens;
mod traefik;

const TIMEOUT: Duration = Duration::from_secs(20);
/// The exit code for a command line that cannot be used.
const USAGE: Option<i32> = Some(2);

#[test]
fn sync_deletes_only_rules_with_its_prefix() {
    let orchestrator = Orchestrator::start();
    // These ids sort before and after the prefix, or contain it.
    let others = ["a", "a.web", "aa-web", "my-a-web"];
    others.iter().for_each(|id| orchestrator.write_rule(id));
    let before = orchestrator.versions("");
    let daemon = MockDocker::start(&["api", "web"]);
    let _sync = orchestrator.sync(&daemon, "a-", &[]);
    orchestrator.wait_for_rules("a-", &["api", "sync.owner", "web"]);
    let web_version = orchestrator.versions("a-")["web"];

    daemon.set_containers(&["web"]);
    orchestrator.wait_for_rules("a-", &["sync.owner", "web"]);
    assert_eq!(orchestrator.versions("a-")["web"], web_version, "an equal rule is not written");

    daemon.set_containers(&[]);
    orchestrator.wait_for_rules("a-", &["sync.owner"]);
    let mut after = orchestrator.versions("");
    after.remove("a-sync.owner");
    assert_eq!(after, before);
}

#[test]
fn syncs_with_different_prefixes_do_not_interfere() {
    let orchestrator = Orchestrator::start();
    let first = MockDocker::start(&["web"]);
    let second = MockDocker::start(&["web"]);
    let _first_sync = orchestrator.sync(&first, "a-", &[]);
    let _second_sync = orchestrator.sync(&second, "b-", &[]);
    orchestrator.wait_for_rules("", &["a-sync.owner", "a-web", "b-sync.owner", "b-web"]);
    let before = orchestrator.versions("b-");

    first.set_containers(&[]);
    orchestrator.wait_for_rules("a-", &["sync.owner"]);
    assert_eq!(orchestrator.versions("b-"), before);
}

#[test]
fn sync_refuses_prefix_in_use_without_take_over() {
    let orchestrator = Orchestrator::start();
    orchestrator.write_rule("a-manual");
    let before = orchestrator.versions("");
    let daemon = MockDocker::start(&["web"]);
    assert_refused(orchestrator.sync(&daemon, "a-", &[]), "would be deleted, such as a-manual");
    assert_refused(orchestrator.sync(&daemon, "", &["--take-over"]), "--prefix");
    assert_eq!(orchestrator.versions(""), before);

    let _sync = orchestrator.sync(&daemon, "a-", &["--take-over"]);
    orchestrator.wait_for_rules("a-", &["sync.owner", "web"]);
}

#[test]
fn sync_never_deletes_rules_of_another_source() {
    let orchestrator = Orchestrator::start();
    let owner = MockDocker::start(&["web"]);
    let _sync = orchestrator.sync(&owner, "team-a-", &[]);
    orchestrator.wait_for_rules("team-a-", &["sync.owner", "web"]);
    let before = orchestrator.versions("");

    let other = MockDocker::start(&["api"]);
    assert_refused(orchestrator.sync(&other, "team-a-", &[]), "belong to a source other than");
    assert_refused(
        orchestrator.sync(&other, "team-a-", &["--replica"]),
        "belong to a source other than",
    );
    assert_refused(orchestrator.sync(&other, "team-", &[]), "would be deleted");
    assert_eq!(orchestrator.versions(""), before);
}

#[test]
fn sync_exits_when_its_prefix_is_taken_over() {
    let orchestrator = Orchestrator::start();
    let previous = MockDocker::start(&["web"]);
    // The flag applies to the first commit only, so this process must not take the prefix back.
    let previous_sync = orchestrator.sync(&previous, "a-", &["--take-over"]);
    orchestrator.wait_for_rules("a-", &["sync.owner", "web"]);
    let successor = MockDocker::start(&["api"]);
    let _sync = orchestrator.sync(&successor, "a-", &["--take-over"]);
    orchestrator.wait_for_rules("a-", &["api", "sync.owner"]);
    let before = orchestrator.versions("");

    previous.set_containers(&["blog"]);
    assert_refused(previous_sync, "belong to a source other than");
    assert_eq!(orchestrator.versions(""), before);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn restarted_sync_deletes_rules_of_stopped_containers() {
    let orchestrator = Orchestrator::start();
    let daemon = MockDocker::start(&["api", "web"]);
    let sync = orchestrator.sync(&daemon, "a-", &[]);
    orchestrator.wait_for_rules("a-", &["api", "sync.owner", "web"]);
    let mut expected = orchestrator.versions("a-");
    assert_refused(orchestrator.sync(&daemon, "a-", &[]), "--replica");
    assert_eq!(sync.terminate(), Some(0));
    assert_eq!(orchestrator.versions("a-"), expected, "the rules outlive the process");

    daemon.set_containers(&["web"]);
    let _sync = orchestrator.sync(&daemon, "a-", &[]);
    orchestrator.wait_for_rules("a-", &["sync.owner", "web"]);
    expected.remove("api");
    assert_eq!(orchestrator.versions("a-"), expected);
}

#[test]
fn sync_keeps_rules_when_docker_returns_error() {
    let orchestrator = Orchestrator::start();
    let daemon = MockDocker::start(&["web"]);
    let sync = orchestrator.sync(&daemon, "a-", &[]);
    orchestrator.wait_for_rules("a-", &["sync.owner", "web"]);
    let before = orchestrator.versions("");

    daemon.set_listing(500, json!({ "message": "the daemon is restarting" }));
    eventually(TIMEOUT, "the error is logged", || {
        sync.log().contains("the daemon is restarting").then_some(())
    });
    assert_eq!(orchestrator.versions(""), before);

    daemon.set_containers(&["api", "web"]);
    orchestrator.wait_for_rules("a-", &["api", "sync.owner", "web"]);
}

fn assert_refused(mut sync: Process, cause: &str) {
    assert_eq!(sync.ended(TIMEOUT), USAGE);
    assert!(sync.log().contains(cause), "{cause:?} is not in: {}", sync.log());
}

/// An orchestrator without nodes.
struct Orchestrator(Fleet);

impl Orchestrator {
    fn start() -> Orchestrator {
        let mut fleet = Fleet::prepare(0, None);
        fleet.start_orchestrator();
        eventually(TIMEOUT, "the HTTP port responds", || {
            http(fleet.http, "GET", "/v1/rules", None)
        });
        Orchestrator(fleet)
    }

    fn sync(&self, daemon: &MockDocker, prefix: &str, flags: &[&str]) -> Process {
        let socket = daemon.directory.path().join(SOCKET).display().to_string();
        let url = self.0.url();
        let command =
            ["sync", "docker", "--socket", &socket, "--orchestrator", &url, "--prefix", prefix];
        let arguments: Vec<String> = command.iter().chain(flags).map(ToString::to_string).collect();
        Process::start(&arguments)
    }

    fn write_rule(&self, id: &str) {
        let hosts = [format!("{id}.example")];
        let data = json!({ "match": { "hosts": hosts }, "respond": { "body": id } });
        let file = self.0.rules_file("rule.json", &json!({ "id": id, "data": data }).to_string());
        ok(&["apply", "-f", &file, "--orchestrator", &self.0.url()]);
    }

    /// The versions of the rules with this prefix, by the rest of their id.
    fn versions(&self, prefix: &str) -> BTreeMap<String, u64> {
        let listed = http(self.0.http, "GET", "/v1/rules", None).unwrap().json();
        let version = |(id, rule): (&String, &Value)| {
            Some((id.strip_prefix(prefix)?.to_owned(), rule["version"].as_u64().unwrap()))
        };
        listed["rules"].as_object().unwrap().iter().filter_map(version).collect()
    }

    /// Waits until the prefix has exactly these rules; `names` are sorted and without the prefix.
    fn wait_for_rules(&self, prefix: &str, names: &[&str]) {
        eventually(TIMEOUT, &format!("the rules of {prefix:?} are {names:?}"), || {
            self.versions(prefix).keys().eq(names).then_some(())
        });
    }
}

const SOCKET: &str = "docker.sock";

/// The endpoints of a Docker daemon that `sync docker` uses.
struct MockDocker {
    directory: tempfile::TempDir,
    state: Arc<Mutex<DockerState>>,
}

#[derive(Default)]
struct DockerState {
    /// The status and the body of the response to `/containers/json`.
    listing: (u16, Value),
    /// Replaces the response to `/info`.
    info: Option<Value>,
    event_streams: Vec<UnixStream>,
}

impl MockDocker {
    fn start(containers: &[&str]) -> MockDocker {
        let directory = tempfile::tempdir().unwrap();
        let listener = UnixListener::bind(directory.path().join(SOCKET)).unwrap();
        // Each daemon has its own id, which makes it a source of its own.
        let info = json!({ "ID": directory.path().display().to_string(), "Name": "mock" });
        let daemon = MockDocker { directory, state: Arc::default() };
        daemon.set_containers(containers);
        let state = daemon.state.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                // The test may have ended the client.
                let _ = respond(stream, &info, &state);
            }
        });
        daemon
    }

    fn set_containers(&self, names: &[&str]) {
        self.set_listing(200, names.iter().map(|name| container(name)).collect());
    }

    /// Changes the list of containers and sends an event.
    fn set_listing(&self, status: u16, body: Value) {
        let mut state = self.state.lock().unwrap();
        state.listing = (status, body);
        state.event_streams.retain_mut(|stream| stream.write_all(b"{}\n").is_ok());
    }
}

fn respond(
    mut stream: UnixStream,
    info: &Value,
    state: &Mutex<DockerState>,
) -> std::io::Result<()> {
    let lines = BufReader::new(&stream).lines().map_while(Result::ok);
    let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
    let path = head.first().and_then(|line| line.split([' ', '?']).nth(1));
    let mut state = state.lock().unwrap();
    let (status, body) = match path {
        Some("/info") => (200, state.info.as_ref().unwrap_or(info).clone()),
        Some("/containers/json") => state.listing.clone(),
        Some("/events") => {
            stream.write_all(b"HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n")?;
            state.event_streams.push(stream);
            return Ok(());
        }
        Some(path) => {
            let mut listed = state.listing.1.as_array().into_iter().flatten();
            let found = listed.find(|one| path.split('/').nth(2) == one["Id"].as_str());
            found.map_or((404, Value::Null), |one| (200, one.clone()))
        }
        None => (404, Value::Null),
    };
    write!(stream, "HTTP/1.1 {status} Status\r\nconnection: close\r\n\r\n{body}")
}

/// A running container whose labels describe one router of the same name.
fn container(name: &str) -> Value {
    let label = format!("traefik.http.routers.{name}.rule");
    json!({
        "Names": [format!("/{name}")],
        "State": "running",
        "Labels": { "traefik.enable": "true", label: format!("Host(`{name}.example`)") },
        "Ports": [{ "Type": "tcp", "PrivatePort": 8080 }],
        "HostConfig": { "NetworkMode": "host" },
    })
}
