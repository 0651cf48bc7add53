//! Real processes of the binary on free ports, and the little that tests need to talk to them.

use std::fs::{DirEntry, File};
use std::io::{BufRead, BufReader, Read, Seek, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use serde_json::Value;
use tokio::net::TcpSocket;

/// How long a test waits for something that must happen. It only ends a test that would hang:
/// claims about speed belong in simulations and benchmarks.
pub const DEADLINE: Duration = Duration::from_mins(1);

const MIN_POLL_INTERVAL: Duration = Duration::from_millis(10);
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// A process that ends with the test. If the test fails, the end of its log is printed.
pub struct Process {
    child: Child,
    /// What it said on stderr.
    log: File,
}

impl Process {
    pub fn start(arguments: &[String]) -> Process {
        Process::with_variables(arguments, &[])
    }

    pub fn with_variables(arguments: &[String], variables: &[(&str, &str)]) -> Process {
        let mut command = binary();
        command.args(arguments).envs(variables.iter().copied()).stdin(Stdio::null());
        Process::of(command)
    }

    /// Any command that becomes the binary.
    pub fn of(mut command: Command) -> Process {
        let log = tempfile::tempfile().expect("a file");
        if std::env::var_os("TRADEWIND_TEST_LOGS").is_none() {
            command.stdout(Stdio::null()).stderr(log.try_clone().expect("a descriptor"));
        }
        Process { child: command.spawn().expect("the binary starts"), log }
    }

    /// What it has logged so far.
    pub fn log(&self) -> String {
        let mut bytes = vec![0; self.log.metadata().expect("its log").len() as usize];
        self.log.read_exact_at(&mut bytes, 0).expect("its log");
        String::from_utf8_lossy(&bytes).into_owned()
    }

    /// Waits for this text in the log, which may be written after its event has had an effect.
    pub fn logs(&self, text: &str) {
        eventually(DEADLINE, &format!("the log has {text:?}"), || {
            self.log().contains(text).then_some(())
        });
    }

    /// Its process id.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// What it holds of memory.
    pub fn resident_kib(&self) -> u64 {
        self.status_kib("VmRSS:")
    }

    /// Its peak resident memory. A limit on address space (`ulimit -v`) would not work, because
    /// glibc reserves 64 MiB for each thread and the number of threads varies.
    pub fn peak_resident_kib(&self) -> u64 {
        self.status_kib("VmHWM:")
    }

    fn status_kib(&self, field: &str) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.child.id()));
        let status = status.expect("Linux says");
        let line = status.lines().find_map(|line| line.strip_prefix(field));
        let number = line.and_then(|line| line.split_whitespace().next()?.parse().ok());
        number.expect("a number of KiB")
    }

    /// As a power cut would.
    pub fn kill(mut self) {
        self.child.kill().expect("kill -9");
        self.child.wait().expect("it is gone");
    }

    /// A signal by its name. After `STOP` the process is frozen when this returns.
    pub fn signal(&self, name: &str) {
        let pid = self.child.id().to_string();
        Command::new("kill").args(["-s", name, &pid]).status().expect("kill is there");
        if name == "STOP" && cfg!(target_os = "linux") {
            // The other threads keep running until one of them is scheduled and takes the signal.
            eventually(DEADLINE, "all threads stop", || self.is_stopped().then_some(()));
        }
    }

    fn is_stopped(&self) -> bool {
        let threads = std::fs::read_dir(format!("/proc/{}/task", self.child.id()));
        let status = |thread: DirEntry| std::fs::read_to_string(thread.path().join("status")).ok();
        let mut statuses = threads.expect("Linux says").flatten().filter_map(status);
        statuses.all(|status| status.contains("State:\tT"))
    }

    /// Waits until it ends by itself; its exit code.
    pub fn ended(&mut self, most: Duration) -> Option<i32> {
        let status = eventually(most, "the process ends", || self.child.try_wait().ok().flatten());
        status.code()
    }

    /// TERM; returns the exit code.
    pub fn terminate(mut self) -> Option<i32> {
        self.signal("TERM");
        self.child.wait().expect("it is gone").code()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let ended = self.child.try_wait();
        // It may have ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
        if std::thread::panicking() {
            let mut said = String::new();
            let read = self.log.rewind().and_then(|()| self.log.read_to_string(&mut said));
            let from = said.lines().count().saturating_sub(LOG_TAIL_LINES);
            let last: Vec<&str> = said.lines().skip(from).collect();
            println!("process {}: {ended:?}, {read:?}:\n{}", self.id(), last.join("\n"));
        }
    }
}

