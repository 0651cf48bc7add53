//! `retry.hedge` at a real node, with two targets whose responses the test releases one by one.

use std::io::{BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use serde_json::{Value, json};

use crate::harness::{DEADLINE, HttpResponse, RulesNode, eventually, http, ok, read_response};

/// A node that has seen enough responses, and has saved for one copy at least.
struct HedgingNode {
    node: RulesNode,
    attempts: Receiver<Attempt>,
    log: tempfile::NamedTempFile,
}

/// A request that waits at a target.
struct Attempt {
    line: String,
    stream: TcpStream,
}

impl HedgingNode {
    /// The site turns hedging on for a rule with these settings.
    fn start(mut data: Value) -> HedgingNode {
        let (tx, attempts) = channel();
        data["targets"] = json!([target(tx.clone()), target(tx)]);
        data["balance"]["policy"] = json!("round_robin");
        let site = json!({ "id": "all", "data": { "site": {}, "retry": { "hedge": true } } });
        let rules = format!("---\n{site}\n---\n{}", json!({ "id": "app", "data": data }));
        let log = tempfile::NamedTempFile::new().unwrap();
        let flags = ["--access-log", log.path().to_str().unwrap()];
        let node = RulesNode::serving_with("n1", &rules, &flags, DEADLINE);
        let hedged = HedgingNode { node, attempts, log };
        for number in 0..50 {
            // The last responses are quicker than the median, also on a busy machine.
            let kind = if number < 38 { "usual" } else { "quick" };
            assert_eq!(answer(hedged.send(&format!("GET /{kind}/{number}"), "\r\n")).status, 200);
        }
        hedged
    }

    fn send(&self, line: &str, rest: &str) -> TcpStream {
        let mut client = TcpStream::connect(self.node.traffic).unwrap();
        client.set_read_timeout(Some(DEADLINE)).unwrap();
        let request = format!("{line} HTTP/1.1\r\nhost: a\r\nconnection: close\r\n{rest}");
        client.write_all(request.as_bytes()).unwrap();
        client
    }

    fn next(&self, line: &str) -> Attempt {
        let attempt = self.attempts.recv_timeout(DEADLINE).expect(line);
        assert_eq!(attempt.line, format!("{line} HTTP/1.1"));
        attempt
    }

    /// The client of a late request, its first attempt and the copy.
    fn race(&self) -> (TcpStream, Attempt, Attempt) {
        let client = self.send("GET /late", "\r\n");
        let (first, copy) = (self.next("GET /late"), self.next("GET /late"));
        assert_ne!(first.url(), copy.url());
        (client, first, copy)
    }

    fn logged(&self, path: &str) -> Value {
        eventually(DEADLINE, "the request is logged", || {
            let text = std::fs::read_to_string(self.log.path()).unwrap();
            let mut lines = text.lines().filter_map(|it| serde_json::from_str::<Value>(it).ok());
            lines.find(|line| line["path"] == path)
        })
    }

    fn wait_for_metric(&self, text: &str) {
        eventually(DEADLINE, text, || {
            http(self.node.peer, "GET", "/metrics", None)?.body.contains(text).then_some(())
        });
    }

    fn explain(&self, method: &str) -> String {
        let node = format!("http://{}", self.node.peer);
        ok(&["explain", "http://a/", "--method", method, "--node", &node])
    }
}

impl Attempt {
    fn url(&self) -> String {
        format!("http://{}", self.stream.local_addr().unwrap())
    }

    /// Responds with the target's URL. After a success, waits until the node has read all of it.
    fn respond(&self, status: u16, fields: &str) {
        let (url, mut stream) = (self.url(), &self.stream);
        let head = format!("connection: close\r\ncontent-length: {}\r\n{fields}", url.len());
        stream.write_all(format!("HTTP/1.1 {status} X\r\n{head}\r\n{url}").as_bytes()).unwrap();
        if status == 200 {
            self.wait_for_close();
        }
    }

    fn wait_for_close(&self) {
        self.stream.set_read_timeout(Some(DEADLINE)).unwrap();
        // The node resets a connection whose request has not been acknowledged yet.
        if let Err(error) = (&self.stream).read_to_end(&mut Vec::new()) {
            assert_eq!(error.kind(), ErrorKind::ConnectionReset);
        }
    }
}

fn target(attempts: Sender<Attempt>) -> Value {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let Some(Ok(line)) = BufReader::new(&stream).lines().next() else { continue };
            let attempt = Attempt { line, stream };
            match attempt.line.split('/').nth(1) {
                Some("usual") => std::thread::sleep(Duration::from_millis(20)),
                Some("quick") => {}
                _ => {
                    attempts.send(attempt).unwrap();
                    continue;
                }
            }
            attempt.respond(200, "");
        }
    });
    json!({ "url": url })
}

