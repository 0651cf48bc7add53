//! What a node exports to a collector, and the settings for the size of its log and its metrics.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::time::Duration;

use serde_json::{Value, json};

use crate::harness::{RulesNode, eventually, free_ports, http, respond_rule};
use crate::target::{response, serve};

const TIMEOUT: Duration = Duration::from_secs(90);

fn get(node: &RulesNode, path: &str) -> u16 {
    eventually(TIMEOUT, "the node answers", || http(node.traffic, "GET", path, None)).status
}

fn metrics(node: &RulesNode) -> String {
    http(node.peer, "GET", "/metrics", None).unwrap().body
}

/// Answers the next export, and returns its head and its body.
pub(super) fn export(collector: &TcpListener, status: u16) -> String {
    let (mut stream, _) = eventually(TIMEOUT, "an export", || collector.accept().ok());
    let mut reader = BufReader::new(&stream);
    let lines = reader.by_ref().lines().map(Result::unwrap);
    let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
    let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")).unwrap();
    let mut body = vec![0; length.parse().unwrap()];
    reader.read_exact(&mut body).unwrap();
    stream.write_all(response(status, &[], "").as_bytes()).unwrap();
    head.join("\n") + &String::from_utf8_lossy(&body)
}

#[test]
fn otlp_export_honours_environment_retries_and_counts_drops() {
    let collector = TcpListener::bind("127.0.0.1:0").unwrap();
    collector.set_nonblocking(true).unwrap();
    let url = format!("http://anna:top%40secret@{}", collector.local_addr().unwrap());
    let variables = [
        ("OTEL_EXPORTER_OTLP_HEADERS", "x-key=a%20b"),
        ("OTEL_SERVICE_NAME", "our-edge"),
        ("OTEL_RESOURCE_ATTRIBUTES", "team=payments"),
        // These may be set for all pods of a cluster.
        ("OTEL_EXPORTER_OTLP_PROTOCOL", "grpc"),
        ("OTEL_EXPORTER_OTLP_COMPRESSION", "gzip"),
    ];
    let flags = ["--otlp", &url, "--trace-ratio", "1"];
    let node = RulesNode::with_variables("one", &respond_rule("page"), &flags, &variables);

    get(&node, "/page?hidden");
    export(&collector, 503);
    let sent = export(&collector, 200);

    let basic = "authorization: Basic YW5uYTp0b3BAc2VjcmV0";
    for part in [basic, "x-key: a b", "our-edge", "payments", "/page", "url.scheme", "server.port"]
    {
        assert!(sent.contains(part) && !sent.contains("hidden"), "{part} in {sent}");
    }

    get(&node, "/page");
    export(&collector, 401);
    node.process.logs("the collector returned 401");
    eventually(TIMEOUT, "one lost span", || metrics(&node).find("spans_dropped_total 1\n"));
    assert!(!node.process.log().contains("secret"));
}

#[test]
fn access_log_respects_min_status_and_rule_opt_out() {
    let rules = "
- { id: site, data: { site: {}, filters: [{ accessLog: { off: true }, when: [{ path: { prefix: /health } }] }] } }
- { id: good, data: { match: { any: [{ path: { exact: /good } }] }, respond: {} } }
- { id: loud, data: { match: { any: [{ path: { exact: /health/loud } }] }, filters: [{ accessLog: {} }], respond: { status: 500 } } }
- { id: rest, data: { respond: { status: 500 } } }";
    let log = tempfile::NamedTempFile::new().unwrap();
    let flags = ["--access-log", log.path().to_str().unwrap(), "--access-log-min-status", "500"];
    let node = RulesNode::serving_with("one", rules, &flags, TIMEOUT);
    let statuses = ["/good", "/health", "/health/loud", "/bad"].map(|path| get(&node, path));
    assert_eq!(statuses, [200, 500, 500, 500]);
    node.process.terminate();
    let path = |line| serde_json::from_str::<Value>(line).unwrap()["path"].take();
    let text = std::fs::read_to_string(log).unwrap();
    assert_eq!(Vec::from_iter(text.lines().map(path)), ["/health/loud", "/bad"]);
}

#[test]
fn flags_control_histogram_labels_and_status_code_metrics() {
    let targets =
        [0, 1].map(|_| json!({ "url": format!("http://{}", serve(|_| response(201, &[], ""))) }));
    let data = json!({ "targets": targets, "balance": { "policy": "round_robin" } });
    let rule = json!({ "id": "shop", "data": data }).to_string();
    for (flags, expected) in [
        (&[][..], [2, 2, 0]),
        (&["--metrics-histograms=rule", "--metrics-status-codes"], [1, 2, 1]),
    ] {
        let node = RulesNode::serving_with("one", &rule, flags, TIMEOUT);
        (0..40).for_each(|_| assert_eq!(get(&node, "/"), 201));
        let series = [
            "tradewind_target_response_seconds_count{",
            "tradewind_response_body_bytes_total{",
            "tradewind_responses_total{rule=\"shop\",code=\"201\"} 40",
        ];
        assert_eq!(
            series.map(|start| metrics(&node).matches(start).count()),
            expected,
            "{flags:?}"
        );
    }
}

#[test]
fn span_has_request_id_and_flags_only_real_failures() {
    let closed = format!("http://{}", free_ports(1)[0]);
    for (data, has_failed) in [
        (json!({ "respond": { "status": 503 } }), false),
        (json!({ "targets": [{ "url": closed }] }), true),
    ] {
        let collector = TcpListener::bind("127.0.0.1:0").unwrap();
        collector.set_nonblocking(true).unwrap();
        let url = format!("http://{}", collector.local_addr().unwrap());
        let rule = json!({ "id": "page", "data": data }).to_string();
        let node = RulesNode::start("one", &rule, &["--otlp", &url, "--trace-ratio", "1"]);
        let answer = eventually(TIMEOUT, "an answer", || http(node.traffic, "GET", "/", None));
        assert!(answer.status >= 500, "{}", answer.head);
        let id = answer.head.lines().find_map(|line| line.strip_prefix("x-request-id: ")).unwrap();
        let sent = export(&collector, 200);
        assert!(sent.contains(id), "{sent}");
        assert_eq!(sent.contains("error.type"), has_failed, "{sent}");
    }
}
