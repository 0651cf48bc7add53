//! The filter `mirror`: what the copy has, and that the original never notices it.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};

use serde_json::{Value, json};

use crate::tests::downstream::passthrough::rule;
use crate::tests::test_proxy::{
    Origin, TEST_TIMEOUT, TestProxy, closed_port, echo, eventually, field, ok, read_until, silent,
    status,
};

/// A rule that mirrors with these settings to the rule `copy`, which refuses all clients.
fn proxy(origin: &Origin, mut mirror: Value, receiver: SocketAddr) -> TestProxy {
    mirror["rule"] = json!("copy");
    let filters = json!([
        { "access": { "deny": [{ "path": { "prefix": "/admin" } }] } },
        { "requestHeaders": { "remove": ["x-user"] } },
        { "rewrite": { "pathTemplate": "/v1{path}" } },
        { "mirror": mirror },
    ]);
    let targets = [format!("http://{}", origin.address)];
    let mut proxy = TestProxy::start(rule(&json!({ "filters": filters, "targets": targets })));
    let copy = json!({
        "match": { "hosts": ["copy.invalid"] },
        "filters": [
            { "access": { "deny": [{ "path": { "prefix": "/" } }] } },
            { "requestHeaders": { "set": [{ "name": "x-copy", "value": "1" }] } },
        ],
        "targets": [format!("http://{receiver}")],
    });
    assert!(proxy.put("copy", rule(&copy)).is_empty());
    proxy
}

fn count(proxy: &TestProxy, result: &str) -> u64 {
    let name = format!("tradewind_mirrored_requests_total{{rule=\"copy\",result=\"{result}\"}} ");
    proxy.shown().lines().find_map(|line| line.strip_prefix(&name)?.parse().ok()).unwrap_or(0)
}

fn post(proxy: &TestProxy, path: &str, body: &str) -> String {
    let fields = format!("host: a\r\nx-user: me\r\ncontent-length: {}", body.len());
    proxy.raw(&format!("POST {path} HTTP/1.1\r\n{fields}\r\nconnection: close\r\n\r\n{body}"))
}

fn accept(listener: &TcpListener) -> TcpStream {
    socket2::SockRef::from(listener).set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
    listener.accept().unwrap().0
}

#[test]
fn mirror_receives_same_request_as_target() {
    // The original of the larger body would be spliced without a mirror.
    for size in [10, 900_000] {
        let (origin, receiver) = (Origin::start(echo), TcpListener::bind("127.0.0.1:0").unwrap());
        let proxy = proxy(&origin, json!({}), receiver.local_addr().unwrap());
        assert_eq!(status(&post(&proxy, "/admin", "secret")), 403);
        let body = "0123456789".repeat(size / 10);
        assert!(
            post(&proxy, "/a?b", &body).ends_with(&body),
            "the mirror has not read anything yet"
        );

        let mut stream = accept(&receiver);
        let (head, original) = (read_until(&mut stream, "\r\n\r\n").unwrap(), origin.next().1);
        assert!(head.starts_with("POST /v1/a?b "), "{head}");
        for name in ["host", "x-request-id", "x-forwarded-for", "content-length", "x-user"] {
            assert_eq!(field(&head, name), field(&original, name), "{name}");
        }
        assert_eq!([&head, &original].map(|it| field(it, "x-copy")), [Some("1"), None]);
        let mut copied = vec![0; size];
        stream.read_exact(&mut copied).unwrap();
        assert!(copied == body.as_bytes());
        stream.write_all(b"HTTP/1.1 500 Bad\r\ncontent-length: 0\r\n\r\n").unwrap();
        eventually("the copy is counted", || count(&proxy, "failed") == 1);
        assert!(!proxy.shown().contains("tradewind_requests_total{rule=\"copy\""));
    }
}

#[test]
fn hanging_mirror_does_not_block_requests() {
    let (origin, receiver) = (Origin::start(ok), Origin::start(silent));
    let mut proxy = proxy(&origin, json!({}), receiver.address);
    let limited = json!({
        "match": { "hosts": ["copy.invalid"] },
        "limits": { "maxInFlight": 3 },
        "targets": [format!("http://{}", receiver.address)],
    });
    proxy.put("copy", rule(&limited));
    (0..10).for_each(|_| assert_eq!(status(&proxy.get()), 200));
    assert_eq!(count(&proxy, "busy"), 7);
}

#[test]
fn dead_or_missing_mirror_does_not_fail_request() {
    let origin = Origin::start(ok);
    let mut proxy = proxy(&origin, json!({}), closed_port());
    assert_eq!(status(&proxy.get()), 200);
    eventually("the copy has failed", || count(&proxy, "unanswered") == 1);
    proxy.put("copy", rule(&json!({ "match": { "hosts": ["copy.invalid"] }, "respond": {} })));
    assert_eq!((status(&proxy.get()), count(&proxy, "no_rule")), (200, 1));
}

#[test]
fn mirror_skips_incomplete_or_oversized_bodies() {
    let read_chunks = |head: &str, stream: &mut TcpStream| {
        read_until(stream, "0\r\n\r\n").is_some() && ok(head, stream)
    };
    let (origin, receiver) = (Origin::start(read_chunks), Origin::start(echo));
    let proxy = proxy(&origin, json!({ "maxBody": "1KiB" }), receiver.address);
    let begun = |size: usize| {
        let fields = "host: a\r\ntransfer-encoding: chunked\r\nconnection: close";
        format!("POST / HTTP/1.1\r\n{fields}\r\n\r\n{size:x}\r\n{}\r\n", "x".repeat(size))
    };
    let mut leaving = proxy.client();
    leaving.write_all(begun(5).as_bytes()).unwrap();
    origin.next();
    drop(leaving);
    for size in [1_025, 1_024] {
        assert_eq!(status(&proxy.raw(&(begun(size) + "0\r\n\r\n"))), 200);
    }
    eventually("all are counted", || count(&proxy, "body") == 2 && count(&proxy, "good") == 1);
    assert_eq!(field(&receiver.next().1, "content-length"), Some("1024"));
    assert!(receiver.is_left_alone());
}

#[test]
fn mirror_can_sample_requests_and_omit_bodies() {
    let (origin, receiver) = (Origin::start(echo), Origin::start(ok));
    let mut proxy = proxy(&origin, json!({ "percent": "50%", "omitBody": true }), receiver.address);
    (0..40).for_each(|_| assert!(post(&proxy, "/", "body").ends_with("body")));
    assert_eq!(field(&receiver.next().1, "content-length"), Some("0"));
    // Without a receiver, each copy is counted before its original is answered.
    proxy.put("copy", rule(&json!({ "match": { "hosts": ["copy.invalid"] }, "respond": {} })));
    (0..100).for_each(|_| drop(proxy.get()));
    assert!((20..80).contains(&count(&proxy, "no_rule")));
}

#[test]
fn rule_never_mirrors_to_itself() {
    let origin = Origin::start(echo);
    let mut proxy = proxy(&origin, json!({}), origin.address);
    let copy = json!({
        "match": { "hosts": ["a"] },
        "filters": [{ "mirror": { "rule": "copy" } }],
        "targets": [format!("http://{}", origin.address)],
    });
    assert!(proxy.put("copy", rule(&copy)).is_empty());
    for path in ["/first", "/second"] {
        assert_eq!(status(&post(&proxy, path, "order")), 200);
        assert!(origin.next().1.contains(path));
    }
    assert!(!proxy.shown().contains("tradewind_mirrored_requests_total{"));
}