/// The binary under test.
pub fn binary() -> Command {
    isolated(env!("CARGO_BIN_EXE_tradewind"))
}

/// A program that sees nothing of the user's settings: no saved login, proxy or `TRADEWIND_*`
/// variable. Programs that start the binary need this, too.
pub fn isolated(program: &str) -> Command {
    const INHERITED: [&str; 5] = ["PATH", "USER", "TMPDIR", "RUST_BACKTRACE", "LLVM_PROFILE_FILE"];
    let mut command = Command::new(program);
    command.env_clear();
    command.envs(std::env::vars_os().filter(|(name, _)| INHERITED.iter().any(|it| name == it)));
    command.env("HOME", format!("{}/home-{}", env!("CARGO_TARGET_TMPDIR"), std::process::id()));
    command
}

/// Runs a command to its end.
pub fn run(arguments: &[&str]) -> Output {
    binary().args(arguments).stdin(Stdio::null()).output().expect("the binary runs")
}

/// Runs a command that must succeed; returns what it printed.
pub fn ok(arguments: &[&str]) -> String {
    let output = run(arguments);
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    assert!(
        output.status.success(),
        "{arguments:?} failed:\n{}{}",
        text(&output.stdout),
        text(&output.stderr)
    );
    text(&output.stdout)
}

/// Reports that a test is skipped because a tool is not installed. With `CI=true` the test fails.
pub fn skip_without(tool: &str, packages: &str) {
    let message = format!("{tool} is not installed (apt-get install {packages})");
    assert!(!std::env::var("CI").is_ok_and(|value| value == "true"), "{message}");
    skip(&message);
}

/// Reports that a test is skipped. Unlike `eprintln!`, this is also shown when the test passes.
pub fn skip(reason: &str) {
    let test = std::thread::current().name().unwrap_or_default().to_owned();
    std::io::stderr().write_all(format!("SKIPPED: {test}: {reason}\n").as_bytes()).unwrap();
}

/// Returns unused ports. Other tests keep running until the caller binds them, so no port is
/// returned twice, and all are outside the system's ephemeral range.
pub fn free_ports(count: usize) -> Vec<SocketAddr> {
    static GIVEN: AtomicU32 = AtomicU32::new(0);
    // Another run of the tests begins elsewhere. `demo` and `bench` choose ports below this range.
    let first = std::process::id().wrapping_mul(97);
    let next = || 20_000 + first.wrapping_add(GIVEN.fetch_add(1, Relaxed)) % 12_000;
    std::iter::repeat_with(next)
        .map(|port| SocketAddr::from(([127, 0, 0, 1], port as u16)))
        .filter(|at| probe_port(*at).is_ok())
        .take(count)
        .collect()
}

/// Binds a port without listening. A process that another test starts meanwhile holds a copy of the
/// socket until it executes its program, and a listening copy would keep the port from its user.
fn probe_port(address: SocketAddr) -> std::io::Result<TcpSocket> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    Ok(socket)
}

#[test]
fn port_probe_detects_listener_without_blocking_bind() {
    let address = free_ports(1)[0];
    let _copy_in_another_process = probe_port(address).unwrap();
    let _listener = TcpListener::bind(address).unwrap();
    assert!(probe_port(address).is_err());
}

/// Lines of a process's log that are shown when its test fails.
const LOG_TAIL_LINES: usize = 20;

/// Polls until a claim is true; says what it was when it never is.
pub fn eventually<T>(most: Duration, what: &str, mut claim: impl FnMut() -> Option<T>) -> T {
    let begun = Instant::now();
    loop {
        let asked = Instant::now();
        if let Some(found) = claim() {
            return found;
        }
        assert!(begun.elapsed() < most, "not within {most:?}: {what}");
        // Many claims run a command, and must leave the processor to the servers and other tests.
        std::thread::sleep((4 * asked.elapsed()).clamp(MIN_POLL_INTERVAL, MAX_POLL_INTERVAL));
    }
}

