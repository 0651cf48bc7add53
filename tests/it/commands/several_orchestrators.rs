//! Commands with several orchestrators use the first that answers, and make no write twice.

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;

use crate::harness::{DEADLINE, Process, eventually, free_ports, ok, run};

fn orchestrator(directory: &Path, ports: &[SocketAddr]) -> (Process, String) {
    let data = directory.join("orchestrator").display().to_string();
    let [grpc, web] = [ports[0], ports[1]].map(|port| port.to_string());
    let arguments =
        ["orchestrator", "--grpc-listen", &grpc, "--http-listen", &web, "--data", &data];
    let process = Process::start(&arguments.map(str::to_owned));
    let url = format!("http://{grpc}");
    eventually(DEADLINE, "the orchestrator answers", || {
        run(&["status", "--orchestrator", &url]).status.success().then_some(())
    });
    (process, url)
}

/// Forwards all traffic to `to`, but drops the response to a request that contains `word`. It then
/// closes that connection and stops accepting new ones.
fn start_lossy_proxy(to: SocketAddr, word: &'static str) -> (String, Arc<AtomicBool>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (url, lost) = (format!("http://{}", listener.local_addr().unwrap()), Arc::default());
    let has_lost: Arc<AtomicBool> = Arc::clone(&lost);
    std::thread::spawn(move || {
        for client in listener.incoming().map(Result::unwrap) {
            if has_lost.load(SeqCst) {
                return;
            }
            let server = TcpStream::connect(to).unwrap();
            let ends = [client.try_clone().unwrap(), server.try_clone().unwrap()];
            let (asked, lost) = (Arc::<AtomicBool>::default(), has_lost.clone());
            let answering = asked.clone();
            std::thread::spawn(move || {
                relay(client, server, |bytes| {
                    let has_word = bytes.windows(word.len()).any(|part| part == word.as_bytes());
                    asked.fetch_or(has_word, SeqCst);
                    true
                });
            });
            std::thread::spawn(move || {
                let [client, server] = ends;
                // The response to a write has a body; HTTP/2 acknowledgements are shorter.
                relay(server, client, |bytes| {
                    let loses = answering.load(SeqCst) && bytes.len() > 40;
                    lost.fetch_or(loses, SeqCst);
                    !loses
                });
            });
        }
    });
    (url, lost)
}

fn relay(mut from: TcpStream, mut to: TcpStream, mut passes: impl FnMut(&[u8]) -> bool) {
    let mut buffer = [0; 65_536];
    while let Ok(count @ 1..) = from.read(&mut buffer) {
        if !passes(&buffer[..count]) || to.write_all(&buffer[..count]).is_err() {
            break;
        }
    }
    for end in [from, to] {
        let _ = end.shutdown(Shutdown::Both);
    }
}

#[test]
fn cli_uses_first_reachable_orchestrator() {
    let directory = tempfile::tempdir().unwrap();
    let ports = free_ports(3);
    let (_orchestrator, url) = orchestrator(directory.path(), &ports);
    let gone = format!("http://{}", ports[2]);
    // This one accepts connections and never answers.
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let silent = format!("http://{}", silent.local_addr().unwrap());

    ok(&["status", "--orchestrator", &format!("{gone}, {silent},{url},")]);
    ok(&["status", "--orchestrator", &gone, "--orchestrator", &url]);

    let none = run(&["status", "--orchestrator", &format!("{gone},{gone}")]);
    let text = String::from_utf8_lossy(&none.stderr).into_owned();
    assert_eq!(none.status.code(), Some(1));
    assert!(
        text.contains("failed to connect to any orchestrator") && text.contains(&gone),
        "{text}"
    );
}

#[test]
fn write_is_applied_once_when_response_is_lost() {
    let directory = tempfile::tempdir().unwrap();
    let ports = free_ports(2);
    let (_orchestrator, url) = orchestrator(directory.path(), &ports);
    let (losing, lost) = start_lossy_proxy(ports[0], "lost-answer");
    let file = directory.path().join("rule.yaml").display().to_string();
    let rule = "id: lost-answer\ndata: {match: {hosts: [a.example]}, respond: {status: 200}}\n";
    std::fs::write(&file, rule).unwrap();

    let both = format!("{losing},{url}");
    let applied = ok(&["apply", "-f", &file, "--orchestrator", &both]);

    assert!(lost.load(SeqCst), "the answer was not lost");
    assert!(applied.contains("lost-answer"), "{applied}");
    let history = ok(&["rule", "history", "lost-answer", "-o", "json", "--orchestrator", &url]);
    let history: serde_json::Value = serde_json::from_str(&history).unwrap();
    assert_eq!(history.as_array().map(Vec::len), Some(1), "{history}");
}
