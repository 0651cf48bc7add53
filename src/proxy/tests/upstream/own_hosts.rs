//! `hostHeader: target`, and `connections.reuse: false`.

use std::io::Write;
use std::net::TcpStream;
use std::sync::Arc;

use serde_json::{Value, json};

use super::health_checks::rule;
use crate::tests::bed::{Bed, Origin, field, ok};
use crate::tests::relays::health::start_prober;
use crate::tests::relays::requests::{address, first, relay};
use crate::upstream::relays::Relaying;

const GET: &str = "GET / HTTP/1.1\r\nhost: shop.example\r\nconnection: close\r\n\r\n";

/// The node for clients, and the relay through which it reaches the targets.
fn nodes(mut data: Value, origins: &[&Origin], is_relayed: bool) -> (Bed, Option<Bed>) {
    let target = |it: &&Origin| json!({ "url": format!("http://{}", it.address), "region": "sin" });
    data["targets"] = origins.iter().map(target).collect();
    if !is_relayed {
        return (Bed::start(rule(&data)), None);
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
fn each_attempt_has_the_name_of_its_target_which_is_mapped_back() {
    for is_relayed in [false, true] {
        let origins = [&Origin::start(|_, _| false), &Origin::start(names_itself)];
        let data = json!({ "hostHeader": "target", "balance": { "policy": "first" } });
        let (bed, _relay) = nodes(data, &origins, is_relayed);

        let response = bed.raw(GET);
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
fn a_check_has_the_name_of_its_target_and_its_own_headers() {
    let origin = Origin::start(ok);
    let data = json!({
        "match": { "hosts": ["shop.example"] },
        "hostHeader": "target",
        "health": { "active": { "path": "/", "headers": { "Accept": "text/plain" } } },
    });
    let (mut bed, _) = nodes(data, &[&origin], false);
    let _prober = start_prober(&mut bed, Relaying::default());

    let (_, head) = origin.next();
    assert_eq!(field(&head, "host"), Some(&*origin.address.to_string()));
    assert_eq!(field(&head, "accept"), Some("text/plain"));
}

#[test]
fn without_reuse_each_request_has_its_own_connection_to_the_target() {
    for (reuse, is_relayed) in [(true, false), (false, false), (false, true)] {
        let origin = Origin::start(ok);
        let (bed, relay) =
            nodes(json!({ "connections": { "reuse": reuse } }), &[&origin], is_relayed);

        assert!(bed.get().ends_with("ok") && bed.get().ends_with("ok"));
        let (connection, head) = origin.next();
        assert_eq!(origin.next().0 == connection, reuse);
        assert_eq!(field(&head, "connection"), (!reuse).then_some("close"));
        assert!(relay.is_none_or(|relay| relay.metrics.connections.get() == 1));
    }
}
