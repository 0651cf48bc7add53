//! No request fails when a node shuts down or another process replaces it.

use std::io::{BufRead, BufReader, IoSlice, Read, Write};
use std::mem::MaybeUninit;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::fd::AsFd;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags, sendmsg};
use tradewind_model::release::LOWEST_RULE_FORMAT;
use tradewind_model::rule::RULE_FORMAT;

use crate::harness::{
    DEADLINE, Process, binary, eventually, free_ports, http, isolated, respond_rule, run,
    with_rules,
};

/// The first message of a process that asks for a hot restart.
const GREETING: &[u8] = b"tradewind hand-over 1\n";

/// A node with a rules file that answers `/` by itself.
struct StandaloneNode {
    directory: tempfile::TempDir,
    traffic: SocketAddr,
    peer: SocketAddr,
}

impl StandaloneNode {
    fn new() -> StandaloneNode {
        let directory = tempfile::tempdir().unwrap();
        let rules = "id: one\ndata: { respond: { body: here } }\n";
        std::fs::write(directory.path().join("rules.yaml"), rules).unwrap();
        let ports = free_ports(2);
        StandaloneNode { directory, traffic: ports[0], peer: ports[1] }
    }

    fn socket(&self) -> PathBuf {
        self.directory.path().join("hot-restart")
    }

    fn arguments(&self, threads: u32) -> Vec<String> {
        let at = |name: &str| self.directory.path().join(name);
        let (socket, threads) = (self.socket().display().to_string(), threads.to_string());
        let more = ["--hot-restart", &socket, "--traffic-threads", &threads];
        with_rules("solo", (self.traffic, self.peer), &at("data"), &at("rules.yaml"), &more)
    }

    fn start(&self, threads: u32) -> Process {
        Process::start(&self.arguments(threads))
    }

    /// The same with more flags; requests stand in `log`.
    fn start_with(&self, more: &[&str]) -> Process {
        let log = self.log().display().to_string();
        let mut arguments = self.arguments(1);
        arguments.extend(["--access-log", &log].iter().chain(more).map(ToString::to_string));
        Process::start(&arguments)
    }

    fn log(&self) -> PathBuf {
        self.directory.path().join("access.log")
    }

    /// The target of `/held`, which is this test.
    fn start_held_target(&self) -> TcpListener {
        let target = TcpListener::bind("127.0.0.1:0").unwrap();
        let rules = format!(
            "id: one\ndata: {{ respond: {{ body: here }} }}\n---\nid: held\ndata: {{ match: {{ \
             any: [{{ path: {{ exact: /held }} }}] }}, targets: [{{ url: \"http://{}\" }}] }}\n",
            target.local_addr().unwrap()
        );
        std::fs::write(self.directory.path().join("rules.yaml"), rules).unwrap();
        target
    }

    fn send_held_request(&self) -> TcpStream {
        let mut client = TcpStream::connect(self.traffic).unwrap();
        client.set_read_timeout(Some(Duration::from_mins(1))).unwrap();
        client.write_all(b"GET /held HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n").unwrap();
        client
    }

    /// Asks for a hot restart as a program with this rule format. Returns the connection, and the
    /// side channel on which the node explains a refusal.
    fn request_hot_restart(&self, rule_format: u32) -> (UnixStream, UnixStream) {
        let stream = UnixStream::connect(self.socket()).unwrap();
        let (mut side_channel, other_end) = UnixStream::pair().unwrap();
        side_channel.write_all(&rule_format.to_be_bytes()).unwrap();

        let handles = [other_end.as_fd()];
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        control.push(SendAncillaryMessage::ScmRights(&handles));
        sendmsg(&stream, &[IoSlice::new(GREETING)], &mut control, SendFlags::empty()).unwrap();
        (stream, side_channel)
    }

    /// Returns the reason why the node refuses a hot restart by a program with this rule format.
    fn hot_restart_refusal(&self, rule_format: u32) -> String {
        let (mut stream, side_channel) = self.request_hot_restart(rule_format);
        assert_eq!(stream.read(&mut [0]).unwrap(), 0, "it gets no socket");
        std::io::read_to_string(side_channel).unwrap()
    }

