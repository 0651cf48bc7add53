//! An HTTP/1.1 connection is not reused if its target has probably left a request body unread.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::Arc;

use serde_json::json;

use super::health_checks::rule;
use crate::tests::relays::requests::{address, first, relay};
use crate::tests::test_proxy::{Origin, TestProxy, field, status};

/// The instruction is invalid, so that no other connection is used for the request.
const REPLAY: &str = "409 Conflict|proxy-replay: region=moon";
const TOO_LARGE: &str = "413 Content Too Large";

/// Responds with the status and fields in `x-response`. It reads the body and keeps the connection,
/// so that only the node decides on reuse.
fn scripted(head: &str, stream: &mut TcpStream) -> bool {
    let length = field(head, "content-length").unwrap().parse().unwrap();
    stream.read_exact(&mut vec![0; length]).unwrap();

    let response = field(head, "x-response").unwrap().replace('|', "\r\n");
    let response = format!("HTTP/1.1 {response}\r\ncontent-length: 0\r\n\r\n");
    stream.write_all(response.as_bytes()).is_ok()
}

/// Whether any request uses the connection of an earlier one with this `body` and `response`.
///
/// A discarded response returns its connection in the background, so there are several requests.
fn is_reused(proxy: &TestProxy, origin: &Origin, response: &str, body: &str) -> bool {
    let fields = format!("host: a\r\nx-response: {response}\r\ncontent-length: {}", body.len());
    let request = format!("POST / HTTP/1.1\r\n{fields}\r\nconnection: close\r\n\r\n{body}");

    let mut connections = Vec::new();
    for _ in 0..4 {
        assert!(status(&proxy.raw(&request)) > 400);
        connections.push(origin.next().0);
    }
    !connections.is_sorted_by(|earlier, later| earlier < later)
}

#[test]
fn connection_is_closed_only_after_replay_or_413_for_body() {
    for (response, body, expected) in [
        (REPLAY, "order", false),
        (TOO_LARGE, "order", false),
        (REPLAY, "", true),
        (TOO_LARGE, "", true),
        ("401 Unauthorized", "order", true),
        ("409 Conflict", "order", true),
    ] {
        let origin = Origin::start(scripted);
        let targets = [format!("http://{}", origin.address)];
        let data = json!({ "filters": [{ "replay": {} }], "targets": targets });
        let proxy = TestProxy::start(rule(&data));

        assert_eq!(is_reused(&proxy, &origin, response, body), expected, "{response}, {body:?}");
    }
}

#[test]
fn relay_closes_connection_after_replay_or_413_for_body() {
    let origin = Origin::start(scripted);
    let url = format!("http://{}", origin.address);
    let targets = json!([{ "url": url, "region": "sin", "via": "region" }]);
    let one = rule(&json!({ "filters": [{ "replay": {} }], "targets": targets }));
    let sin = relay(one.clone(), &Arc::default());
    let fra = first(one, &[address(&sin)]);

    assert!(!is_reused(&fra, &origin, REPLAY, "order"));
    assert!(!is_reused(&fra, &origin, TOO_LARGE, "order"));
    assert!(is_reused(&fra, &origin, "401 Unauthorized", "order"));
}
