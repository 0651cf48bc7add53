//! Replays to one instance, which may be restarting, unhealthy or missing.

use std::io::Write;
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;

use serde_json::{Value, json};
use tradewind_model::rule::Rule;

use super::dispatch::{get, internal, is_from, named};
use super::replay::{post, replica, start};
use crate::tests::balance::replicas;
use crate::tests::downstream::passthrough::rule;
use crate::tests::relays::health::checks;
use crate::tests::relays::requests::{address, first, relay};
use crate::tests::test_proxy::{Origin, TestProxy, closed_port, echo, field, read_all, status};
use crate::tests::upstream::sleeping_targets::{sleeping_server, until_waiting};

const UNAVAILABLE: &str = "proxy-preferred-instance-unavailable";

/// The rule `one`, which tries its `targets` in order, replays among them, and waits for them.
fn waiting(targets: &[SocketAddr], mut data: Value) -> Rule {
    data["targets"] = targets.iter().map(|it| json!(format!("http://{it}"))).collect();
    data["filters"] = json!([{ "replay": {} }]);
    data["balance"] = json!({ "policy": "first" });
    if data["waitForTarget"].is_null() {
        data["waitForTarget"] = json!("5m");
    }
    rule(&data)
}

/// Sends a write with the body `order`, for which the first target responds with `ask`.
fn begin_write(proxy: &TestProxy, ask: &str) -> TcpStream {
    let mut client = proxy.client();
    let fields = format!("host: a\r\nx-ask: {ask}\r\nconnection: close\r\ncontent-length: 5");
    write!(client, "POST / HTTP/1.1\r\n{fields}\r\n\r\norder").unwrap();
    client
}

#[test]
fn replay_waits_for_its_instance_without_delaying_other_requests() {
    let [local, other] = [replica, named].map(Origin::start);
    let (socket, sleeping) = sleeping_server();
    let targets = [local.address, other.address, sleeping];
    let proxy = TestProxy::start(waiting(&targets, json!({})));

    let mut client = begin_write(&proxy, &format!("instance={sleeping}"));
    until_waiting(&proxy, 1);
    assert!(is_from(&get(&proxy, ""), &local));
    assert!(is_from(&get(&proxy, &format!("x-ask: instance={}\r\n", other.address)), &other));
    other.next();

    socket.listen(128).unwrap();
    let owner = Origin::at(socket.into(), echo);
    assert!(read_all(&mut client).ends_with("order"));
    owner.next();
    assert!(owner.is_left_alone());
    assert!(other.is_left_alone());
}

#[test]
fn replay_waits_until_instance_passes_its_check() {
    let [local, owner] = [replica, echo].map(Origin::start);
    let health = json!({ "health": { "active": { "path": "/health" } } });
    let proxy = TestProxy::start(waiting(&[local.address, owner.address], health));
    let record = |target: usize, is_healthy| {
        for _ in 0..3 {
            checks(&proxy)[target].record(is_healthy);
        }
    };
    record(0, true);
    record(1, false);

    let mut client = begin_write(&proxy, &format!("instance={}", owner.address));
    until_waiting(&proxy, 1);
    assert!(owner.is_left_alone());

    record(1, true);
    assert!(read_all(&mut client).ends_with("order"));
}

#[test]
fn waiting_replay_finds_its_instance_among_changed_targets() {
    let [local, other, owner] = [replica, named, echo].map(Origin::start);
    let mut proxy = TestProxy::start(waiting(&[local.address], json!({})));
    let mut client = begin_write(&proxy, &format!("instance={}", owner.address));
    until_waiting(&proxy, 1);

    assert!(proxy.put("one", waiting(&[other.address, owner.address], json!({}))).is_empty());

    assert!(read_all(&mut client).ends_with("order"));
    assert!(other.is_left_alone());
}

#[test]
fn replay_fails_if_instance_does_not_return_in_time() {
    let [local, other] = [replica, named].map(Origin::start);
    let (gone, unknown) = (closed_port(), closed_port());
    let targets = [local.address, gone, other.address];
    let proxy = TestProxy::start(waiting(&targets, json!({ "waitForTarget": "10ms" })));

    let refused = read_all(&mut begin_write(&proxy, &format!("instance={gone}")));
    let missing = read_all(&mut begin_write(&proxy, &format!("instance={unknown}")));

    assert_eq!(status(&refused), 502, "{refused}");
    assert_eq!(status(&missing), 503, "{missing}");
    assert!(missing.contains("not a target of the rule"), "{missing}");
    assert!(other.is_left_alone());
}