    fn is_serving(&self) -> bool {
        http(self.traffic, "GET", "/", None).is_some_and(|answer| answer.body == "here")
    }

    fn wait_until_up(&self) {
        eventually(DEADLINE, "the node serves", || self.is_serving().then_some(()));
        eventually(DEADLINE, "it can hand over", || self.socket().exists().then_some(()));
    }

    fn wait_until_unready(&self) {
        eventually(DEADLINE, "it is unready", || {
            let answer = http(self.peer, "GET", "/readyz", None)?;
            (answer.status == 503).then_some(())
        });
    }

    fn wait_until_closed(&self) {
        eventually(DEADLINE, "it takes no connections", || TcpStream::connect(self.traffic).err());
    }

    /// An override by hand, which needs the disk.
    fn write_rule(&self, name: &str) -> u16 {
        let path = format!("/v1/configuration/{name}");
        http(self.peer, "POST", &path, Some(&respond_rule(name))).map_or(0, |answer| answer.status)
    }
}

#[test]
#[ignore = "slow"]
fn hot_restart_drops_no_connections() {
    let node = StandaloneNode::new();
    let mut running = node.start(2);
    node.wait_until_up();
    assert_eq!(node.write_rule("before"), 200);

    let over = AtomicBool::new(false);
    let (served, failed) = (AtomicU64::new(0), AtomicU64::new(0));
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                while !over.load(SeqCst) {
                    let count = if node.is_serving() { &served } else { &failed };
                    count.fetch_add(1, SeqCst);
                    std::thread::sleep(PACE);
                }
            });
        }
        // More threads than sockets, then fewer.
        for threads in [3, 1, 2] {
            let at = served.load(SeqCst);
            let next = node.start(threads);
            assert_eq!(running.ended(Duration::from_secs(30)), Some(0), "the one before leaves");
            running = next;
            eventually(DEADLINE, "requests go on", || {
                (served.load(SeqCst) > at + 20).then_some(())
            });
        }
        over.store(true, SeqCst);
    });

    assert_eq!(failed.load(SeqCst), 0, "of {}", served.load(SeqCst));
    assert!(served.load(SeqCst) > 60);
    let kept = http(node.traffic, "GET", "/before", None).unwrap();
    assert_eq!(kept.body, "before", "the override survives hot restarts");
    assert_eq!(node.write_rule("after"), 200, "the new process owns the data directory");
}

#[test]
fn aborted_hot_restart_leaves_old_process_serving() {
    let node = StandaloneNode::new();
    let running = node.start(1);
    node.wait_until_up();

    let (mut newcomer, _side_channel) = node.request_hot_restart(RULE_FORMAT);
    let mut word = [0; 1];
    newcomer.read_exact(&mut word).unwrap();
    assert_eq!(node.write_rule("meanwhile"), 507, "the directory is lent: it happened");
    assert!(node.is_serving());

    drop(newcomer);
    eventually(DEADLINE, "the disk is taken back", || {
        (node.write_rule("later") == 200).then_some(())
    });

    let mut stranger = UnixStream::connect(node.socket()).unwrap();
    stranger.write_all(b"something else entirely\n").unwrap();
    assert_eq!(stranger.read(&mut word).unwrap_or(0), 0, "strangers are let go");
    assert!(node.is_serving());
    assert_eq!(running.terminate(), Some(0));
}

#[test]
fn node_shuts_down_despite_stalled_hot_restart() {
    let node = StandaloneNode::new();
    let mut running = node.start(1);
    node.wait_until_up();
    let (mut newcomer, _side_channel) = node.request_hot_restart(RULE_FORMAT);
    newcomer.read_exact(&mut [0; 1]).unwrap();
    assert_eq!(node.write_rule("meanwhile"), 507, "the directory is lent: it happened");
    running.signal("TERM");
    assert_eq!(running.ended(Duration::from_secs(5)), Some(0));
    drop(newcomer);
}

