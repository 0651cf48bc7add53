//! A host name with several addresses: each is a replica, and the name is one target to its rule.

use std::collections::BTreeMap;
use std::io::Write;
use std::net::{IpAddr, Ipv4Addr, TcpListener, TcpStream};
use std::sync::Arc;
use std::time::Instant;

use serde_json::{Value, json};
use tradewind_model::rule::Rule;
use tradewind_model::samples::id;
use tradewind_rules::documents::document::rule_data_from_json;

use crate::tests::relays::health::{checks, set_health};
use crate::tests::relays::requests::{address, first, post, relay};
use crate::tests::test_proxy::{
    Answering, Origin, Setup, TestProxy, eventually, field, ok, read_until, silent, status,
};
use crate::tests::upstream::dialling::BlackHole;

/// Says the last byte of its address.
pub(crate) fn named(_: &str, stream: &mut TcpStream) -> bool {
    let at = stream.local_addr().unwrap().ip().to_string();
    let last = at.rsplit('.').next().unwrap();
    write!(stream, "HTTP/1.1 200 OK\r\nx-at: {last}\r\ncontent-length: 0\r\n\r\n").is_ok()
}

/// Answers the first request of a connection, and dies with the second.
fn dying(head: &str, stream: &mut TcpStream) -> bool {
    named(head, stream) && read_until(stream, "\r\n\r\n").is_none()
}

fn ip(last: u8) -> IpAddr {
    Ipv4Addr::new(127, 0, 0, last).into()
}

/// Servers at 127.0.0.2 and the following addresses, all at the same port.
pub(crate) fn servers(answers: &[Answering]) -> (u16, Vec<Origin>) {
    let bind = |_| {
        let first = TcpListener::bind((ip(2), 0)).ok()?;
        let port = first.local_addr().unwrap().port();
        // Another process may be using the port at another address.
        let others =
            (3..).take(answers.len() - 1).map(|last| TcpListener::bind((ip(last), port)).ok());
        Some((port, [Some(first)].into_iter().chain(others).collect::<Option<Vec<_>>>()?))
    };
    let (port, listeners) = (0..100).find_map(bind).expect("a port that is free at all addresses");
    (port, listeners.into_iter().zip(answers).map(|(it, answer)| Origin::at(it, *answer)).collect())
}

/// A rule whose first target is the name, with these further fields.
pub(crate) fn rule(port: u16, mut target: Value, mut data: Value) -> Rule {
    target["url"] = json!(format!("http://shop.test:{port}"));
    let others = data["targets"].as_array().cloned().unwrap_or_default();
    data["targets"] = [target].into_iter().chain(others).collect();
    rule_data_from_json("one", &data).unwrap_or_else(|problems| panic!("{problems}")).rule
}

fn policy(name: &str) -> Value {
    json!({ "balance": { "policy": name } })
}

pub(crate) fn resolve(proxy: &mut TestProxy, lasts: &[u8]) {
    answer(proxy, Ok(lasts.iter().copied().map(ip).collect()));
}

fn answer(proxy: &mut TestProxy, found: std::io::Result<Vec<IpAddr>>) {
    let route = proxy.state.published().load().route(&id("one")).unwrap().clone();
    let name = &route.payload.upstreams[0].known.endpoint.replica.as_ref().unwrap().name;
    name.finish_query(found, |_| true);
    proxy.state.follow_names(Instant::now());
}

pub(crate) fn start(rule: Rule, lasts: &[u8]) -> TestProxy {
    let mut proxy = TestProxy::start(rule);
    resolve(&mut proxy, lasts);
    proxy
}

fn get(proxy: &TestProxy, fields: &str) -> String {
    proxy.raw(&format!("GET / HTTP/1.1\r\nhost: a\r\nconnection: close\r\n{fields}\r\n"))
}

pub(crate) fn at(response: &str) -> u8 {
    field(response, "x-at").unwrap_or_else(|| panic!("{response}")).parse().unwrap()
}

