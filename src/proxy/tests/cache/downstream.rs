//! What a cache in front of the node, such as a CDN, may do with an authenticated response.

use std::io::Write;
use std::net::TcpStream;

use serde_json::{Value, json};

use crate::tests::access::auth_proxy::{ANNA, AuthProxy, basic_auth};
use crate::tests::test_proxy::{Origin, field};

/// Responds with the status in `x-status`, and with the header line in `x-line`.
fn scripted(head: &str, stream: &mut TcpStream) -> bool {
    let status = field(head, "x-status").unwrap_or("204");
    let line = field(head, "x-line").unwrap_or("x-nothing: 1");
    stream.write_all(format!("HTTP/1.1 {status} X\r\n{line}\r\n\r\n").as_bytes()).is_ok()
}

fn start(filters: &[Value]) -> AuthProxy {
    AuthProxy::with_target(filters, Origin::start(scripted))
}

fn get(proxy: &AuthProxy, path: &str, headers: &str) -> String {
    proxy.inner.raw(&format!("GET {path} HTTP/1.0\r\nhost: shop\r\n{ANNA}{headers}\r\n"))
}

#[test]
fn authenticated_response_is_private_unless_shared() {
    let proxy = start(&[basic_auth(json!({}))]);

    for (line, expected) in [
        ("x-nothing: 1", Some("private")),
        ("cache-control: max-age=60", Some("private, max-age=60")),
        ("cache-control: public, max-age=60", Some("public, max-age=60")),
        ("cache-control: no-store", Some("no-store")),
        ("cache-control: s-maxage=60", Some("s-maxage=60")),
        ("cdn-cache-control: max-age=60", None),
    ] {
        let response = get(&proxy, "/", &format!("x-line: {line}\r\n"));

        assert_eq!(field(&response, "cache-control"), expected, "{response}");
    }
}

#[test]
fn response_exempt_from_authentication_is_not_private() {
    let mut filter = basic_auth(json!({}));
    filter["when"] = json!([{ "path": { "prefix": "/admin" } }]);
    let proxy = start(&[filter]);

    assert_eq!(field(&get(&proxy, "/admin", ""), "cache-control"), Some("private"));
    assert_eq!(field(&get(&proxy, "/", ""), "cache-control"), None);
}

#[test]
fn response_headers_filter_can_mark_response_as_shared() {
    let set = json!([{ "name": "cache-control", "value": "public" }]);
    let proxy = start(&[basic_auth(json!({})), json!({ "responseHeaders": { "set": set } })]);

    assert_eq!(field(&get(&proxy, "/", ""), "cache-control"), Some("public"));
}

#[test]
fn bare_not_modified_keeps_stored_directives() {
    let proxy = start(&[basic_auth(json!({}))]);

    let response = get(&proxy, "/", "x-status: 304\r\n");

    assert!(response.contains(" 304 "), "{response}");
    assert_eq!(field(&response, "cache-control"), None);
}