#[test]
fn hot_restart_succeeds_during_graceful_shutdown() {
    // The first time while the node only says that it is unready, then while it drains.
    for delay in ["60s", "0s"] {
        let node = StandaloneNode::new();
        let slow = node.start_held_target();
        let flags = ["--drain-delay", delay, "--drain-timeout", "60s"];
        let mut running = node.start_with(&flags);
        node.wait_until_up();

        let mut client = node.send_held_request();
        let (mut target, _) = slow.accept().unwrap();
        target.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 8\r\n\r\nhalf").unwrap();

        running.signal("TERM");
        node.wait_until_unready();
        if delay == "0s" {
            node.wait_until_closed();
        }

        let _newcomer = node.start_with(&flags);
        eventually(DEADLINE, "the newcomer serves", || {
            let answer = http(node.peer, "GET", "/readyz", None)?;
            (answer.status == 200 && node.is_serving()).then_some(())
        });

        target.write_all(b"rest").unwrap();
        let mut answer = String::new();
        client.read_to_string(&mut answer).unwrap();
        assert!(answer.ends_with("halfrest"), "{delay}: {answer}");
        assert_eq!(running.ended(Duration::from_secs(10)), Some(0), "{delay}");
        assert!(node.is_serving());
        assert_eq!(node.write_rule("after"), 200, "the new process owns the data directory");
    }
}

#[test]
fn sigterm_does_not_abort_hot_restart_in_progress() {
    let node = StandaloneNode::new();
    let mut running = node.start_with(&["--drain-delay", "60s"]);
    node.wait_until_up();

    let (mut newcomer, _side_channel) = node.request_hot_restart(RULE_FORMAT);
    let mut given = [0; 2];
    newcomer.read_exact(&mut given).unwrap();
    assert_eq!(&given, b"+.", "sockets, and that these are all");

    running.signal("TERM");
    node.wait_until_unready();

    newcomer.write_all(b"serving\n").unwrap();
    let mut leaving = [0; b"leaving\n".len()];
    newcomer.read_exact(&mut leaving).unwrap();
    assert_eq!(&leaving, b"leaving\n");
    assert_eq!(running.ended(Duration::from_secs(10)), Some(0), "nobody has to see it unready");
}

#[test]
fn terminating_new_process_cancels_hot_restart() {
    let node = StandaloneNode::new();
    // What it waits for at its start.
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let rules = format!(
        "id: one\ndata: {{ respond: {{ body: here }} }}\n---\nid: checked\ndata: {{ match: {{ any: \
         [{{ path: {{ exact: /checked }} }}] }}, targets: [{{ url: \"http://{}\" }}], health: {{ \
         active: {{ path: /, interval: 30s, timeout: 20s }} }} }}\n",
        silent.local_addr().unwrap()
    );
    std::fs::write(node.directory.path().join("rules.yaml"), rules).unwrap();
    let running = node.start(1);
    node.wait_until_up();

    let mut newcomer = node.start(1);
    let mut written = 0;
    eventually(DEADLINE, "the directory is lent: it happened", || {
        written += 1;
        (node.write_rule(&format!("rule-{written}")) == 507).then_some(())
    });
    assert_eq!(node.write_rule("lost"), 507, "the newcomer takes nothing yet that it may not keep");

    newcomer.signal("TERM");
    assert_eq!(newcomer.ended(Duration::from_secs(10)), Some(0));
    eventually(DEADLINE, "the disk is taken back", || {
        (node.write_rule("later") == 200).then_some(())
    });
    assert!(node.is_serving());
    assert_eq!(running.terminate(), Some(0));
}

/// Starts a node that takes over from this test, which has nothing to give; it serves then, and
/// waits for the word that the process before leaves.
fn start_takeover(node: &StandaloneNode) -> (Process, UnixListener, UnixStream) {
    let listener = UnixListener::bind(node.socket()).unwrap();
    let newcomer = node.start_with(&[]);
    let (mut stream, _) = listener.accept().unwrap();
    stream.set_read_timeout(Some(Duration::from_mins(1))).unwrap();
    let mut greeting = [0; GREETING.len()];
    stream.read_exact(&mut greeting).unwrap();
    stream.write_all(b".").unwrap();
    let mut serving = [0; b"serving\n".len()];
    stream.read_exact(&mut serving).unwrap();
    assert_eq!(&serving, b"serving\n");
    (newcomer, listener, stream)
}

