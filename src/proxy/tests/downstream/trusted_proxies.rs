//! Forwarding headers of trusted proxies are read and passed on.

use serde_json::json;
use tradewind_model::network::Network;
use tradewind_rules::wire::document::rule_data_from_json;

use crate::tests::bed::{Bed, Origin, Setup, field, forward, ok, status};

/// A request through a balancer that has taken TLS off.
const ASK: &str = "GET / HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\
                   x-forwarded-for: 203.0.113.9\r\nx-forwarded-proto: https\r\n\
                   x-forwarded-host: shop.example\r\nx-forwarded-port: 443\r\n\
                   x_forwarded_port: 81\r\nforwarded: for=6.6.6.6\r\nx-real-ip: 6.6.6.6\r\n\r\n";

fn trusting(network: &str) -> Setup {
    Setup { trusted_proxies: vec![Network::parse(network).unwrap()], ..Setup::default() }
}

#[test]
fn what_a_trusted_proxy_says_goes_on_with_the_hop_to_it() {
    let origin = Origin::start(ok);
    let bed = Bed::set_up(forward(&[origin.address]), trusting("127.0.0.0/8"));
    assert_eq!(status(&bed.raw(ASK)), 200);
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
    assert_eq!(status(&bed.get()), 200);
    assert_eq!(field(&origin.next().1, "x-forwarded-for"), Some("127.0.0.1"), "nobody before it");
}

#[test]
fn nobody_else_is_believed() {
    let origin = Origin::start(ok);
    let bed = Bed::set_up(forward(&[origin.address]), trusting("192.0.2.0/24"));
    assert_eq!(status(&bed.raw(ASK)), 200);
    let (_, head) = origin.next();
    assert_eq!(field(&head, "x-forwarded-for"), Some("127.0.0.1"), "{head}");
    assert_eq!(field(&head, "x-forwarded-proto"), Some("http"), "{head}");
    assert!(!head.contains("forwarded-port") && !head.contains("\nforwarded"), "{head}");
}

#[test]
fn a_redirect_keeps_the_scheme_that_the_client_used() {
    let data = json!({ "redirect": { "path": "/there" } });
    let rule = rule_data_from_json("one", &data).unwrap().rule;
    let answer = Bed::set_up(rule, trusting("127.0.0.1")).raw(ASK);
    assert_eq!(field(&answer, "location"), Some("https://a/there"), "{answer}");
}
