//! Lines of the access log for requests that succeed, fail or are cancelled.

use std::io::Write;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use h2::RecvStream;
use h2::server::SendResponse;
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response};
use serde_json::Value;
use tradewind_model::rule::{Action, Balance, Rule, Scheme};
use tradewind_telemetry::access_log::AccessLog;

use crate::tests::downstream::http2::{ask, connect, whole};
use crate::tests::test_proxy::{
    Origin, Setup, TestProxy, block_on, closed_port, eventually, forward, forward_by, ok,
    read_until, silent, with_runtime,
};
use crate::tests::upstream::targets::Http2Origin;

pub(crate) struct Logged {
    pub(crate) proxy: TestProxy,
    path: PathBuf,
    log: Arc<AccessLog>,
    _directory: tempfile::TempDir,
}

impl Logged {
    pub(crate) fn start(rule: Rule) -> Logged {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("access.log");
        let log = Arc::new(AccessLog::open(&path).unwrap());
        let access_log = Some(log.clone());
        let proxy = TestProxy::set_up(rule, Setup { access_log, ..Setup::default() });
        Logged { proxy, path, log, _directory: directory }
    }

    /// All lines, once there are so many.
    fn lines(&self, count: usize) -> Vec<Value> {
        let mut lines = Vec::new();
        eventually("the lines are written", || {
            self.log.flush();
            let text = std::fs::read_to_string(&self.path).unwrap();
            lines = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
            lines.len() >= count
        });
        assert_eq!(lines.len(), count, "{lines:?}");
        lines
    }

    /// The same, and leaves an empty log.
    pub(crate) fn take_lines(&self, count: usize) -> Vec<Value> {
        let lines = self.lines(count);
        std::fs::write(&self.path, "").unwrap();
        lines
    }
}

#[test]
fn access_log_records_rule_target_and_timing() {
    let origin = Origin::start(ok);
    let logged = Logged::start(forward(&[origin.address]));
    let request = "GET /a/b?secret=1 HTTP/1.1\r\nhost: shop.example\r\nx-request-id: id-7\r\n\
                   connection: close\r\n\r\n";

    let answer = logged.proxy.raw(request);
    let line = &logged.lines(1)[0];

    for (name, value) in [
        ("method", "GET"),
        ("path", "/a/b"),
        ("host", "shop.example"),
        ("client", "127.0.0.1"),
        ("protocol", "HTTP/1.1"),
        ("rule", "one"),
        ("target", &format!("http://{}", origin.address)),
        ("request_id", "id-7"),
    ] {
        assert_eq!(line[name], value, "{line}");
    }

    let body = answer.split("\r\n\r\n").nth(1).unwrap();
    assert_eq!((&line["status"], &line["attempts"]), (&200.into(), &1.into()), "{line}");
    assert_eq!(line["bytes"], body.len(), "{line}");
    assert_eq!((&line["rule_version"], &line["complete"]), (&1.into(), &true.into()), "{line}");
    let (overhead, duration) = (line["overhead_ms"].as_f64(), line["duration_ms"].as_f64());
    assert!(overhead > Some(0.0) && overhead <= duration, "{line}");
    assert!(!line.to_string().contains("secret"), "{line}");
}

#[test]
fn access_log_omits_credentials_in_urls() {
    let origin = Origin::start(ok);
    let logged = Logged::start(forward(&[origin.address]));
    let long = format!("secret{}", "x".repeat(2_000));
    for (line, host, shown) in [
        ("GET http://me:secret@shop.example/a HTTP/1.1", "shop.example", "/a"),
        ("GET /a HTTP/1.1", "me:secret@shop.example", "/a"),
        ("CONNECT me:secret@shop.example HTTP/1.1", "shop.example", ""),
        (&format!("GET http://me:{long}@shop.example/a HTTP/1.1"), "shop.example", "/a"),
        ("GET /get/http://me:secret@a/b@c HTTP/1.1", "shop.example", "/get/http://a/b@c"),
        (&format!("GET /http://{long}@a/b HTTP/1.1"), "shop.example", "/http://a/b"),
    ] {
        logged.proxy.raw(&format!("{line}\r\nhost: {host}\r\nconnection: close\r\n\r\n"));
        let lines = logged.take_lines(1);
        let logged = (&lines[0]["host"], &lines[0]["path"]);
        assert_eq!(logged, (&"shop.example".into(), &shown.into()), "{line}");
    }
}