fn answer(client: TcpStream) -> HttpResponse {
    read_response(client).expect("a response")
}

fn sticky_cookie(response: &HttpResponse) -> String {
    let value = response.head.split("set-cookie: server=").nth(1).unwrap();
    format!("cookie: server={}\r\n\r\n", value.split(';').next().unwrap())
}

#[test]
fn winning_hedge_sets_cookies_and_is_reported() {
    let hedged = HedgingNode::start(json!({ "balance": { "sticky": { "cookie": "server" } } }));
    assert!(hedged.explain("GET").contains("currently after"));
    let (client, first, copy) = hedged.race();
    copy.respond(200, "set-cookie: from=copy\r\n");
    let response = answer(client);
    assert_eq!(response.body, copy.url());
    assert!(response.head.contains("from=copy"), "{}", response.head);
    let line = hedged.logged("/late");
    assert_eq!(
        json!([line["hedge"], line["attempts"], line["target"]]),
        json!(["won", 2, copy.url()])
    );

    // The losing attempt has outlived its request, and does not count as a failure.
    hedged.wait_for_metric("tradewind_requests_in_flight 0");
    first.respond(200, "set-cookie: from=first\r\n");
    hedged.wait_for_metric(&format!("{}\",outcome=\"success\"}} 26", first.url()));
    for _ in 0..2 {
        assert_eq!(answer(hedged.send("GET /quick/", &sticky_cookie(&response))).body, copy.url());
    }

    hedged.wait_for_metric("tradewind_hedged_requests_total{rule=\"app\",result=\"won\"} 1");
    eventually(DEADLINE, "the dashboard has it", || {
        let fleet = http(hedged.node.peer, "GET", "/v1/fleet", None)?.json();
        let rule = fleet["rules"].as_array()?.iter().find(|rule| rule["id"] == "app")?;
        (rule["hedges"] == json!({ "won": 1, "lost": 0, "withheld": 0 })).then_some(())
    });
    assert!(hedged.explain("POST").contains("does not hedge"));
}

#[test]
fn only_winning_hedged_response_is_cached() {
    let hedged = HedgingNode::start(json!({ "filters": [{ "cache": {} }] }));
    let (client, first, copy) = hedged.race();
    for attempt in [&copy, &first] {
        attempt.respond(200, "cache-control: max-age=600\r\n");
    }
    assert_eq!(answer(client).body, copy.url());
    assert_eq!(hedged.logged("/late")["hedge"], "won");
    assert_eq!(answer(hedged.send("GET /late", "\r\n")).body, copy.url());
}