#[test]
fn replay_waits_for_instance_behind_relay() {
    let local = Origin::start(replica);
    let (socket, sleeping) = sleeping_server();
    let targets = [local.address, sleeping]
        .map(|at| json!({ "url": format!("http://{at}"), "region": "sin", "via": "region" }));
    let one = rule(&json!({
        "filters": [{ "replay": {} }],
        "targets": targets,
        "balance": { "policy": "first" },
        "waitForTarget": "5m",
    }));
    let sin = relay(one.clone(), &Arc::default());
    let fra = first(one, &[address(&sin)]);

    let mut client = begin_write(&fra, &format!("instance={sleeping}"));
    until_waiting(&fra, 1);
    socket.listen(128).unwrap();
    let _owner = Origin::at(socket.into(), echo);

    assert!(read_all(&mut client).ends_with("order"));
}

#[test]
fn replay_to_refusing_replica_does_not_reach_its_sibling() {
    for target in [json!({}), json!({ "region": "sin", "via": "fallback" })] {
        let (port, servers) = replicas::servers(&[replica]);
        let one = replicas::rule(port, target, json!({ "filters": [{ "replay": {} }] }));
        let mut sin = relay(one.clone(), &Arc::default());
        let mut fra = first(one, &[address(&sin)]);
        replicas::resolve(&mut sin, &[2]);
        replicas::resolve(&mut fra, &[2, 3]);

        let response = post(&fra, "x-ask: instance=127.0.0.3\r\n", "");

        assert_eq!(status(&response), 502, "{response}");
        servers[0].next();
        assert!(servers[0].is_left_alone());
    }
}

#[test]
fn list_of_names_yields_rule_that_has_instance() {
    let [primary, owner] = [(); 2].map(|()| Origin::start(named));
    let (mut logged, _local) = start(json!({}), &primary);
    assert!(logged.proxy.put("spare", internal(&[owner.address], json!({}))).is_empty());

    let ask = format!("x-ask: app=\"primary,spare\";instance={}\r\n", owner.address);

    assert!(is_from(&get(&logged.proxy, &ask), &owner));
}

#[test]
fn preferred_instance_gets_request_while_it_is_available() {
    let [other, owner] = [(); 2].map(|()| Origin::start(named));
    let (mut logged, local) = start(json!({}), &other);
    let in_order = json!({ "balance": { "policy": "first" } });
    let primary = internal(&[other.address, owner.address], in_order);
    assert!(logged.proxy.put("primary", primary).is_empty());

    let ask = format!("x-ask: app=primary;prefer_instance={}\r\n", owner.address);
    let response = post(&logged.proxy, &format!("{ask}{UNAVAILABLE}: forged\r\n"), "");

    assert!(is_from(&response, &owner), "{response}");
    assert_eq!(field(&local.next().1, UNAVAILABLE), None);
    assert_eq!(field(&owner.next().1, UNAVAILABLE), None);
}

#[test]
fn other_target_replaces_unavailable_preferred_instance_without_waiting() {
    let other = Origin::start(echo);
    let (gone, unknown) = (closed_port(), closed_port());
    let (mut logged, _local) = start(json!({}), &other);
    let primary = internal(&[gone, other.address], json!({ "waitForTarget": "5m" }));
    assert!(logged.proxy.put("primary", primary).is_empty());

    for preferred in [gone, unknown] {
        let ask = format!("x-ask: app=primary;prefer_instance={preferred}\r\n");
        let response = post(&logged.proxy, &ask, "order");

        assert!(response.ends_with("order"), "{response}");
        assert_eq!(field(&other.next().1, UNAVAILABLE), Some(&*preferred.to_string()));
    }
}

#[test]
fn write_that_preferred_instance_may_have_run_goes_nowhere_else() {
    let other = Origin::start(named);
    let crashing = Origin::start(|_, _| false);
    let (mut logged, _local) = start(json!({}), &other);
    let primary = internal(&[other.address, crashing.address], json!({}));
    assert!(logged.proxy.put("primary", primary).is_empty());

    let ask = format!("x-ask: app=primary;prefer_instance={}\r\n", crashing.address);
    let response = get(&logged.proxy, &ask);

    crashing.next();
    assert_eq!(status(&response), 502, "{response}");
    assert!(other.is_left_alone());
}
