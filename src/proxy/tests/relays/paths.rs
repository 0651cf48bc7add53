//! A failure to connect belongs to the path until all paths have failed. A node is cut off from the target
//! here by resolving its name to an address without a server.

use std::net::TcpListener;
use std::sync::Arc;

use serde_json::json;
use tradewind_model::rule::Rule;
use tradewind_model::samples::id;
use tradewind_rules::documents::document::rule_data_from_json;

use super::health::checks;
use super::requests::{address, first, post, relay};
use super::verdicts::unconnected_relays;
use crate::routes::checks::rounds::ProbeRound;
use crate::tests::balance::replicas::{at, named, resolve, rule, servers};
use crate::tests::test_proxy::{Origin, TestProxy, block_on, eventually, status};
use crate::tests::upstream::dialling::BlackHole;
use crate::transport::failure::RequestFailure;

const SERVER: u8 = 2;
const NOBODY: u8 = 11;

fn without_retries(port: u16, via: &str) -> Rule {
    rule(port, json!({ "region": "sin", "via": via }), json!({ "retry": { "attempts": 1 } }))
}

fn resolved(mut proxy: TestProxy, last: u8) -> TestProxy {
    resolve(&mut proxy, &[last]);
    proxy
}

fn is_ejected(proxy: &TestProxy) -> bool {
    !proxy.state.ejected(proxy.clock.now()).is_empty()
}

#[test]
fn target_is_ejected_only_after_all_relays_fail() {
    let (port, _servers) = servers(&[named]);
    let rule = without_retries(port, "region");
    let mut relays =
        [NOBODY, NOBODY, SERVER].map(|last| resolved(relay(rule.clone(), &Arc::default()), last));
    // Each node has its own order of the relays.
    let nodes = [(); 4].map(|()| first(rule.clone(), &relays.each_ref().map(address)));

    for node in &nodes {
        assert!((0..8).all(|_| at(&post(node, "")) == SERVER) && !is_ejected(node));
    }
    assert!(!relays.iter().any(is_ejected), "no node has asked a broken relay twice");

    resolve(&mut relays[2], &[NOBODY]);
    assert!((0..8).all(|_| status(&post(&nodes[0], "")) == 502) && is_ejected(&nodes[0]));

    resolve(&mut relays[0], &[SERVER]);
    assert!((0..3).any(|_| status(&post(&nodes[0], "")) == 200));
    assert!((0..8).all(|_| at(&post(&nodes[0], "")) == SERVER));
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn node_falls_back_to_relay_while_target_is_unreachable() {
    let (port, _servers) = servers(&[named]);
    let with_fallback = without_retries(port, "fallback");
    let relay = resolved(relay(with_fallback.clone(), &Arc::default()), SERVER);
    let node = resolved(first(with_fallback.clone(), &[address(&relay)]), NOBODY);
    assert!((0..8).all(|_| at(&post(&node, "")) == SERVER) && !is_ejected(&node));
    let row = format!("target=\"http://shop.test:{port}\",outcome=\"success\"}} 8");
    assert!(node.shown().contains(&row), "{}", node.shown());

    let plain = first(rule(port, json!({ "region": "sin" }), json!({})), &[address(&relay)]);
    for other in [plain, first(with_fallback, &[])] {
        let other = resolved(other, NOBODY);
        assert!((0..8).all(|_| status(&post(&other, "")) == 502) && is_ejected(&other));
    }

    let _direct = Origin::at(TcpListener::bind(format!("127.0.0.{NOBODY}:{port}")).unwrap(), named);
    eventually("requests go directly", || at(&post(&node, "")) == NOBODY);
}

#[test]
fn target_stays_healthy_while_relay_can_reach_it() {
    let (port, _servers) = servers(&[named, named]);
    let health = json!({ "health": { "active": { "path": "/" } } });
    let rule = rule(port, json!({ "region": "sin", "via": "fallback" }), health);
    let relay = resolved(relay(rule.clone(), &Arc::default()), SERVER);
    let node = resolved(first(rule, &[address(&relay)]), 3);
    assert_eq!(at(&node.get()), 3);

    let check = checks(&node)[0].check.clone();
    let round = ProbeRound { check: check.clone(), number: 1, clock: node.clock };
    block_on(round.run_shared(async |_| Some(Err(RequestFailure::ConnectTimeout.into()))));
    let [any_relay, _] = unconnected_relays();
    let report = |fails: bool| check.apply_reports(&[(&any_relay, fails)], node.clock.now());

    report(false);
    assert_eq!(at(&node.get()), SERVER);
    report(true);
    assert_eq!(status(&node.get()), 503);
}

#[test]
fn pool_members_follow_changes_to_relay_fallback() {
    let read = |data| rule_data_from_json("any", &data).unwrap().rule;
    let mut relay = relay(read(json!({ "targets": [{ "pool": "shop" }] })), &Arc::default());
    let plain = json!({ "url": "http://127.0.0.1:1", "region": "sin" });
    for has_fallback in [false, true, false] {
        let mut target = plain.clone();
        if has_fallback {
            target["via"] = json!("fallback");
        }
        relay.put("pods", read(json!({ "pool": { "name": "shop" }, "targets": [target] })));
        let route = relay.state.published().load().route(&id("one")).unwrap().clone();
        assert_eq!(
            route.payload.upstreams[0].known.endpoint.relay_region().is_some(),
            has_fallback
        );
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn relay_retries_leave_time_for_standby() {
    let ((port, _servers), standby) = (servers(&[named]), Origin::start(named));
    let _silent = BlackHole::at(([127, 0, 0, 21], port).into()).unwrap();
    let data = json!({
        "timeouts": { "connect": "3s", "request": "6s" },
        "targets": [{ "url": format!("http://{}", standby.address), "priority": 1 }],
    });
    for via in ["region", "fallback"] {
        let rule = rule(port, json!({ "region": "sin", "via": via }), data.clone());
        let relays = [(); 2].map(|()| resolved(relay(rule.clone(), &Arc::default()), 21));
        let mut node = first(rule, &relays.each_ref().map(address));
        if via == "fallback" {
            resolve(&mut node, &[21]);
        }
        assert_eq!(at(&post(&node, "")), 1, "{via}");
    }
}