#[test]
fn new_process_survives_crash_of_old_during_hot_restart() {
    let node = StandaloneNode::new();
    let (newcomer, listener, stream) = start_takeover(&node);
    drop((listener, stream));
    eventually(DEADLINE, "the newcomer can hand over", || UnixStream::connect(node.socket()).ok());
    assert!(node.is_serving());
    assert_eq!(newcomer.terminate(), Some(0));
}

#[test]
fn new_process_exits_when_old_one_aborts_hot_restart() {
    let node = StandaloneNode::new();
    let slow = node.start_held_target();
    let (mut newcomer, _listener, stream) = start_takeover(&node);
    let mut client = node.send_held_request();
    let (mut target, _) = slow.accept().unwrap();
    drop(stream);
    node.wait_until_closed();
    target.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\nlast").unwrap();
    let mut answer = String::new();
    client.read_to_string(&mut answer).unwrap();
    assert!(answer.ends_with("last"), "{answer}");
    assert_eq!(newcomer.ended(Duration::from_secs(20)), Some(1));
    let text = std::fs::read_to_string(node.log()).unwrap();
    assert!(text.contains("\"path\":\"/held\""), "what it served stands in its log: {text}");
}

#[test]
fn unusable_restart_socket_is_fatal_only_on_cold_start() {
    let node = StandaloneNode::new();
    let (newcomer, _listener, mut stream) = start_takeover(&node);
    std::fs::remove_file(node.socket()).unwrap();
    std::fs::write(node.socket(), "in the way").unwrap();
    stream.write_all(b"leaving\n").unwrap();
    assert!(node.is_serving());
    assert_eq!(newcomer.terminate(), Some(0), "it served until it was told to end");
    let mut first = node.start(1);
    let refused = first.ended(Duration::from_secs(20));
    assert_eq!(refused, Some(78), "where nobody is replaced the flag is wrong");
}

#[test]
fn hot_restart_is_aborted_when_rules_fail_to_load() {
    let node = StandaloneNode::new();
    let mut running = node.start(1);
    node.wait_until_up();
    let file = node.directory.path().join("rules.yaml");
    let rules = std::fs::read(&file).unwrap();
    let arguments = node.arguments(1);
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();

    for (text, cause) in [(Some("id: ["), "invalid YAML"), (None, "No such file")] {
        match text {
            Some(text) => std::fs::write(&file, text).unwrap(),
            None => std::fs::remove_file(&file).unwrap(),
        }
        let output = run(&arguments);
        let said = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(78), "{said}");
        assert!(said.contains("rules file") && said.contains(cause), "{said}");
        assert!(node.is_serving(), "the running process serves on");
    }

    std::fs::write(&file, rules).unwrap();
    let _next = node.start(1);
    assert_eq!(running.ended(Duration::from_secs(30)), Some(0), "the next one takes over");
    assert!(node.is_serving());
}

#[test]
fn invalid_hot_restart_socket_path_fails_at_startup() {
    let node = StandaloneNode::new();
    let socket = node.socket().display().to_string();
    let wrong = node.directory.path().join("missing/hot-restart").display().to_string();
    let arguments = node.arguments(1);
    let words = arguments.iter().map(|word| if *word == socket { &wrong } else { word });
    let output = run(&words.map(String::as_str).collect::<Vec<_>>());
    let said = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(78), "{said}");
    assert!(said.contains("failed to listen on the --hot-restart socket"), "{said}");
    assert!(!node.directory.path().join("data").exists(), "nothing was begun: {said}");
}

#[test]
fn node_starts_despite_stale_hot_restart_socket() {
    let node = StandaloneNode::new();
    let running = node.start(1);
    node.wait_until_up();
    running.kill();
    assert!(node.socket().exists());
    let _again = node.start(1);
    eventually(DEADLINE, "the node serves", || node.is_serving().then_some(()));
}

