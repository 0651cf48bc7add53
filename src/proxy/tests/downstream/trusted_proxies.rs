//! Forwarding headers of trusted proxies are read and passed on.

use serde_json::json;
use tradewind_model::network::Network;
use tradewind_rules::documents::document::rule_data_from_json;

use crate::tests::test_proxy::{Origin, Setup, TestProxy, field, forward, ok, status};

/// A request through a balancer that has taken TLS off.
const ASK: &str = "GET / HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\
                   x-forwarded-for: 203.0.113.9\r\nx-forwarded-proto: https\r\n\
                   x-forwarded-host: shop.example\r\nx-forwarded-port: 443\r\n\
                   x_forwarded_port: 81\r\nforwarded: for=6.6.6.6\r\nx-real-ip: 6.6.6.6\r\n\r\n";

fn trusting(network: &str) -> Setup {
    Setup { trusted_proxies: vec![Network::parse(network).unwrap()], ..Setup::default() }
}

#[test]
fn forwarding_headers_from_trusted_proxy_are_preserved() {
    let origin = Origin::start(ok);
    let proxy = TestProxy::set_up(forward(&[origin.address]), trusting("127.0.0.0/8"));
    assert_eq!(status(&proxy.raw(ASK)), 200);
    let (_, head) = origin.next();
    for (name, value) in [
        ("x-forwarded-for", Some("203.0.113.9, 127.0.0.1")),
        ("x-forwarded-proto", Some("https")),
        ("x-forwarded-host", Some("shop.example")),
        ("x-forwarded-port", Some("443")),
        ("x_forwarded_port", None),
        ("forwarded", None),
        ("x-real-ip", None),
    ] {
        assert_eq!(field(&head, name), value, "{name}: {head}");
    }
    assert_eq!(head.matches("x-forwarded-").count(), 4, "each once: {head}");
    assert_eq!(status(&proxy.get()), 200);
    assert_eq!(field(&origin.next().1, "x-forwarded-for"), Some("127.0.0.1"), "nobody before it");
}

#[test]
fn forwarding_headers_from_untrusted_peer_are_replaced() {
    let origin = Origin::start(ok);
    let proxy = TestProxy::set_up(forward(&[origin.address]), trusting("192.0.2.0/24"));
    assert_eq!(status(&proxy.raw(ASK)), 200);
    let (_, head) = origin.next();
    assert_eq!(field(&head, "x-forwarded-for"), Some("127.0.0.1"), "{head}");
    assert_eq!(field(&head, "x-forwarded-proto"), Some("http"), "{head}");
    assert!(!head.contains("forwarded-port") && !head.contains("\nforwarded"), "{head}");
}

#[test]
fn redirect_uses_scheme_from_trusted_proxy() {
    let data = json!({ "redirect": { "path": "/there" } });
    let rule = rule_data_from_json("one", &data).unwrap().rule;
    let answer = TestProxy::set_up(rule, trusting("127.0.0.1")).raw(ASK);
    assert_eq!(field(&answer, "location"), Some("https://a/there"), "{answer}");
}

#[test]
fn client_headers_filter_sends_original_address_and_port() {
    let origin = Origin::start(ok);
    let targets = [json!({ "url": format!("http://{}", origin.address) })];
    let data = json!({ "filters": [{ "clientHeaders": {} }], "targets": targets });
    let direct = |host: &str| format!("GET / HTTP/1.0\r\nhost: {host}\r\n\r\n");
    for (trusted, request, address, port) in [
        ("127.0.0.0/8", ASK.replace("port: 443", "port: 8443"), "203.0.113.9", "8443"),
        ("127.0.0.0/8", ASK.replace("x-forwarded-port: 443\r\n", ""), "203.0.113.9", "443"),
        ("192.0.2.0/24", ASK.to_owned(), "127.0.0.1", "80"),
        ("192.0.2.0/24", direct("a:8080"), "127.0.0.1", "8080"),
        ("192.0.2.0/24", direct("[::1]"), "127.0.0.1", "80"),
    ] {
        let proxy =
            TestProxy::set_up(rule_data_from_json("one", &data).unwrap().rule, trusting(trusted));
        assert_eq!(status(&proxy.raw(&request)), 200);
        let (_, head) = origin.next();
        let sent = (field(&head, "x-real-ip"), field(&head, "x-forwarded-port"));
        assert_eq!(sent, (Some(address), Some(port)), "{head}");
        assert!(!head.contains("6.6.6.6"), "{head}");
    }
}

/// The status of the response to `request` from a rule with this filter.
fn status_with(filter: &serde_json::Value, setup: Setup, request: &str) -> u16 {
    let data = json!({ "filters": [filter], "respond": {} });
    let rule = rule_data_from_json("one", &data).unwrap().rule;
    status(&TestProxy::set_up(rule, setup).raw(request))
}

#[test]
fn peer_address_condition_ignores_forwarding_headers() {
    let (client, cdn) = (["203.0.113.9"], ["127.0.0.0/8"]);

    for (condition, expected) in [
        (json!({ "peerAddress": cdn }), 200),
        (json!({ "peerAddress": client }), 403),
        (json!({ "clientAddress": cdn }), 403),
        (json!({ "peerAddress": cdn, "clientAddress": client }), 200),
        (json!({ "peerAddress": client, "clientAddress": client }), 403),
        (json!({ "peerAddress": cdn, "clientAddress": cdn }), 403),
        (json!({ "not": [{ "peerAddress": cdn }] }), 403),
    ] {
        let filter = json!({ "access": { "allow": [condition] } });
        assert_eq!(status_with(&filter, trusting(cdn[0]), ASK), expected, "{condition}");
    }
}

#[test]
fn peer_address_condition_uses_address_from_proxy_protocol() {
    let filter = json!({ "access": { "allow": [{ "peerAddress": ["198.51.100.0/24"] }] } });

    for (announced, expected) in [("198.51.100.7", 200), ("192.0.2.7", 403)] {
        let proxy_protocol_peers = vec![Network::parse("127.0.0.1").unwrap()];
        let setup = Setup { proxy_protocol_peers, ..trusting("198.51.100.0/24") };
        let request = format!("PROXY TCP4 {announced} 127.0.0.1 5555 80\r\n{ASK}");
        assert_eq!(status_with(&filter, setup, &request), expected, "{announced}");
    }
}