#[test]
#[ignore = "slow"]
fn unsafe_or_sticky_requests_are_not_hedged() {
    let sticky = json!({ "sticky": { "cookie": "server" } });
    let settings = json!({ "balance": sticky, "buffering": { "request": "1KiB" } });
    for (line, rest) in [
        ("POST /", "\r\n"),
        ("PUT /", "\r\n"),
        ("DELETE /", "\r\n"),
        ("GET /body", "content-length: 1\r\n\r\nx"),
        ("GET /chunks", "transfer-encoding: chunked\r\n\r\n1\r\nx\r\n0\r\n\r\n"),
        ("GET /upgrade", "connection: upgrade\r\nupgrade: websocket\r\n\r\n"),
        ("GET /ntlm", "authorization: NTLM abcd\r\n\r\n"),
        ("GET /sticky", "COOKIE"),
    ] {
        // Each case has its own node, because a target with many late requests seems to hang and gets no copy.
        let hedged = HedgingNode::start(settings.clone());
        let cookie = sticky_cookie(&answer(hedged.send("POST /quick/", "\r\n")));
        let _client = hedged.send(line, &rest.replace("COOKIE", &cookie));
        let _attempt = hedged.next(line);

        // Its copy would have come before that of a later request.
        hedged.race();
        assert!(hedged.attempts.try_recv().is_err(), "{line}");
    }
}

#[test]
fn hedge_prefers_success_and_consumes_retry() {
    // Whether the copy responds earlier, both statuses in that order, and the result.
    for (is_copy_earlier, statuses, status, result) in [
        (true, [404, 200], 200, "lost"),
        (false, [503, 200], 200, "won"),
        (false, [503, 500], 503, "lost"),
    ] {
        let hedged = HedgingNode::start(json!({ "retry": { "on": ["503"] } }));
        let (client, first, copy) = hedged.race();
        let (earlier, later) = if is_copy_earlier { (copy, first) } else { (first, copy) };
        earlier.respond(statuses[0], "");
        hedged.wait_for_metric(if is_copy_earlier { "\"success\"} 26" } else { "\"failure\"} 1" });
        later.respond(statuses[1], "");
        assert_eq!(answer(client).status, status);
        let line = hedged.logged("/late");
        assert_eq!(json!([line["hedge"], line["attempts"]]), json!([result, 2]));
    }
}

#[test]
fn hedging_returns_client_error_immediately_and_respects_concurrency_limit() {
    let hedged = HedgingNode::start(json!({ "limits": { "maxInFlight": 2 } }));
    let (client, first, _loser) = hedged.race();
    first.respond(404, "");
    assert_eq!(answer(client).status, 404);
    hedged.wait_for_metric("tradewind_requests_in_flight 0");

    let _second = (hedged.send("POST /second", "\r\n"), hedged.next("POST /second"));
    let (_client, third) = (hedged.send("GET /third", "\r\n"), hedged.next("GET /third"));
    assert_eq!(answer(hedged.send("GET /quick/", "\r\n")).status, 503);
    hedged.wait_for_metric("result=\"withheld\"} 1");
    third.respond(200, "");
    assert_eq!(hedged.logged("/third")["hedge"], "withheld");
}

#[test]
fn client_disconnect_cancels_both_hedged_attempts() {
    let hedged = HedgingNode::start(json!({}));
    let (client, first, copy) = hedged.race();
    drop(client);
    first.wait_for_close();
    copy.wait_for_close();
    assert_eq!(hedged.logged("/late")["hedge"], "lost");
}

#[test]
fn rule_can_disable_inherited_hedging() {
    let hedged = HedgingNode::start(json!({ "retry": { "hedge": false } }));
    assert!(!hedged.explain("GET").contains("hedge"));
}

#[test]
fn explain_reports_that_hedging_needs_second_target() {
    let targets = [1, 2].map(|it| json!({ "url": format!("http://127.0.0.1:{it}"), "weight": it }));
    let rule = json!({ "id": "app", "data": { "targets": targets, "retry": { "hedge": true } } });
    let node = RulesNode::serving_with("n1", &rule.to_string(), &[], DEADLINE);
    let text = ok(&["explain", "http://a/", "--node", &format!("http://{}", node.peer)]);
    assert!(text.contains("does not hedge, because hedging requires two targets"), "{text}");
}