/// A process that ends with the test.
pub struct Running(pub Child);

impl Drop for Running {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// An HTTP response.
#[derive(Debug)]
pub struct HttpResponse {
    pub status: u16,
    pub head: String,
    pub body: String,
}

impl HttpResponse {
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.body)
            .unwrap_or_else(|error| panic!("not JSON ({error}): {}", self.body))
    }
}

/// Sends one request on a new connection. Returns `None` if no server responds.
pub fn http(at: SocketAddr, method: &str, path: &str, body: Option<&str>) -> Option<HttpResponse> {
    http_with(at, method, path, &[], body)
}

/// The same with headers.
pub fn http_with(
    at: SocketAddr,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: Option<&str>,
) -> Option<HttpResponse> {
    let mut request = format!("{method} {path} HTTP/1.1\r\nconnection: close\r\n");
    if !headers.iter().any(|(name, _)| name.eq_ignore_ascii_case("host")) {
        request.push_str(&format!("host: {at}\r\n"));
    }
    for (name, value) in headers {
        request.push_str(&format!("{name}: {value}\r\n"));
    }
    if let Some(body) = body {
        if !headers.iter().any(|(name, _)| name.eq_ignore_ascii_case("content-type")) {
            request.push_str("content-type: application/json\r\n");
        }
        request.push_str(&format!("content-length: {}\r\n", body.len()));
    }
    request.push_str("\r\n");
    let mut stream = TcpStream::connect_timeout(&at, Duration::from_secs(5)).ok()?;
    // The largest documents take an unoptimised node minutes on a busy machine.
    stream.set_read_timeout(Some(5 * DEADLINE)).ok()?;
    stream.write_all(request.as_bytes()).ok()?;
    // A server may answer, and close, before it has read all of a large body.
    let _ = stream.write_all(body.unwrap_or_default().as_bytes());
    read_response(stream)
}

pub fn read_response(stream: TcpStream) -> Option<HttpResponse> {
    let mut reader = BufReader::new(stream);
    let mut head = String::new();
    loop {
        let mut line = String::new();
        if reader.read_line(&mut line).ok()? == 0 || line == "\r\n" {
            break;
        }
        head.push_str(&line);
    }
    let status = head.split(' ').nth(1)?.parse().ok()?;
    let mut raw = Vec::new();
    // Some servers reset instead of closing; what came before counts.
    let _ = reader.read_to_end(&mut raw);
    let chunked = head.to_ascii_lowercase().contains("transfer-encoding: chunked");
    let body = if chunked { unchunk(&raw) } else { raw };
    Some(HttpResponse { status, head, body: String::from_utf8_lossy(&body).into_owned() })
}

fn unchunk(mut raw: &[u8]) -> Vec<u8> {
    let mut body = Vec::new();
    while let Some(end) = raw.windows(2).position(|pair| pair == b"\r\n") {
        let size = String::from_utf8_lossy(&raw[..end]).into_owned();
        let size = usize::from_str_radix(size.trim(), 16).unwrap_or(0);
        raw = &raw[end + 2..];
        if size == 0 || raw.len() < size {
            break;
        }
        body.extend_from_slice(&raw[..size]);
        raw = &raw[(size + 2).min(raw.len())..];
    }
    body
}

/// What a node with a file of rules is told; its traffic and its peer port, and whatever else.
pub fn with_rules(
    id: &str,
    (traffic, peer): (SocketAddr, SocketAddr),
    data: &Path,
    rules: &Path,
    more: &[&str],
) -> Vec<String> {
    let (traffic, peer) = (traffic.to_string(), peer.to_string());
    let (data, rules) = (data.display().to_string(), rules.display().to_string());
    let first = ["node", "--id", id, "--listen", &traffic, "--peer-listen", &peer];
    let last = ["--data", &data, "--rules", &rules];
    first.iter().chain(&last).chain(more).map(ToString::to_string).collect()
}

/// A node with a file of rules, and nothing else.
pub struct RulesNode {
    pub traffic: SocketAddr,
    pub peer: SocketAddr,
    /// The file, which it watches.
    pub rules: PathBuf,
    _directory: tempfile::TempDir,
    pub process: Process,
}