#[test]
fn access_log_distinguishes_failed_unmatched_and_local_responses() {
    let nobody = closed_port();
    let mut rule = forward(&[nobody]);
    rule.balance = Balance::RoundRobin;
    let mut logged = Logged::start(rule.clone());

    logged.proxy.get();
    let line = &logged.lines(1)[0];
    assert_eq!((&line["status"], &line["attempts"]), (&502.into(), &2.into()), "{line}");
    assert_eq!(line["target"], format!("http://{nobody}"));
    assert!(line["request_id"].as_str().is_some_and(|id| id.len() == 32), "{line}");

    rule.hosts = vec![tradewind_model::rule::HostPattern::Exact("b".to_string())];
    rule.action = Action::Respond(tradewind_model::rule::Respond {
        status: 200,
        headers: Vec::new(),
        body: "12345".into(),
    });
    logged.proxy.put("one", rule);
    logged.proxy.get();
    logged.proxy.raw("GET / HTTP/1.1\r\nhost: b\r\nconnection: close\r\n\r\n");

    let lines = logged.lines(3);
    assert_eq!((&lines[1]["status"], &lines[1]["rule"]), (&404.into(), &Value::Null));
    assert_eq!((&lines[2]["status"], &lines[2]["bytes"]), (&200.into(), &5.into()));
    assert_eq!((&lines[2]["target"], &lines[2]["rule"]), (&Value::Null, &"one".into()));
}

#[test]
fn client_disconnect_is_logged() {
    let origin = Origin::start(silent);
    let logged = Logged::start(forward(&[origin.address]));
    let mut client = logged.proxy.client();
    client.write_all(b"GET /slow HTTP/1.1\r\nhost: a\r\n\r\n").unwrap();
    origin.next();
    drop(client);
    let line = &logged.lines(1)[0];
    assert_eq!((&line["status"], &line["complete"]), (&0.into(), &false.into()), "{line}");
    assert_eq!((&line["path"], &line["rule"]), (&"/slow".into(), &"one".into()), "{line}");
    assert_eq!(line["target"], format!("http://{}", origin.address), "{line}");
}

#[test]
fn malformed_request_is_logged() {
    let origin = Origin::start(ok);
    let logged = Logged::start(forward(&[origin.address]));
    let endless = "a".repeat(70 << 10);
    let asked = [
        ("GET / HTTP/1.1\r\nhost : a\r\n\r\n".to_string(), 400),
        (format!("GET / HTTP/1.1\r\nhost: a\r\nx: {endless}\r\n\r\n"), 431),
        (format!("GET /{endless} HTTP/1.1\r\nhost: a\r\n\r\n"), 414),
    ];
    for (request, status) in &asked {
        let answer = logged.proxy.raw(request);
        assert!(answer.starts_with(&format!("HTTP/1.1 {status} ")), "{answer}");
    }
    for (line, (request, expected)) in logged.lines(3).iter().zip(&asked) {
        assert_eq!(line["status"], *expected, "{line} {}", &request[..40]);
        assert_eq!((&line["client"], &line["path"]), (&"127.0.0.1".into(), &Value::Null), "{line}");
        assert_eq!(line["refusal"], "bad_request", "{line}");
        assert_eq!(line.as_object().unwrap().len(), 19, "and the fields of any line: {line}");
    }
}

#[test]
fn trailer_with_leading_space_does_not_fail_response() {
    async fn blank(_: usize, _: Request<RecvStream>, mut respond: SendResponse<Bytes>) {
        let mut body = respond.send_response(Response::new(()), false).unwrap();
        body.send_data(Bytes::from_static(b"all of it"), false).unwrap();
        let trailers = [(HeaderName::from_static("x"), HeaderValue::from_static(" 1"))];
        body.send_trailers(HeaderMap::from_iter(trailers)).unwrap();
    }
    let origin = Http2Origin::start(blank);
    let logged = Logged::start(forward_by(Scheme::H2c, &[origin.address]));
    for _ in 0..3 {
        logged.proxy.get();
        assert_eq!(origin.next().0, 0, "other streams have done nothing wrong");
    }
    for line in logged.lines(3) {
        assert_eq!((&line["status"], &line["complete"]), (&200.into(), &true.into()), "{line}");
    }
}

