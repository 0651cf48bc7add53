//! What the logs of a real node say about retries and ejections, with and without a fault.

use serde_json::json;

use crate::harness::{DEADLINE, RulesNode, eventually, free_ports, http_with, lines_with};
use crate::target::{response, serve};

#[test]
fn logs_explain_failed_request_and_report_ejection_once() {
    let healthy = serve(|_| response(200, &[], "here"));
    let dead = free_ports(1)[0];
    let rule = |id: &str, target| {
        let targets = [json!({ "url": format!("http://{target}") })];
        json!({ "id": id, "data": { "match": { "hosts": [id] }, "targets": targets } })
    };
    let rules = format!("---\n{}\n---\n{}", rule("dead", dead), rule("healthy", healthy));
    let access_log = tempfile::NamedTempFile::new().unwrap();
    let flags = ["--access-log", access_log.path().to_str().unwrap()];
    let level = [("RUST_LOG", "info,tradewind_proxy::forward=debug")];
    let node = RulesNode::with_variables("n1", &rules, &flags, &level);

    let status = |host, id| {
        let fields = [("host", host), ("x-request-id", id)];
        http_with(node.traffic, "GET", "/", &fields, None).map(|answer| answer.status)
    };
    eventually(DEADLINE, "the rules are active", || {
        status("healthy", "early").filter(|it| *it == 200)
    });
    assert_eq!(status("dead", "the-failed-one"), Some(502));
    for _ in 0..20 {
        assert_eq!(status("dead", "later"), Some(502));
        assert_eq!(status("healthy", "later"), Some(200));
    }

    let log = node.process.log();
    let steps = lines_with(&log, "the-failed-one");
    let messages: Vec<_> = steps.iter().map(|line| &line["message"]).collect();
    let attempt = ["sending a request", "attempt failed"];
    let expected =
        [&attempt[..], &["waiting before the next attempt"], &attempt, &["no further attempt"]];
    assert_eq!(messages, expected.concat());
    assert_eq!(steps[0]["is_exploration"], false);
    let healthy_sends = lines_with(&log, r#""rule":"healthy""#);
    assert!(healthy_sends.iter().any(|send| send["latency_ms"].as_f64() > Some(0.0)), "{log}");

    let [ejection] = &lines_with(&log, "target ejected")[..] else { panic!("{log}") };
    assert_eq!(ejection["rule"], "dead");
    assert_eq!(ejection["failures"], 5);
    assert_eq!(ejection["evidence"], "refuses connections");

    let record = |text| {
        let written = || std::fs::read_to_string(access_log.path()).unwrap();
        eventually(DEADLINE, text, || lines_with(&written(), text).pop())
    };
    assert_eq!(record("the-failed-one")["no_retry"], "no_attempts_left");
    assert_eq!(record("healthy").get("no_retry"), None);
}