fn spread(proxy: &TestProxy, requests: usize) -> Vec<(u8, usize)> {
    let mut counts = BTreeMap::new();
    (0..requests).for_each(|_| *counts.entry(at(&proxy.get())).or_default() += 1);
    counts.into_iter().collect()
}

fn used(proxy: &TestProxy) -> Vec<u8> {
    spread(proxy, 90).into_iter().map(|(last, _)| last).collect()
}

#[test]
fn replicas_of_name_share_its_capacity() {
    let (port, primaries) = servers(&[silent, silent]);
    let standby = Origin::start(ok);
    let targets = json!([{ "url": format!("http://{}", standby.address), "priority": 1 }]);
    let proxy = start(rule(port, json!({ "capacity": 2 }), json!({ "targets": targets })), &[2, 3]);

    let mut clients = [proxy.client(), proxy.client()];
    for client in &mut clients {
        write!(client, "GET / HTTP/1.1\r\nhost: a\r\n\r\n").unwrap();
        eventually("a primary has the request", || primaries.iter().any(|it| it.soon().is_ok()));
    }
    assert!(standby.is_left_alone());

    assert_eq!(status(&proxy.get()), 200);
    assert!(proxy.shown().contains("tradewind_overflow_requests_total{rule=\"one\"} 1"));
}

