//! `hostHeader: target`, and `connections.reuse: false`.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::Arc;

use serde_json::{Value, json};

use super::health_checks::rule;
use crate::tests::relays::health::start_prober;
use crate::tests::relays::requests::{address, first, relay};
use crate::tests::test_proxy::{Origin, TestProxy, field, ok};
use crate::upstream::relays::Relaying;

const GET: &str = "GET / HTTP/1.1\r\nhost: shop.example\r\nconnection: close\r\n\r\n";

/// The node for clients, and the relay through which it reaches the targets.
fn nodes(mut data: Value, origins: &[&Origin], is_relayed: bool) -> (TestProxy, Option<TestProxy>) {
    let target = |it: &&Origin| json!({ "url": format!("http://{}", it.address), "region": "sin" });
    data["targets"] = origins.iter().map(target).collect();
    if !is_relayed {
        return (TestProxy::start(rule(&data)), None);
    }

    for target in data["targets"].as_array_mut().unwrap() {
        target["via"] = json!("region");
    }
    let relay = relay(rule(&data), &Arc::default());
    (first(rule(&data), &[address(&relay)]), Some(relay))
}

fn names_itself(head: &str, stream: &mut TcpStream) -> bool {
    let host = field(head, "host").unwrap();
    let fields = format!("location: http://{host}/in\r\nset-cookie: a=b; Domain=127.0.0.1");
    write!(stream, "HTTP/1.1 302 X\r\n{fields}\r\ncontent-length: 0\r\n\r\n").is_ok()
}

#[test]
fn target_hostname_is_sent_upstream_and_rewritten_in_response() {
    for is_relayed in [false, true] {
        let origins = [&Origin::start(|_, _| false), &Origin::start(names_itself)];
        let data = json!({ "hostHeader": "target", "balance": { "policy": "first" } });
        let (proxy, _relay) = nodes(data, &origins, is_relayed);

        let response = proxy.raw(GET);
        assert_eq!(field(&response, "location"), Some("http://shop.example/in"));
        assert_eq!(field(&response, "set-cookie"), Some("a=b; Domain=shop.example"));
        for origin in origins {
            let (_, head) = origin.next();
            assert_eq!(field(&head, "host"), Some(&*origin.address.to_string()));
            assert_eq!(field(&head, "x-forwarded-host"), Some("shop.example"));
        }
    }
}

#[test]
fn host_rewrite_preserves_non_ascii_header_bytes() {
    /// The fields of a response for `host`, with bytes in UTF-8 and in Latin-1.
    fn fields(host: &str, domain: &str) -> [Vec<u8>; 3] {
        [
            [b"location: http://", host.as_bytes(), "/köln".as_bytes()].concat(),
            [b"refresh: 0; url=http://", host.as_bytes(), b"/k\xf6ln\xa0"].concat(),
            [b"set-cookie: town=k\xf6ln\x85; Domain=", domain.as_bytes()].concat(),
        ]
    }
    let origin = Origin::start(|head, stream| {
        let fields = fields(field(head, "host").unwrap(), "127.0.0.1").join(&b"\r\n"[..]);
        let response = [&b"HTTP/1.1 302 X\r\ncontent-length: 0\r\n"[..], &fields, b"\r\n\r\n"];
        stream.write_all(&response.concat()).is_ok()
    });
    let (proxy, _) = nodes(json!({ "hostHeader": "target" }), &[&origin], false);

    let mut client = proxy.client();
    client.write_all(GET.as_bytes()).unwrap();
    let mut response = Vec::new();
    client.read_to_end(&mut response).unwrap();

    let lines = Vec::from_iter(response.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii));
    for expected in fields("shop.example", "shop.example") {
        assert!(lines.contains(&&expected[..]), "{}", response.escape_ascii());
    }
}

#[test]
fn health_check_sends_target_hostname_and_custom_headers() {
    let origin = Origin::start(ok);
    let data = json!({
        "match": { "hosts": ["shop.example"] },
        "hostHeader": "target",
        "health": { "active": { "path": "/", "headers": { "Accept": "text/plain" } } },
    });
    let (mut proxy, _) = nodes(data, &[&origin], false);
    let _prober = start_prober(&mut proxy, Relaying::default());

    let (_, head) = origin.next();
    assert_eq!(field(&head, "host"), Some(&*origin.address.to_string()));
    assert_eq!(field(&head, "accept"), Some("text/plain"));
}

#[test]
fn disabling_reuse_opens_connection_per_request() {
    for (reuse, is_relayed) in [(true, false), (false, false), (false, true)] {
        let origin = Origin::start(ok);
        let (proxy, relay) =
            nodes(json!({ "connections": { "reuse": reuse } }), &[&origin], is_relayed);

        assert!(proxy.get().ends_with("ok") && proxy.get().ends_with("ok"));
        let (connection, head) = origin.next();
        assert_eq!(origin.next().0 == connection, reuse);
        assert_eq!(field(&head, "connection"), (!reuse).then_some("close"));
        assert!(relay.is_none_or(|relay| relay.metrics.connections.get() == 1));
    }
}
