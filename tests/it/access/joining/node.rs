//! A node whose token is in a file, for the tests of joining.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, Request};
use http_body_util::BodyExt;
use serde_json::Value;

use crate::access::identity::Cluster;
use crate::access::permissions::Client;
use crate::harness::{HttpResponse, Process, binary, eventually, free_ports, http, http_with};

pub const WAIT: Duration = Duration::from_secs(40);

pub struct Node {
    pub http: SocketAddr,
    pub peer: SocketAddr,
    pub data: PathBuf,
    pub token_file: PathBuf,
    pub flags: Vec<String>,
    /// The token with which the test reads the node's status.
    pub operator: String,
    pub process: Option<Process>,
}

impl Node {
    /// A node in this directory of the cluster's home, not started yet.
    pub fn new(cluster: &Cluster, directory: &str, token: &str, flags: &[&str]) -> Node {
        let ports = free_ports(2);
        Node {
            http: ports[0],
            peer: ports[1],
            data: cluster.home.path().join(directory),
            token_file: cluster.file(&format!("{directory}.token"), token).into(),
            flags: flags.iter().map(ToString::to_string).collect(),
            operator: operator(cluster),
            process: None,
        }
    }

    pub fn start(cluster: &Cluster, directory: &str, token: &str, flags: &[&str]) -> Node {
        let mut node = Node::new(cluster, directory, token, flags);
        node.restart();
        node
    }

    pub fn command(&self) -> Command {
        let mut command = binary();
        command.arg("node").arg("--data").arg(&self.data).arg("--join").arg(&self.token_file);
        command.args(["--listen", &self.http.to_string(), "--peer-listen", &self.peer.to_string()]);
        command.args(["--traffic-threads", "1"]).args(&self.flags).stdin(Stdio::null());
        command
    }

    /// As a power cut would.
    pub fn stop(&mut self) {
        self.process = None;
    }

    pub fn restart(&mut self) {
        self.stop();
        self.process = Some(Process::of(self.command()));
    }

    pub fn restart_with(&mut self, token: &str) {
        self.stop();
        self.replace_token(token);
        self.restart();
    }

    /// Starts another process, and waits until the running one has left everything to it.
    pub fn hot_restart(&mut self) {
        let mut old = self.process.replace(Process::of(self.command())).unwrap();
        assert_eq!(old.ended(WAIT), Some(0));
    }

    pub fn replace_token(&self, token: &str) {
        std::fs::write(&self.token_file, token).unwrap();
    }

    /// The URL of its peer port.
    pub fn url(&self) -> String {
        format!("http://{}", self.peer)
    }

    /// A request of an operator to its peer port.
    pub fn request(&self, method: &str, path: &str, body: Option<&str>) -> Option<HttpResponse> {
        let authorization = format!("Bearer {}", self.operator);
        http_with(self.peer, method, path, &[("authorization", &authorization)], body)
    }

    pub fn status(&self) -> Option<Value> {
        let answer = self.request("GET", "/v1/status", None)?;
        (answer.status == 200).then(|| answer.json())
    }

    /// Waits until it follows an orchestrator and is ready; returns its name.
    pub fn member(&self) -> String {
        self.ready("the node follows an orchestrator", |status| {
            status["provisional"] == false && status["orchestrator"].is_string()
        })
    }

    /// Waits until it is provisional and ready; returns its name.
    pub fn provisional(&self) -> String {
        self.ready("the node is provisional", |status| status["provisional"] == true)
    }

    fn ready(&self, what: &str, claim: impl Fn(&Value) -> bool) -> String {
        eventually(WAIT, what, || {
            let status = self.status().filter(&claim)?;
            let is_ready = http(self.peer, "GET", "/readyz", None)?.status == 200;
            is_ready.then(|| status["node"].as_str().unwrap().to_owned())
        })
    }

    /// Waits until it serves the rule of `respond_rule`.
    pub fn serves(&self, rule: &str) {
        eventually(WAIT, rule, || {
            http(self.http, "GET", &format!("/{rule}"), None).filter(|answer| answer.body == rule)
        });
    }

    /// Waits until `/readyz` fails for this cause.
    pub fn is_unready(&self, cause: &str) {
        eventually(WAIT, cause, || {
            let answer = http(self.peer, "GET", "/readyz", None)?;
            assert_eq!(answer.status, 503, "{}", answer.body);
            answer.body.contains(cause).then_some(())
        });
    }

    /// Waits until it ends with the code of a refusal, and for this cause.
    pub fn is_refused(&mut self, cause: &str) {
        self.ends_with(78, cause);
    }

    pub fn ends_with(&mut self, code: i32, cause: &str) {
        assert_eq!(self.process.as_mut().unwrap().ended(WAIT), Some(code), "{cause}");
        let log = self.log();
        let message = log.rsplit_once("error: ").unwrap_or_default().1;
        assert!(message.contains(cause), "{cause}: {log}");
        assert!(!log.contains("tw1-"), "{log}");
    }

    pub fn logs(&self, text: &str) {
        eventually(WAIT, text, || self.log().contains(text).then_some(()));
    }

    pub fn log(&self) -> String {
        self.process.as_ref().unwrap().log()
    }
}

pub fn operator(cluster: &Cluster) -> String {
    std::fs::read_to_string(cluster.home.path().join("orchestrator/operator.token")).unwrap()
}

/// A token of the group `edge`.
pub fn group_token(cluster: &Cluster, more: &[&str]) -> String {
    cluster.ok(&[&["join-token", "--group", "edge", "--region", "fra"], more].concat())
}

/// One request over TLS, with a token or with the certificate of a membership. A POST is an empty call
/// of gRPC.
pub fn ask(
    at: SocketAddr,
    token: Option<&str>,
    membership: Option<&Path>,
    method: &str,
    path: &str,
) -> (u16, HeaderMap, String) {
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let mut client = Client::connect(at, token, membership).await;
        let mut request = Request::builder().method(method).uri(format!("https://{at}{path}"));
        let mut body = Bytes::new();
        if method == "POST" {
            request = request.header("content-type", "application/grpc");
            body = Bytes::from_static(&[0; 5]);
        }
        let (head, body) = client.send(request, body).await.into_parts();
        let body = body.collect().await.map(|body| body.to_bytes()).unwrap_or_default();
        (head.status.as_u16(), head.headers, String::from_utf8_lossy(&body).into_owned())
    })
}

/// The content of each file of a directory.
pub fn files(directory: &Path) -> BTreeMap<String, Vec<u8>> {
    let entries = std::fs::read_dir(directory).unwrap().map(Result::unwrap);
    let read = |entry: std::fs::DirEntry| {
        Some((entry.file_name().into_string().ok()?, std::fs::read(entry.path()).ok()?))
    };
    entries.filter_map(read).collect()
}

pub fn copy_directory(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-a").args([from, to]).status().unwrap().success());
}
