//! The filter `replay`: a target sends a request elsewhere, and the client sees only the result.

use std::io::{Read, Write};
use std::net::TcpStream;

use serde_json::{Value, json};
use tradewind_model::rule::{Action, Rule};

use super::dispatch::{get, internal, is_from, named};
use crate::tests::downstream::passthrough::rule;
use crate::tests::messages::tunnels::{ASK, shouting};
use crate::tests::relays::requests::{address, first, relay};
use crate::tests::telemetry::access_log::Logged;
use crate::tests::test_proxy::{Origin, TestProxy, closed_port, echo, field, read_until, status};

const TO_PRIMARY: &str = "x-ask: region=primary;state=write\r\n";

/// Reads the body, and asks for the replay in `x-ask` with the status in `x-status`.
pub(super) fn replica(head: &str, stream: &mut TcpStream) -> bool {
    let Some(ask) = field(head, "x-ask") else { return named(head, stream) };
    let length = field(head, "content-length").map_or(0, |length| length.parse().unwrap());
    stream.read_exact(&mut vec![0; length]).unwrap();

    let status = field(head, "x-status").unwrap_or("409");
    let asks = String::from_iter(ask.split('|').map(|ask| format!("proxy-replay: {ask}\r\n")));
    let fields = "set-cookie: lost=1\r\ncache-control: public, max-age=600\r\ncontent-length: 2";
    write!(stream, "HTTP/1.1 {status} X\r\n{asks}{fields}\r\n\r\nno").is_ok()
}

/// The rule `one`, which replays to the rules `primary` and `spare`.
pub(super) fn front(targets: &[&Origin], mut data: Value) -> Rule {
    let replay = json!({ "replay": { "rules": { "primary": "primary", "spare": "spare" } } });
    let further = data["filters"].as_array().cloned().unwrap_or_default();
    data["filters"] = [replay].into_iter().chain(further).collect();
    data["targets"] = targets.iter().map(|it| json!(format!("http://{}", it.address))).collect();
    rule(&data)
}

pub(super) fn start(data: Value, primary: &Origin) -> (Logged, Origin) {
    let local = Origin::start(replica);
    let mut logged = Logged::start(front(&[&local], data));
    assert!(logged.proxy.put("primary", internal(&[primary.address], json!({}))).is_empty());
    (logged, local)
}

pub(super) fn post(proxy: &TestProxy, fields: &str, body: &str) -> String {
    let fields = format!("host: shop\r\n{fields}content-length: {}", body.len());
    proxy.raw(&format!("POST /a?b HTTP/1.1\r\n{fields}\r\nconnection: close\r\n\r\n{body}"))
}

#[test]
fn write_reaches_the_primary_whatever_the_status_of_the_replica() {
    let primary = Origin::start(echo);
    let (logged, local) =
        start(json!({ "retry": { "on": ["503"], "methods": ["POST"] } }), &primary);
    let body = "0123456789".repeat(90_000);

    for asked_with in [200, 409, 503] {
        let forged =
            "proxy_replay_src: x\r\nproxy-replay-src: y\r\nconnection: proxy-replay-src\r\n";
        let response =
            post(&logged.proxy, &format!("{TO_PRIMARY}x-status: {asked_with}\r\n{forged}"), &body);

        assert!(status(&response) == 200 && response.ends_with(&body), "{asked_with}");
        assert_eq!([field(&response, "set-cookie"), field(&response, "proxy-replay")], [None; 2]);
        assert!(!local.next().1.contains("src") && local.is_left_alone());
        let head = primary.next().1;
        assert!(head.starts_with("POST /a?b ") && head.matches("src").count() == 1, "{head}");
        assert!(field(&head, "proxy-replay-src").unwrap().ends_with(";state=write"));
    }

    let line = &logged.take_lines(3)[0];
    assert_eq!(
        (&line["rule"], &line["internal_rule"], &line["replays"]),
        (&json!("one"), &json!("primary"), &json!(1))
    );
    assert!(!line.to_string().contains("write"));
    assert!(logged.proxy.shown().contains("tradewind_replayed_requests_total{rule=\"one\"} 3"));
    let rows = logged.proxy.state.latency_rows(logged.proxy.clock.now());
    let mut of_replica = rows.iter().filter(|row| row.target.ends_with(&local.address.to_string()));
    assert!(of_replica.all(|row| row.err == 0.0 && row.samples <= 1), "{rows:?}");
}

#[test]
fn failed_replays_get_the_documented_statuses() {
    let primary = Origin::start(replica);
    let (logged, _local) = start(json!({ "buffering": { "request": "1KiB" } }), &primary);

    for (ask, length, expected) in [
        ("region=moon", 0, 502),
        ("region=\"mars,moon\"", 0, 502),
        ("region=primary;elsewhere=true", 0, 502),
        ("region=primary|region=primary", 0, 502),
        ("primary", 0, 502),
        ("region=spare", 0, 503),
        ("instance=192.0.2.1", 0, 503),
        ("region=primary", 1_025, 413),
        ("region=primary", 1_024, 508),
    ] {
        let response = post(&logged.proxy, &format!("x-ask: {ask}\r\n"), &"x".repeat(length));

        assert_eq!(status(&response), expected, "{ask}: {response}");
        assert_eq!(field(&response, "set-cookie"), None);
        assert!(logged.take_lines(1)[0]["error_detail"].is_string(), "{ask}");
    }
    assert_eq!(std::iter::from_fn(|| primary.soon().ok()).count(), 2, "two replays are allowed");
}