fn cookie(response: &str) -> Option<String> {
    Some(format!("cookie: {}\r\n", field(response, "set-cookie")?.split(';').next()?))
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn replicas_share_weight_and_metrics_of_their_hostname() {
    let ((port, _servers), other) = (servers(&[named as Answering; 3]), Origin::start(named));
    let mut data = policy("round_robin");
    data["targets"] = json!([{ "url": format!("http://{}", other.address) }]);
    let proxy = start(rule(port, json!({}), data), &[2, 3, 4]);
    assert_eq!(spread(&proxy, 60), [(1, 30), (2, 10), (3, 10), (4, 10)]);
    let row = format!("target=\"http://shop.test:{port}\",outcome=\"success\"}} 30");
    assert!(proxy.shown().contains(&row), "{}", proxy.shown());
    assert_eq!(proxy.state.latency_rows(proxy.clock.now()).len(), 2);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
#[cfg_attr(target_os = "linux", ignore = "slow")]
fn every_balancing_policy_follows_dns_changes() {
    let (port, _servers) = servers(&[named as Answering; 3]);
    for name in ["latency", "least_requests", "round_robin", "first"] {
        let mut proxy = start(rule(port, json!({}), policy(name)), &[2]);
        assert_eq!(used(&proxy), [2], "{name}");
        resolve(&mut proxy, &[2, 3, 4]);
        assert_eq!(used(&proxy), [2, 3, 4], "{name}");
        resolve(&mut proxy, &[4]);
        assert_eq!(used(&proxy), [4], "{name}: kept connections are not used either");
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn address_returning_to_dns_keeps_connection_and_stats() {
    let (port, servers) = servers(&[named as Answering; 2]);
    let mut proxy = start(rule(port, json!({}), policy("round_robin")), &[2]);
    for last in [2, 3, 2, 3, 2] {
        resolve(&mut proxy, &[last]);
        assert_eq!(at(&proxy.get()), last);
    }
    assert_eq!([(); 3].map(|()| servers[0].next().0), [0; 3]);
    assert_eq!(proxy.state.latency_rows(proxy.clock.now())[0].samples, 3);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn target_is_demoted_on_nxdomain_but_not_temporary_failure() {
    let ((port, _servers), other) = (servers(&[named]), Origin::start(named));
    let unknown = || {
        Err(std::io::Error::other(
            "failed to lookup address information: Name or service not known",
        ))
    };
    let mut data = policy("round_robin");
    data["targets"] = json!([{ "url": format!("http://{}", other.address) }]);
    let mut proxy = start(rule(port, json!({}), data), &[2]);
    answer(&mut proxy, Err(std::io::Error::other("Temporary failure in name resolution")));
    assert_eq!(used(&proxy), [1, 2]);
    answer(&mut proxy, unknown());
    assert_eq!(used(&proxy), [1]);
    proxy.put("one", rule(port, json!({}), json!({})));
    assert_eq!(used(&proxy), [2]);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn name_that_may_be_unknown_is_demoted_but_never_removed() {
    let ((port, _servers), other) = (servers(&[named]), Origin::start(named));
    let mut data = policy("round_robin");
    data["targets"] = json!([{ "url": format!("http://{}", other.address) }]);
    let mut proxy = start(rule(port, json!({}), data), &[2]);

    for _ in 0..3 {
        let ambiguous = std::io::Error::other("the name is unknown, or DNS is unavailable");
        answer(&mut proxy, Err(ambiguous));
    }

    assert_eq!(used(&proxy), [1]);
    proxy.put("one", rule(port, json!({}), json!({})));
    assert_eq!(used(&proxy), [2]);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn removed_name_gets_no_request_on_kept_connection() {
    let (port, _servers) = servers(&[named]);
    let mut proxy = start(rule(port, json!({}), json!({})), &[2]);
    assert_eq!(at(&proxy.get()), 2);

    for _ in 0..2 {
        answer(&mut proxy, Err(std::io::Error::other("Name or service not known")));
    }
    assert_eq!(status(&proxy.get()), 502);

    resolve(&mut proxy, &[2]);
    assert_eq!(at(&proxy.get()), 2);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn refused_replica_connection_does_not_consume_retry() {
    let ((port, _servers), standby) = (servers(&[named]), Origin::start(named));
    let data =
        json!({ "retry": { "attempts": 1 }, "health": { "outlier": { "maxEjected": "0%" } } });
    let proxy = start(rule(port, json!({}), data), &[2, 11, 12, 13]);
    assert!((0..20).all(|_| at(&post(&proxy, "")) == 2));
    assert!(proxy.state.ejected(proxy.clock.now()).is_empty(), "the name works");

    let data =
        json!({ "targets": [{ "url": format!("http://{}", standby.address), "priority": 1 }] });
    let proxy = start(rule(port, json!({}), data), &[11, 12, 13]);
    assert_eq!(at(&post(&proxy, "")), 1, "the only retry is left for another target");
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn sticky_cookie_keeps_replica_across_dns_changes() {
    let (port, _servers) = servers(&[named as Answering; 4]);
    let data = json!({ "balance": { "policy": "round_robin", "sticky": { "cookie": "at" } } });
    let mut proxy = start(rule(port, json!({}), data), &[4]);
    let own = cookie(&get(&proxy, "")).unwrap();
    resolve(&mut proxy, &[2, 3, 4, 5]);
    for _ in 0..8 {
        let kept = get(&proxy, &own);
        assert_eq!((at(&kept), cookie(&kept)), (4, None));
    }
    resolve(&mut proxy, &[2, 3]);
    let moved = get(&proxy, &own);
    let new = cookie(&moved).unwrap();
    assert!((0..8).all(|_| at(&get(&proxy, &new)) == at(&moved)));
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn sticky_cookie_without_tag_gets_replica_tag() {
    let ((port, _servers), other) = (servers(&[named as Answering; 2]), Origin::start(named));
    let data = json!({
        "balance": { "policy": "round_robin", "sticky": { "cookie": "at" } },
        "targets": [{ "url": format!("http://{}", other.address) }],
    });
    let proxy = start(rule(port, json!({}), data), &[2, 3]);
    let tagged = std::iter::repeat_with(|| get(&proxy, "")).find(|it| at(it) != 1).unwrap();
    let tagged = cookie(&tagged).unwrap();
    let (untagged, number) = tagged.trim_end().split_once('.').unwrap();
    let tag = number.parse::<u64>().unwrap() / 10_000_000_000;
    assert!((1..=999_999).contains(&tag), "the tag precedes ten digits of time: {number}");
    for _ in 0..8 {
        let response = get(&proxy, &format!("{untagged}\r\n"));
        assert!(at(&response) != 1 && cookie(&response).unwrap().starts_with(untagged));
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn unchecked_replica_is_used_before_standby() {
    let ((port, _servers), standby) = (servers(&[named as Answering; 3]), Origin::start(named));
    let data = json!({
        "health": { "active": { "path": "/" } },
        "targets": [{ "url": format!("http://{}", standby.address), "priority": 1 }],
    });
    let proxy = start(rule(port, json!({}), data), &[2, 3, 4]);
    let checks = checks(&proxy);

    checks[3].record(true);
    assert_eq!(used(&proxy), [2, 3, 4], "unchecked replicas do not cause a failover");

    checks[0].record(true);
    assert_eq!(used(&proxy), [2]);

    (0..2).for_each(|_| _ = checks[0].record(false));
    checks[1].record(false);
    assert_eq!(used(&proxy), [4]);
    assert!(
        proxy.state.verdicts().iter().all(|(.., passes)| *passes),
        "the name has a replica left"
    );

    checks[2].record(false);
    assert_eq!(used(&proxy), [1]);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn failover_continues_until_new_replica_passes_health_check() {
    let ((port, _servers), standby) = (servers(&[named as Answering; 3]), Origin::start(named));
    let data = json!({
        "health": { "active": { "path": "/" } },
        "targets": [{ "url": format!("http://{}", standby.address), "priority": 1 }],
    });
    let mut proxy = start(rule(port, json!({}), data), &[2]);
    checks(&proxy)[0].record(false);
    checks(&proxy)[1].record(true);
    resolve(&mut proxy, &[3, 4]);
    assert_eq!(used(&proxy), [1]);
    assert!(checks(&proxy)[..2].iter().all(|check| check.is_down()), "the name is still down");
    checks(&proxy)[1].record(true);
    assert_eq!(used(&proxy), [4]);
}

fn put(proxy: &mut TestProxy, id: &str, data: &Value) {
    proxy.put(id, rule_data_from_json(id, data).unwrap_or_else(|it| panic!("{it}")).rule);
}

/// Gives a pool the servers at these addresses, and those that are `leaving`.
fn fill_pool(proxy: &mut TestProxy, name: &str, port: u16, lasts: &[u8], leaving: &[u8]) {
    let target = |last: &u8| json!({ "url": format!("http://{}:{port}", ip(*last)), "leaving": leaving.contains(last) });
    let targets: Vec<_> = lasts.iter().chain(leaving).map(target).collect();
    put(proxy, name, &json!({ "pool": { "name": name }, "targets": targets }));
}

fn pass_all_checks(proxy: &TestProxy) {
    checks(proxy).iter().for_each(|check| _ = check.record(true));
}

fn users_at(proxy: &TestProxy, last: u8) -> Vec<u32> {
    (0..60).filter(|user| at(&get(proxy, &format!("x-user: {user}\r\n"))) == last).collect()
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn failover_continues_until_new_pod_passes_health_check() {
    let (port, _servers) = servers(&[named as Answering; 3]);
    let mut proxy = TestProxy::start(rule(port, json!({}), json!({})));
    fill_pool(&mut proxy, "standby", port, &[2], &[]);
    fill_pool(&mut proxy, "primary", port, &[3], &[]);
    let targets = json!([{ "pool": "primary" }, { "pool": "standby", "priority": 1 }]);
    put(&mut proxy, "one", &json!({ "targets": targets, "health": { "active": { "path": "/" } } }));
    pass_all_checks(&proxy);
    fill_pool(&mut proxy, "primary", port, &[4], &[]);
    assert_eq!(used(&proxy), [4], "and they begin none");
    checks(&proxy)[0].record(false);
    fill_pool(&mut proxy, "primary", port, &[3], &[]);
    assert_eq!(used(&proxy), [2]);
    pass_all_checks(&proxy);
    assert_eq!(used(&proxy), [3]);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
#[cfg_attr(target_os = "linux", ignore = "slow")]
fn replacing_stable_replicas_does_not_change_canary_users() {
    let (port, _servers) = servers(&[named as Answering; 6]);
    let mut data = json!({
        "balance": { "policy": "hash", "hash": { "header": "x-user" } },
        "health": { "active": { "path": "/" } },
        "targets": [{ "url": format!("http://{}:{port}", ip(2)), "group": "canary" }],
    });
    let mut proxy = start(rule(port, json!({ "group": "stable" }), data.clone()), &[3]);
    pass_all_checks(&proxy);
    let users = users_at(&proxy, 2);
    assert!((10..50).contains(&users.len()));
    for lasts in [&[3, 4, 5][..], &[6, 7]] {
        resolve(&mut proxy, lasts);
        assert_eq!(users_at(&proxy, 2), users, "before the first check of {lasts:?}");
        pass_all_checks(&proxy);
        assert_eq!(users_at(&proxy, 2), users, "{lasts:?}");
    }

    fill_pool(&mut proxy, "canary", port, &[2], &[]);
    fill_pool(&mut proxy, "stable", port, &[3], &[]);
    data["targets"] = json!([{ "pool": "stable" }, { "pool": "canary" }]);
    put(&mut proxy, "one", &data);
    pass_all_checks(&proxy);
    let users = users_at(&proxy, 2);
    assert!((10..50).contains(&users.len()));
    for (lasts, leaving) in [([4, 5], &[3][..]), ([6, 7], &[])] {
        fill_pool(&mut proxy, "stable", port, &lasts, leaving);
        assert_eq!(users_at(&proxy, 2), users, "before the first check of {lasts:?}");
        pass_all_checks(&proxy);
        assert_eq!(users_at(&proxy, 2), users, "{lasts:?}");
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn rules_with_same_hostname_share_replica_list() {
    let mut proxy = start(rule(80, json!({}), json!({})), &[2, 3]);
    proxy.put("same", rule(80, json!({}), json!({ "match": { "hosts": ["a.example"] } })));
    proxy.put("other", rule(80, json!({ "weight": 2 }), json!({})));
    for lasts in [&[2, 3][..], &[3, 4, 5]] {
        resolve(&mut proxy, lasts);
        let routes = proxy.state.published().load();
        let [one, same, other] = ["one", "same", "other"]
            .map(|it| &routes.route(&id(it)).unwrap().payload.upstreams[..]);
        assert!(std::ptr::eq(one, same) && one.len() == lasts.len());
        assert!(other.len() == lasts.len() && other[0].weight == 2);
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
#[cfg_attr(target_os = "linux", ignore = "slow")]
fn hash_key_selects_same_replica_with_or_without_relay() {
    let ((port, _servers), other) = (servers(&[named as Answering; 3]), Origin::start(named));
    let data = json!({
        "balance": { "policy": "hash", "hash": { "header": "x-user" } },
        "targets": [{ "url": format!("http://{}", other.address) }],
    });
    let (node, _relay) = behind_relay(port, data.clone(), &[2, 3, 4]);
    let relaying = crate::tests::relays::requests::node("sin", &Arc::default());
    let rule = rule(port, json!({ "region": "sin", "via": "region" }), data);
    let mut in_region = TestProxy::set_up(rule, Setup { relaying, ..Setup::default() });
    resolve(&mut in_region, &[2, 3, 4]);
    assert!((1..=4).all(|last| users_at(&node, last) == users_at(&in_region, last)));
    assert!((10..50).contains(&users_at(&node, 1).len()));
}

fn behind_relay(port: u16, data: Value, lasts: &[u8]) -> (TestProxy, TestProxy) {
    let rule = rule(port, json!({ "region": "sin", "via": "region" }), data);
    let mut relay = relay(rule.clone(), &Arc::default());
    resolve(&mut relay, lasts);
    (first(rule, &[address(&relay)]), relay)
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn relay_preserves_sticky_and_hash_affinity() {
    let (port, _servers) = servers(&[named as Answering; 3]);
    let data = json!({ "balance": { "policy": "round_robin", "sticky": { "cookie": "at" } } });
    let (node, _relay) = behind_relay(port, data, &[2, 3, 4]);
    assert_eq!(used(&node), [2, 3, 4]);
    let new = get(&node, "");
    for _ in 0..8 {
        let kept = get(&node, &cookie(&new).unwrap());
        assert_eq!((at(&kept), cookie(&kept)), (at(&new), None));
        assert!(!kept.contains("tradewind-"), "{kept}");
    }

    let data = json!({ "balance": { "policy": "hash", "hash": { "header": "x-user" } } });
    let (node, _relay) = behind_relay(port, data.clone(), &[2, 3, 4]);
    let local = start(rule(port, json!({}), data), &[2, 3, 4]);
    for proxy in [node, local] {
        let owners = || (0..40).map(|user| at(&get(&proxy, &format!("x-user: {user}\r\n"))));
        assert!(owners().eq(owners()) && (2..=4).all(|last| owners().any(|it| it == last)));
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn relay_reports_target_only_when_all_replicas_fail() {
    let (port, _servers) = servers(&[named, dying]);
    let (node, _relay) = behind_relay(port, policy("round_robin"), &[2, 3, 11]);
    assert!((0..12).all(|_| status(&node.get()) == 200));

    let (node, relay) =
        behind_relay(port, json!({ "health": { "active": { "path": "/" } } }), &[2, 11]);
    let is_reported =
        || relay.state.relay_routes().unwrap().failing.report().fails(checks(&node)[0].id);
    set_health(&relay, 1, false);
    assert!(!is_reported() && at(&node.get()) == 2);
    set_health(&relay, 0, false);
    assert!(is_reported());
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn unresponsive_replica_is_skipped_before_connect_timeout() {
    let (port, _servers) = servers(&[named]);
    let _silent = [21, 22].map(|last| BlackHole::at((ip(last), port).into()).unwrap());
    let mut data = policy("round_robin");
    data["timeouts"] = json!({ "connect": "60s" });
    data["retry"] = json!({ "attempts": 1 });
    let proxy = start(rule(port, json!({}), data.clone()), &[2, 21, 22]);
    let (node, _relay) = behind_relay(port, data, &[2, 21, 22]);
    assert!((0..3).all(|_| at(&post(&proxy, "")) == 2 && at(&post(&node, "")) == 2));
    let route = proxy.state.published().load().route(&id("one")).unwrap().clone();
    assert!(route.payload.upstreams[1..].iter().any(|it| it.known.cell.is_failing()));
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn stale_connection_does_not_break_affinity_or_consume_retry() {
    fn closing(head: &str, stream: &mut TcpStream) -> bool {
        !head.contains("x-crash") && dying(head, stream)
    }
    let ((port, _servers), other) = (servers(&[closing]), Origin::start(named));
    for (balance, priority) in [
        (json!({ "policy": "first" }), 0),
        (json!({ "policy": "hash", "hash": { "header": "x-user" } }), 0),
        (json!({ "policy": "latency" }), 1),
    ] {
        let targets = json!([{ "url": format!("http://{}", other.address), "priority": priority }]);
        let proxy =
            start(rule(port, json!({}), json!({ "balance": balance, "targets": targets })), &[2]);
        let mut users = (0..100).map(|user| format!("x-user: {user}\r\n"));
        let user = users.find(|user| at(&get(&proxy, user)) == 2).unwrap();
        assert!((0..2).all(|_| at(&get(&proxy, &user)) == 2), "{balance}");
        assert_eq!(at(&get(&proxy, &format!("{user}x-crash: 1\r\n"))), 1, "{balance}");
    }
}
