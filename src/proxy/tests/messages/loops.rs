//! A request may pass a node again, and one that goes in circles ends.

use std::io::Write;
use std::net::TcpStream;

use crate::tests::test_proxy::{
    Origin, TestProxy, closed_port, field, forward, ok, read_all, status,
};

/// A front end that calls the node at `x-node` with the headers that it has received: `/api` at the
/// host `api`, `/page` at its own host with the path `/data`, and `/circle` unchanged.
fn front_end(head: &str, stream: &mut TcpStream) -> bool {
    let request = match head.split(' ').nth(1) {
        Some("/api") => head.replace("/api", "/data").replace("\nhost: shop", "\nhost: api"),
        Some("/page") => head.replace("/page", "/data"),
        Some("/circle") => head.to_string(),
        _ => return ok(head, stream),
    };
    let mut node = TcpStream::connect(field(head, "x-node").unwrap()).unwrap();
    let request = request.replace("\r\n\r\n", "\r\nconnection: close\r\n\r\n");
    node.write_all(request.as_bytes()).unwrap();
    let _ = stream.write_all(read_all(&mut node).as_bytes());
    false
}

#[test]
fn loop_detection_allows_reentry_but_stops_cycles() {
    let origin = Origin::start(front_end);
    let proxy = TestProxy::start(forward(&[origin.address]));
    let node = proxy.handle.addresses()[0];
    for (path, expected, passes) in [("/api", 200, 2), ("/page", 200, 2), ("/circle", 508, 5)] {
        let response = proxy.raw(&format!(
            "GET {path} HTTP/1.1\r\nhost: shop\r\nx-node: {node}\r\nconnection: close\r\n\r\n"
        ));
        assert_eq!(status(&response), expected, "{path}: {response}");
        assert_eq!(std::iter::from_fn(|| origin.soon().ok()).count(), passes, "{path}");
    }
}

#[test]
fn forwarding_to_own_address_returns_508() {
    let mut proxy = TestProxy::start(forward(&[closed_port()]));
    proxy.put("one", forward(&[proxy.handle.addresses()[0]]));
    let response = proxy.get();
    assert_eq!(status(&response), 508, "{response}");
    assert!(response.contains("proxy_loop_detected"), "{response}");
}