impl RulesNode {
    pub fn start(id: &str, rules: &str, more: &[&str]) -> RulesNode {
        RulesNode::with_variables(id, rules, more, &[])
    }

    pub fn with_variables(
        id: &str,
        rules: &str,
        more: &[&str],
        variables: &[(&str, &str)],
    ) -> RulesNode {
        let directory = tempfile::tempdir().expect("a directory");
        let file = directory.path().join("rules.yaml");
        std::fs::write(&file, rules).expect("a file");
        let ports = free_ports(2);
        let (traffic, peer) = (ports[0], ports[1]);
        let data = directory.path().join("data");
        let mut command = binary();
        command.args(with_rules(id, (traffic, peer), &data, &file, more)).stdin(Stdio::null());
        command.envs(variables.iter().copied());
        let process = Process::of(command);
        RulesNode { traffic, peer, rules: file, _directory: directory, process }
    }

    pub fn id(&self) -> u32 {
        self.process.id()
    }

    /// Starts a node and waits until its rules are active.
    pub fn serving(id: &str, rules: &str, most: Duration) -> RulesNode {
        RulesNode::serving_with(id, rules, &[], most)
    }

    /// The same with more arguments.
    pub fn serving_with(id: &str, rules: &str, more: &[&str], most: Duration) -> RulesNode {
        let node = RulesNode::start(id, rules, &[&["--traffic-threads", "1"], more].concat());
        eventually(most, "the rules file is in force", || {
            let status = http(node.peer, "GET", "/v1/status", None)?.json();
            (status["rules"]["active"].as_u64()? > 0).then_some(())
        });
        node
    }
}

/// The JSON lines of a log that contain this text.
pub fn lines_with(log: &str, text: &str) -> Vec<Value> {
    let lines = log.lines().filter(|line| line.contains(text));
    lines.filter_map(|line| serde_json::from_str(line).ok()).collect()
}

/// A fleet of processes: an orchestrator, nodes, targets.
pub struct Fleet {
    pub directory: tempfile::TempDir,
    pub grpc: SocketAddr,
    pub http: SocketAddr,
    pub nodes: Vec<NodeProcess>,
    pub targets: Vec<(SocketAddr, Process)>,
    pub orchestrator: Option<Process>,
}

/// One node of it.
pub struct NodeProcess {
    pub name: String,
    pub traffic: SocketAddr,
    pub peer: SocketAddr,
    pub arguments: Vec<String>,
    pub data: PathBuf,
    pub process: Option<Process>,
}

impl NodeProcess {
    pub fn start(&mut self) {
        self.process = Some(Process::start(&self.arguments));
    }

    pub fn kill(&mut self) {
        self.process.take().expect("it runs").kill();
    }

    pub fn status(&self) -> Option<Value> {
        let answer = http(self.peer, "GET", "/v1/status", None)?;
        (answer.status == 200).then(|| answer.json())
    }
}

impl Fleet {
    /// Starts all processes and waits until one rule is active on every node.
    pub fn start(count: usize) -> Fleet {
        let mut fleet = Fleet::prepare(count, None);
        fleet.start_orchestrator();
        for node in &mut fleet.nodes {
            node.start();
        }
        let rules = fleet.rules_file("demo.yaml", &fleet.demo_rule());
        let printed = ok(&["apply", "-f", &rules, "--orchestrator", &fleet.url()]);
        assert!(printed.contains("new -> v1"), "{printed}");
        fleet.all_forward(DEADLINE);
        fleet
    }

    /// Ports and arguments; `relay` stands between the nodes and the orchestrator.
    pub fn prepare(count: usize, relay: Option<SocketAddr>) -> Fleet {
        let directory = tempfile::tempdir().expect("a directory");
        let ports = free_ports(2 + 2 * count + 2);
        let (grpc, http) = (ports[0], ports[1]);
        let targets = ports[2 + 2 * count..]
            .iter()
            .map(|at| {
                let words = ["demo", "target", "--listen", &at.to_string(), "--region", "fra"];
                (*at, Process::start(&words.map(str::to_string)))
            })
            .collect();
        let first = ports[3];
        let nodes = (0..count)
            .map(|index| {
                let (traffic, peer) = (ports[2 + 2 * index], ports[3 + 2 * index]);
                let name = format!("n{}", index + 1);
                let data = directory.path().join(&name);
                let seed = if index == 0 && count > 1 { ports[5] } else { first };
                let arguments = [
                    "node",
                    "--id",
                    &name,
                    "--region",
                    "fra",
                    "--listen",
                    &traffic.to_string(),
                    "--peer-listen",
                    &peer.to_string(),
                    "--orchestrator",
                    &format!("http://{}", relay.unwrap_or(grpc)),
                    "--seed",
                    &format!("http://{seed}"),
                    "--data",
                    &data.display().to_string(),
                    "--traffic-threads",
                    "1",
                ]
                .map(str::to_string)
                .to_vec();
                NodeProcess { name, traffic, peer, arguments, data, process: None }
            })
            .collect();
        Fleet { directory, grpc, http, nodes, targets, orchestrator: None }
    }