#[test]
fn malformed_http2_response_fails_only_its_stream() {
    async fn blank(_: usize, _: Request<RecvStream>, mut respond: SendResponse<Bytes>) {
        let response = Response::builder().header("te", "trailers").body(()).unwrap();
        let _ = respond.send_response(response, true);
    }
    let origin = Http2Origin::start(blank);
    let logged = Logged::start(forward_by(Scheme::H2c, &[origin.address]));
    for _ in 0..3 {
        logged.proxy.get();
        assert_eq!(origin.next().0, 0, "asked once, and over the same connection");
    }
    assert!(origin.is_quiet(), "and not again");
    for line in logged.lines(3) {
        assert_eq!((&line["status"], &line["attempts"]), (&502.into(), &1.into()), "{line}");
    }
}

#[test]
fn truncated_response_is_logged_as_incomplete() {
    fn half(_: &str, stream: &mut std::net::TcpStream) -> bool {
        let _ = stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\nha");
        false
    }
    let origin = Origin::start(half);
    let logged = Logged::start(forward(&[origin.address]));
    let mut client = logged.proxy.client();
    client.write_all(b"GET / HTTP/1.1\r\nhost: a\r\n\r\n").unwrap();
    read_until(&mut client, "ha");
    drop(client);
    let line = &logged.lines(1)[0];
    assert_eq!((&line["status"], &line["bytes"]), (&200.into(), &2.into()), "{line}");
    assert_eq!(line["complete"], false, "{line}");
}

#[test]
fn aborted_request_is_logged_before_drain_finishes() {
    let origin = Origin::start(silent);
    let logged = Logged::start(forward(&[origin.address]));
    let mut client = logged.proxy.client();
    client.write_all(b"GET /cut HTTP/1.1\r\nhost: a\r\n\r\n").unwrap();
    origin.next();
    block_on(logged.proxy.drain(Duration::ZERO));
    logged.log.flush();
    let text = std::fs::read_to_string(logged.path).unwrap();
    let line: Value = serde_json::from_str(text.trim()).unwrap();
    assert_eq!((&line["path"], &line["status"]), (&"/cut".into(), &0.into()), "{line}");
}

#[test]
fn access_log_records_error_cause_and_trace_id() {
    let trace = "0af7651916cd43dd8448eb211c80319c";
    let logged = Logged::start(forward(&[closed_port()]));
    let header = format!("traceparent: 00-{trace}-b7ad6b7169203331-01");
    logged.proxy.raw(&format!("GET / HTTP/1.0\r\nhost: a\r\n{header}\r\n\r\n"));
    let line = &logged.lines(1)[0];
    assert!(line["error"] == "connection_refused" && line["trace_id"] == trace, "{line}");
    assert!(line.get("grpc_status").is_none(), "{line}");
}

#[test]
fn access_log_records_grpc_status() {
    async fn data_loss(_: usize, _: Request<RecvStream>, mut respond: SendResponse<Bytes>) {
        let mut body = respond.send_response(Response::new(()), false).unwrap();
        let trailers = [(HeaderName::from_static("grpc-status"), HeaderValue::from(15))];
        body.send_trailers(HeaderMap::from_iter(trailers)).unwrap();
    }

    let origin = Http2Origin::start(data_loss);
    for (target, status, error) in
        [(origin.address, 15, None), (closed_port(), 14, Some("connection_refused"))]
    {
        let logged = Logged::start(forward_by(Scheme::H2c, &[target]));

        with_runtime(async {
            let call =
                Request::post("http://a/shop/save").header("content-type", "application/grpc");
            let client = connect(&logged.proxy, &h2::client::Builder::new()).await;
            let response = ask(&client, call.body(()).unwrap()).await.unwrap();
            whole(response.into_body()).await.unwrap();
        });

        let line = &logged.lines(1)[0];
        assert!(line["grpc_status"] == status && line["error"].as_str() == error, "{line}");
    }
}