#[test]
fn replayed_read_is_not_sent_again_once_it_may_have_arrived() {
    let crashing = [(); 2].map(|()| Origin::start(|_, _| false));
    let (mut logged, _local) = start(json!({}), &crashing[0]);
    let targets = [closed_port(), crashing[0].address, crashing[1].address];
    let retry = json!({ "attempts": 4, "on": ["connect_failure", "502"] });
    let settings = json!({ "balance": { "policy": "first" }, "retry": retry });
    assert!(logged.proxy.put("primary", internal(&targets, settings)).is_empty());

    assert_eq!(status(&get(&logged.proxy, TO_PRIMARY)), 502);

    crashing[0].next();
    assert!(crashing.iter().all(Origin::is_left_alone));
}

#[test]
fn list_skips_a_rule_without_a_usable_target() {
    let spare = Origin::start(named);
    let (mut logged, _local) = start(json!({}), &spare);
    let empty = json!({ "internal": { "from": ["one"] }, "targets": [{ "pool": "none" }] });
    assert!(logged.proxy.put("primary", rule(&empty)).is_empty());
    assert!(logged.proxy.put("spare", internal(&[spare.address], json!({}))).is_empty());

    assert!(is_from(&get(&logged.proxy, "x-ask: app=\"primary, spare\"\r\n"), &spare));
    assert_eq!(status(&get(&logged.proxy, TO_PRIMARY)), 503);
}

#[test]
fn instance_is_the_only_target_that_is_tried() {
    let [local, owner, other] = [replica, named, named].map(Origin::start);
    let gone = closed_port();
    let mut data = front(
        &[&local, &other, &owner],
        json!({ "balance": { "policy": "first", "sticky": { "cookie": "at" } } }),
    );
    let mut proxy = TestProxy::start(data.clone());
    assert!(proxy.put("primary", internal(&[gone, other.address], json!({}))).is_empty());
    let ask = |proxy: &TestProxy, text: String| get(proxy, &format!("x-ask: {text}\r\n"));

    let response = ask(&proxy, format!("instance={}", owner.address));
    assert!(is_from(&response, &owner) && field(&response, "set-cookie").is_none(), "{response}");
    assert_eq!(status(&ask(&proxy, format!("app=primary;instance={gone}"))), 502);
    assert_eq!(status(&ask(&proxy, "instance=127.0.0.1".to_owned())), 502, "it is ambiguous");

    if let Action::Forward(targets) = &mut data.action {
        targets[2].weight = 0;
    }
    assert!(proxy.put("one", data).is_empty());
    assert_eq!(status(&ask(&proxy, format!("instance={}", owner.address))), 503);
    assert!(other.is_left_alone());
}

#[test]
fn replayed_response_is_never_cached_and_gets_the_original_request() {
    let primary = Origin::start(named);
    let cache = json!({ "cache": { "sessionCookies": ["session"], "ignoreQuery": ["utm"] } });
    let (Logged { proxy, .. }, local) = &start(json!({ "filters": [cache] }), &primary);
    let request = format!(
        "GET /a?utm=1 HTTP/1.1\r\nhost: shop\r\n{TO_PRIMARY}cookie: a=b\r\nconnection: close\r\n\r\n"
    );

    for _ in 0..2 {
        let response = proxy.raw(&request);

        assert!(is_from(&response, &primary), "{response}");
        assert!(field(&response, "cache-status").unwrap().ends_with("detail=replayed"));
        let head = primary.next().1;
        assert!(
            head.starts_with("GET /a?utm=1 ") && field(&head, "cookie") == Some("a=b"),
            "{head}"
        );
        local.next();
    }

    for is_hit in [false, true] {
        assert!(is_from(&get(proxy, ""), local));
        assert_eq!(local.is_left_alone(), is_hit);
    }
}

#[test]
fn websocket_handshake_is_replayed() {
    let primary = Origin::start(shouting);
    let (logged, _local) = start(json!({}), &primary);
    let mut client = logged.proxy.client();

    client.write_all(ASK.replacen("\r\n", &format!("\r\n{TO_PRIMARY}"), 1).as_bytes()).unwrap();

    assert_eq!(status(&read_until(&mut client, "\r\n\r\n").unwrap()), 101);
    client.write_all(b"hello").unwrap();
    assert!(read_until(&mut client, "HELLO").is_some());
}

#[test]
fn only_the_clients_node_replays_a_relayed_request() {
    let [local, primary] = [replica, echo].map(Origin::start);
    let behind_relay = |origin: &Origin| json!([{ "url": format!("http://{}", origin.address), "region": "sin", "via": "region" }]);
    let replay = json!({ "replay": { "rules": { "primary": "primary" } } });
    let one = rule(&json!({ "filters": [replay], "targets": behind_relay(&local) }));
    let destination =
        rule(&json!({ "internal": { "from": ["one"] }, "targets": behind_relay(&primary) }));
    let mut sin = relay(one.clone(), &std::sync::Arc::default());
    let mut fra = first(one, &[address(&sin)]);
    for node in [&mut sin, &mut fra] {
        assert!(node.put("primary", destination.clone()).is_empty());
    }

    // Ten such 500s would eject the replica if they counted as errors.
    for _ in 0..12 {
        assert!(post(&fra, &format!("{TO_PRIMARY}x-status: 500\r\n"), "order").ends_with("order"));

        let head = primary.next().1;
        assert!(field(&head, "proxy-replay-src").unwrap().starts_with("region=sin;t="), "{head}");
        assert!(!head.contains("tradewind-replay") && primary.is_left_alone());
    }
    for node in [&sin, &fra] {
        assert!(node.state.latency_rows(node.clock.now()).iter().all(|row| row.err == 0.0));
    }
}