#[test]
fn socket_activation_serves_queued_connections() {
    let node = StandaloneNode::new();
    let held = TcpListener::bind(node.traffic).unwrap();
    // No process is accepting yet, so the connection waits in the backlog.
    let mut early = TcpStream::connect(node.traffic).unwrap();
    early.write_all(b"GET / HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n").unwrap();
    let mut command = isolated("sh");
    let script = "exec 3<&0 0</dev/null; LISTEN_FDS=1 LISTEN_PID=$$ exec \"$0\" \"$@\"";
    command.arg("-c").arg(script).arg(binary().get_program()).args(node.arguments(2));
    command.stdin(Stdio::from(std::os::fd::OwnedFd::from(held)));
    let _node = Process::of(command);
    let mut answer = String::new();
    early.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
    early.read_to_string(&mut answer).unwrap();
    assert!(answer.ends_with("here"), "{answer}");
    assert!(node.is_serving());
}

/// A file size limit simulates a full disk, and lifting it frees space.
#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn node_keeps_serving_with_full_disk_and_recovers() {
    let node = StandaloneNode::new();
    let mut command = isolated("sh");
    let script = "trap '' XFSZ; exec \"$0\" \"$@\"";
    command.arg("-c").arg(script).arg(binary().get_program()).args(node.arguments(1));
    command.stdin(Stdio::null());
    let running = Process::of(command);
    node.wait_until_up();
    assert_eq!(node.write_rule("before"), 200);

    let limit = |size: &str| {
        let pid = running.id().to_string();
        let words = ["--pid", &pid, &format!("--fsize={size}:unlimited")];
        let done = std::process::Command::new("prlimit").args(words).status().unwrap();
        assert!(done.success());
    };
    let status = || http(node.peer, "GET", "/v1/status", None).map(|answer| answer.json());

    limit("4096");
    assert_eq!(node.write_rule("refused"), 507, "what is not on the disk is not acknowledged");
    assert_eq!(status().unwrap()["diskFailing"], true);
    let metrics = http(node.peer, "GET", "/metrics", None).unwrap().body;
    assert!(metrics.contains("tradewind_disk_failing 1"));

    let rules = "id: one\ndata: { respond: { body: here } }\n---\n\
                 id: two\ndata: { match: { any: [{ path: { exact: /two } }] }, \
                 respond: { body: two } }\n";
    std::fs::write(node.directory.path().join("rules.yaml"), rules).unwrap();
    eventually(DEADLINE, "rules go on changing", || {
        http(node.traffic, "GET", "/two", None).filter(|answer| answer.body == "two")
    });
    assert!(node.is_serving());

    limit("unlimited");
    eventually(DEADLINE, "it heals", || (status()?["diskFailing"] == false).then_some(()));
    assert_eq!(node.write_rule("after"), 200);

    running.kill();
    let _again = node.start(1);
    let held = |name: &str| {
        http(node.traffic, "GET", &format!("/{name}"), None).map(|answer| answer.body == name)
    };
    eventually(DEADLINE, "it serves again", || node.is_serving().then_some(()));
    assert_eq!(held("before"), Some(true));
    assert_eq!(held("after"), Some(true));
    assert_eq!(held("refused"), Some(false), "the rejected write was not stored");
}

#[test]
fn graceful_shutdown_sends_connection_close_to_all_clients() {
    let node = StandaloneNode::new();
    let running = node.start(1);
    node.wait_until_up();
    let served = AtomicU64::new(0);
    std::thread::scope(|scope| {
        let clients: Vec<_> =
            (0..8).map(|_| scope.spawn(|| until_closed(&node, &served))).collect();
        eventually(DEADLINE, "all are served", || (served.load(SeqCst) > 200).then_some(()));
        let code = scope.spawn(|| running.terminate());
        eventually(DEADLINE, "it is unready before it closes", || {
            let answer = http(node.peer, "GET", "/readyz", None)?;
            (answer.status == 503).then_some(())
        });
        assert!(node.is_serving(), "unready, and still there for those who have not seen it");
        for client in clients {
            client.join().unwrap();
        }
        assert_eq!(code.join().unwrap(), Some(0));
    });
}

