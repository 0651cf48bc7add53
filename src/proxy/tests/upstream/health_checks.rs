//! What the probes of active health checks ask for, and where.

use std::io::Write;
use std::net::TcpStream;

use serde_json::{Value, json};
use tradewind_model::rule::Rule;
use tradewind_rules::documents::document::rule_data_from_json;

use crate::tests::relays::health::{checks, start_prober};
use crate::tests::test_proxy::{Origin, TestProxy, closed_port, eventually, field};
use crate::upstream::relays::Relaying;

pub(super) fn rule(data: &Value) -> Rule {
    rule_data_from_json("one", data).unwrap_or_else(|problems| panic!("{problems}")).rule
}

/// Answers 401 for hosts that begin with `closed`.
fn by_host(head: &str, stream: &mut TcpStream) -> bool {
    let status = if field(head, "host").unwrap().starts_with("closed") { 401 } else { 200 };
    write!(stream, "HTTP/1.1 {status} X\r\ncontent-length: 0\r\n\r\n").is_ok()
}

#[test]
fn health_check_uses_configured_port_and_statuses() {
    let management = Origin::start(by_host);
    let port = management.address.port();
    for (scheme, mut active, passes) in [
        ("http", json!({}), false),
        ("http", json!({ "port": port }), true),
        ("h2c", json!({ "port": port }), true),
        ("https", json!({ "port": port, "scheme": "http" }), true),
        ("http", json!({ "port": port, "host": "closed" }), false),
        ("http", json!({ "port": port, "host": "closed", "statuses": ["2xx", 401] }), true),
        ("http", json!({ "port": port, "statuses": [204] }), false),
    ] {
        active["path"] = json!("/");
        let targets = json!([{ "url": format!("{scheme}://{}", closed_port()) }]);
        let mut proxy =
            TestProxy::start(rule(&json!({ "targets": targets, "health": { "active": active } })));
        let check = checks(&proxy).remove(0);
        let _prober = start_prober(&mut proxy, Relaying::default());
        eventually("the check has a result", || !check.is_unchecked());
        assert_eq!(check.has_passed(), passes, "{scheme} {active}");
    }
}

#[test]
fn health_check_searches_start_of_body_for_expected_text() {
    fn long_status(_: &str, stream: &mut TcpStream) -> bool {
        let head = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n";
        let padding = " ".repeat(0x10000);
        let body = format!("5\r\ndb: u\r\n1\r\np\r\n10000\r\n{padding}\r\n3\r\nend\r\n0\r\n\r\n");
        write!(stream, "{head}{body}").is_ok()
    }

    let origin = Origin::start(long_status);
    for (text, passes) in [("db: up", true), ("db: down", false), ("end", false)] {
        let mut proxy = TestProxy::start(rule(&json!({
            "targets": [format!("http://{}", origin.address)],
            "health": { "active": { "path": "/", "expectBody": text } },
        })));
        let check = checks(&proxy).remove(0);
        let _prober = start_prober(&mut proxy, Relaying::default());

        eventually("the check has a result", || !check.is_unchecked());
        assert_eq!(check.has_passed(), passes, "{text}");
    }
}

#[test]
fn failing_host_does_not_affect_others_sharing_health_check() {
    for (further, passes, probes) in
        [(&["closed1", "open"][..], true, 6), (&["closed1", "closed2"], false, 6)]
    {
        let origin = Origin::start(by_host);
        let of_host = |host: &str| {
            rule(&json!({
                "match": { "hosts": [host] },
                "targets": [{ "url": format!("http://{}", origin.address) }],
                "health": { "active": { "path": "/", "interval": "1h" } },
            }))
        };

        let mut proxy = TestProxy::start(of_host("a"));
        for host in ["b", "c", "d"].iter().chain(further) {
            proxy.put(host, of_host(host));
        }
        let routes = proxy.state.published().load_full();
        let all: Vec<_> =
            routes.routes().map(|it| it.payload.upstreams[0].check.clone().unwrap()).collect();

        let _prober = start_prober(&mut proxy, Relaying::default());
        eventually("all checks have a result", || all.iter().all(|check| !check.is_unchecked()));
        assert_eq!(
            all.iter().filter(|check| check.has_passed()).count(),
            if passes { 5 } else { 4 }
        );
        assert_eq!(std::iter::from_fn(|| origin.soon().ok()).count(), probes);
    }
}