    pub fn start_orchestrator(&mut self) {
        self.start_orchestrator_with(&[]);
    }

    pub fn start_orchestrator_with(&mut self, more: &[&str]) {
        self.start_orchestrator_with_variables(more, &[]);
    }

    pub fn start_orchestrator_with_variables(&mut self, more: &[&str], variables: &[(&str, &str)]) {
        let arguments = [
            "orchestrator",
            "--grpc-listen",
            &self.grpc.to_string(),
            "--http-listen",
            &self.http.to_string(),
            "--data",
            &self.orchestrator_data().display().to_string(),
        ]
        .map(str::to_string);
        let arguments = arguments.into_iter().chain(more.iter().map(ToString::to_string));
        self.orchestrator = Some(Process::with_variables(&Vec::from_iter(arguments), variables));
        eventually(DEADLINE, "the orchestrator listens", || TcpStream::connect(self.grpc).ok());
    }

    pub fn orchestrator_data(&self) -> PathBuf {
        self.directory.path().join("orchestrator")
    }

    pub fn url(&self) -> String {
        format!("http://{}", self.grpc)
    }

    pub fn rules_file(&self, name: &str, text: &str) -> String {
        let path = self.directory.path().join(name);
        std::fs::write(&path, text).expect("a file");
        path.display().to_string()
    }

    pub fn demo_rule(&self) -> String {
        let mut text = "id: demo\ndata:\n  targets:\n".to_string();
        for (at, _) in &self.targets {
            text.push_str(&format!("    - url: http://{at}\n"));
        }
        text
    }

    /// Every node serves this rule (`respond_rule`), in time; returns how long it took.
    pub fn all_serve(&self, rule: &str, most: Duration) -> Duration {
        self.all_answer(&format!("/{rule}"), most, |body| body == rule)
    }

    /// Every node sends requests on to a target (`demo_rule`), in time.
    pub fn all_forward(&self, most: Duration) {
        self.all_answer("/", most, |_| true);
    }

    fn all_answer(&self, path: &str, most: Duration, right: impl Fn(&str) -> bool) -> Duration {
        let begun = Instant::now();
        for node in &self.nodes {
            let what = format!("{} answers {path}", node.name);
            eventually(most.saturating_sub(begun.elapsed()), &what, || {
                let answer = http(node.traffic, "GET", path, None)?;
                (answer.status == 200 && right(&answer.body)).then_some(())
            });
        }
        begun.elapsed()
    }

    /// Every node stands at the same ledger with no overrides left.
    pub fn all_equal(&self, most: Duration) -> Value {
        eventually(most, "equal heads everywhere", || {
            let heads: Vec<Value> =
                self.nodes.iter().filter_map(NodeProcess::status).map(|s| head(&s)).collect();
            let same = heads.windows(2).all(|pair| pair[0] == pair[1]);
            (heads.len() == self.nodes.len() && same && heads[0]["overrides"] == 0)
                .then(|| heads[0].clone())
        })
    }
}

fn head(status: &Value) -> Value {
    serde_json::json!({
        "active": status["active"],
        "fingerprint": status["fingerprint"],
        "overrides": status["overrides"],
    })
}

/// A rule that answers by itself at `/NAME`.
pub fn respond_rule(name: &str) -> String {
    format!(
        "{{\"data\":{{\"match\":{{\"any\":[{{\"path\":{{\"exact\":\"/{name}\"}}}}]}},\
         \"respond\":{{\"body\":\"{name}\"}}}}}}"
    )
}
