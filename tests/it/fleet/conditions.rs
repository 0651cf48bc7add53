//! Conditions and Idempotency-Keys of writes at a node hold, or the write is refused.

use crate::harness::{DEADLINE, HttpResponse, RulesNode, http_with, respond_rule};

const RULES: &str = "id: file\ndata: { respond: {} }\n";

fn node() -> RulesNode {
    RulesNode::serving("conditions", RULES, DEADLINE)
}

/// A request for a rule with one more header.
fn send(
    node: &RulesNode,
    (method, path): (&str, &str),
    header: (&str, &str),
    body: Option<&str>,
) -> HttpResponse {
    let path = format!("/v1/configuration{path}");
    http_with(node.peer, method, &path, &[header], body).unwrap()
}

fn etag(answer: &HttpResponse) -> String {
    let line = answer.head.lines().find_map(|line| line.strip_prefix("etag: "));
    line.unwrap_or_else(|| panic!("no tag: {answer:?}")).to_owned()
}

#[test]
fn conditional_writes_enforce_preconditions() {
    let node = node();
    let body = respond_rule("a");
    let write = |header, value| send(&node, ("POST", "/a"), (header, value), Some(&body)).status;
    let delete = |value| send(&node, ("DELETE", "/a"), ("if-match", value), None).status;
    assert_eq!(write("if-match", "*"), 412, "there is none yet");
    assert_eq!(write("if-none-match", "*"), 200);
    assert_eq!(write("if-none-match", "*"), 412);
    for malformed in ["\u{201c}v1\u{201d}", "v1", "W/\"v1.conditions\"", "\"v1\" \"v2\"", ""] {
        assert_eq!(delete(malformed), 400, "{malformed}");
    }
    assert_eq!(write("if-unmodified-since", "Sat, 29 Oct 1994 19:43:31 GMT"), 400);
    assert_eq!(delete("\"v7.conditions\", \"v8.conditions\""), 412);
    assert_eq!(delete("\"v7\", \"v1.conditions\""), 200);

    let read = || etag(&send(&node, ("GET", "/file"), ("accept", "*/*"), None));
    let before = read();
    let overlay = ("POST", "/file?scope=node&ttl=10m");
    assert_eq!(send(&node, overlay, ("accept", "*/*"), Some(&body)).status, 200);
    assert_ne!(read(), before, "the tag covers the overlay");
    assert_eq!(send(&node, ("POST", "/file"), ("if-match", &before), Some(&body)).status, 200);
}

#[test]
fn idempotency_key_cannot_be_reused_for_different_write() {
    let node = node();
    let key = ("idempotency-key", "k1");
    let (body, other) = (respond_rule("a"), respond_rule("b"));
    let first = send(&node, ("POST", "/a"), key, Some(&body));
    assert_eq!(first.status, 200, "{first:?}");
    assert_eq!(send(&node, ("POST", "/a"), key, Some(&body)).json(), first.json(), "a repeat");
    let many = format!("{{\"a\": {other}}}");
    for (method, path, body) in [
        ("POST", "/a", Some(&other)),
        ("POST", "/b", Some(&body)),
        ("POST", "/a?scope=node&ttl=10m", Some(&body)),
        ("POST", "", Some(&many)),
        ("DELETE", "/a", None),
    ] {
        let refused = send(&node, (method, path), key, body.map(String::as_str));
        assert_eq!(refused.status, 422, "{method} {path}: {refused:?}");
        assert_eq!(refused.json()["code"], "idempotency_key_reused");
    }
    let held = send(&node, ("GET", "/a"), ("accept", "*/*"), None).json();
    assert_eq!(held["version"], 1, "{held}");
}