/// A second signal skips the drain, but the access log is still complete.
#[test]
fn second_sigterm_flushes_access_log_and_exits_immediately() {
    // The first time while the node only says that it is unready, then while it drains.
    for delay in ["60s", "0s"] {
        let node = StandaloneNode::new();
        let silent = node.start_held_target();
        let mut running = node.start_with(&["--drain-delay", delay, "--drain-timeout", "60s"]);
        node.wait_until_up();
        let _held = node.send_held_request();
        let _asked = silent.accept().unwrap();
        running.signal("TERM");
        node.wait_until_unready();
        let last = http(node.traffic, "GET", "/last", None).is_some();
        assert!(last || delay == "0s", "served while it is only unready");
        running.signal("TERM");
        assert_eq!(running.ended(Duration::from_secs(10)), Some(0));
        let text = std::fs::read_to_string(node.log()).unwrap();
        assert!(text.contains("\"path\":\"/held\""), "{delay}: {text}");
        assert!(text.contains("\"path\":\"/last\"") || !last, "{delay}: {text}");
        assert!(text.ends_with("}\n"), "{delay}: {text}");
    }
}

/// Sends requests on one connection until a response has `Connection: close`. None may fail.
fn until_closed(node: &StandaloneNode, served: &AtomicU64) {
    let mut stream = TcpStream::connect(node.traffic).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
    let mut reader = BufReader::new(stream.try_clone().unwrap());
    loop {
        stream.write_all(b"GET / HTTP/1.1\r\nhost: a\r\n\r\n").unwrap();
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            let read = reader.read_line(&mut head).unwrap();
            assert!(read > 0, "closed without an answer after {head:?}");
        }
        assert!(head.starts_with("HTTP/1.1 200"), "{head}");
        let closes = head.to_ascii_lowercase().contains("connection: close");
        let mut body = [0; 4];
        reader.read_exact(&mut body).unwrap();
        assert_eq!(&body, b"here");
        served.fetch_add(1, SeqCst);
        if closes {
            return;
        }
        std::thread::sleep(PACE);
    }
}

/// Between two requests of a client: other tests share the machine.
const PACE: Duration = Duration::from_millis(2);

#[test]
fn hot_restart_refuses_binary_that_cannot_enforce_protection() {
    let node = StandaloneNode::new();
    // `dispatch` without targets needs rule format 21.
    let rules = "- id: one
  data: { respond: { body: here } }
- id: guarded
  data:
    match: { hosts: [guarded.test] }
    filters:
      - access: { deny: [{ path: { prefix: /admin } }] }
      - dispatch: { by: { header: x-cell }, rules: { a: cell } }
- id: cell
  data: { internal: { from: [guarded] }, targets: ['http://127.0.0.1:1'] }
";
    std::fs::write(node.directory.path().join("rules.yaml"), rules).unwrap();
    let mut running = node.start(1);
    node.wait_until_up();

    let why = node.hot_restart_refusal(20);

    assert!(why.contains("cannot enforce the access restrictions in rule guarded"), "{why}");
    running.logs(&why);
    assert!(node.is_serving());
    let _same_release = node.start(1);
    assert_eq!(running.ended(DEADLINE), Some(0));
}

#[test]
fn hot_restart_refuses_binary_without_supported_rule_format() {
    let node = StandaloneNode::new();
    let running = node.start(1);
    node.wait_until_up();

    let mut without_format = UnixStream::connect(node.socket()).unwrap();
    without_format.write_all(GREETING).unwrap();
    assert_eq!(without_format.read(&mut [0]).unwrap(), 0, "it gets no socket");
    running.logs("too old to take over");

    let why = node.hot_restart_refusal(LOWEST_RULE_FORMAT - 1);
    assert!(why.contains("too old to take over"), "{why}");
    assert!(node.is_serving());

    let (mut supported, _side_channel) = node.request_hot_restart(LOWEST_RULE_FORMAT);
    assert_eq!(supported.read(&mut [0]).unwrap(), 1, "it gets the sockets");
}
