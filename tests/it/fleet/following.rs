//! A node that cannot follow its orchestrator says why; one that starts normally logs no warning.

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};

use crate::harness::{DEADLINE, Process, binary, eventually, free_ports, http, isolated, run};

/// A process whose log is in a file.
struct LoggedProcess {
    log: PathBuf,
    _process: Process,
}

impl LoggedProcess {
    fn start(directory: &Path, name: &str, arguments: &[&str]) -> LoggedProcess {
        let log = directory.join(format!("{name}.log"));
        let mut command = isolated("sh");
        command.args(["-c", "exec \"$@\" 2>\"$LOG\"", "sh"]).env("LOG", &log);
        command.arg(binary().get_program()).args(arguments);
        LoggedProcess { log, _process: Process::of(command) }
    }

    fn warnings(&self) -> Vec<String> {
        let log = std::fs::read_to_string(&self.log).unwrap_or_default();
        let is_warning = |line: &&str| line.contains("WARN") || line.contains("ERROR");
        let is_about_build = |line: &str| line.contains("this build is not optimised");
        log.lines()
            .filter(is_warning)
            .filter(|line| !is_about_build(line))
            .map(str::to_string)
            .collect()
    }
}

fn orchestrator(
    directory: &Path,
    (grpc, web): (SocketAddr, SocketAddr),
    more: &[&str],
) -> LoggedProcess {
    let (grpc, web) = (grpc.to_string(), web.to_string());
    let data = directory.join("orchestrator").display().to_string();
    let first = ["orchestrator", "--grpc-listen", &grpc, "--http-listen", &web, "--data", &data];
    LoggedProcess::start(directory, "orchestrator", &[&first[..], more].concat())
}

/// A node with traffic at `ports[0]` and its peer port at `ports[1]`.
fn node(
    directory: &Path,
    name: &str,
    url: &str,
    ports: &[SocketAddr],
    more: &[&str],
) -> LoggedProcess {
    let (traffic, peer) = (ports[0].to_string(), ports[1].to_string());
    let data = directory.join(name).display().to_string();
    let first = ["node", "--id", name, "--listen", &traffic, "--peer-listen", &peer];
    let last = ["--data", &data, "--orchestrator", url, "--traffic-threads", "1"];
    LoggedProcess::start(directory, name, &[&first[..], &last, more].concat())
}

fn token(directory: &Path, name: &str) -> String {
    let path = directory.join(name).display().to_string();
    assert!(run(&["token", "--out", &path]).status.success());
    path
}

#[test]
fn node_logs_why_orchestrator_connection_fails() {
    let directory = tempfile::tempdir().unwrap();
    let at = directory.path();
    let ports = free_ports(13);
    let (right, wrong) = (token(at, "right"), token(at, "wrong"));
    let _orchestrator = orchestrator(at, (ports[0], ports[1]), &["--token-file", &right]);

    // A web server, which knows no HTTP/2.
    let web = TcpListener::bind("127.0.0.1:0").unwrap();
    let web_url = format!("http://{}", web.local_addr().unwrap());
    std::thread::spawn(move || {
        for stream in web.incoming() {
            let mut stream = stream.unwrap();
            let _ = stream.read(&mut [0; 1024]);
            let _ = stream.write_all(b"HTTP/1.1 400 Bad Request\r\ncontent-length: 0\r\n\r\n");
            // Closing with unread bytes would reset the connection, and the response might be lost.
            let _ = stream.shutdown(Shutdown::Write);
            let _ = std::io::copy(&mut stream, &mut std::io::sink());
        }
    });

    let (grpc_url, http_url) = (format!("http://{}", ports[0]), format!("http://{}", ports[1]));
    let closed_url = format!("http://{}", ports[2]);
    let with_token = ["--token-file", right.as_str()];
    let cases = [
        ("no-token", &grpc_url, &[][..], "requires a token"),
        ("wrong-token", &grpc_url, &["--token-file", &wrong], "rejected this node's token"),
        ("http-port", &http_url, &with_token, "must point to the orchestrator's gRPC port"),
        ("web-server", &web_url, &with_token, "must point to the orchestrator's gRPC port"),
        ("closed", &closed_url, &with_token, "check that the orchestrator is running"),
    ];

    let nodes: Vec<(LoggedProcess, &str)> = cases
        .into_iter()
        .zip(ports[3..].chunks(2))
        .map(|((name, url, more, cause), ports)| (node(at, name, url, ports, more), cause))
        .collect();

    for (node, cause) in &nodes {
        let warnings = eventually(DEADLINE, cause, || {
            Some(node.warnings()).filter(|warnings| !warnings.is_empty())
        });
        assert!(warnings[0].contains(cause), "{cause}: {warnings:?}");
    }

    for (node, cause) in &nodes {
        assert_eq!(node.warnings().len(), 1, "{cause}: {:?}", node.warnings());
    }
}

#[test]
fn normal_first_start_logs_no_warnings() {
    let directory = tempfile::tempdir().unwrap();
    let at = directory.path();
    let ports = free_ports(6);
    let url = format!("http://{}", ports[0]);
    // One node starts before the orchestrator, and one after it.
    let first = node(at, "first", &url, &ports[2..4], &[]);
    let _orchestrator = orchestrator(at, (ports[0], ports[1]), &[]);
    let second = node(at, "second", &url, &ports[4..6], &[]);
    for peer in [ports[3], ports[5]] {
        eventually(DEADLINE, "the node is ready", || {
            http(peer, "GET", "/readyz", None).filter(|answer| answer.status == 200)
        });
    }
    assert_eq!([first.warnings(), second.warnings()].concat(), [""; 0]);
}
