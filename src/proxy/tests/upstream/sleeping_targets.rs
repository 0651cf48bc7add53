//! `waitForTarget`.

use std::io::Write;
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use serde_json::{Value, json};
use socket2::{Domain, Socket, Type};
use tradewind_model::ids::RuleId;

use super::health_checks::rule;
use crate::exchange::bounds::Bounds;
use crate::routes::active::RuleStats;
use crate::tests::relays::health::{checks, start_prober};
use crate::tests::relays::requests::{address, first, node, relay};
use crate::tests::test_proxy::{
    Origin, Setup, TestProxy, closed_port, echo, eventually, read_all, status,
};

fn waiting_for(target: SocketAddr) -> Value {
    json!({ "targets": [format!("http://{target}")], "waitForTarget": "5m" })
}

fn behind_relay(target: SocketAddr) -> Value {
    let target = json!({ "url": format!("http://{target}"), "region": "sin", "via": "region" });
    json!({ "targets": [target], "waitForTarget": "5m" })
}

/// A socket that refuses connections until it listens.
pub(crate) fn sleeping_server() -> (Socket, SocketAddr) {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    socket.bind(&SocketAddr::from(([127, 0, 0, 1], 0)).into()).unwrap();
    let address = socket.local_addr().unwrap().as_socket().unwrap();
    (socket, address)
}

fn post(proxy: &TestProxy) -> TcpStream {
    let mut client = proxy.client();
    write!(
        client,
        "POST / HTTP/1.1\r\nhost: a\r\nconnection: close\r\ncontent-length: 5\r\n\r\norder"
    )
    .unwrap();
    client
}

fn stats(proxy: &TestProxy) -> Arc<RuleStats> {
    proxy
        .state
        .published()
        .load()
        .route(&RuleId::parse("one").unwrap())
        .unwrap()
        .payload
        .stats
        .clone()
}

pub(crate) fn until_waiting(proxy: &TestProxy, count: u16) {
    eventually("so many requests wait", || stats(proxy).waiting.load(Relaxed) == count);
}

/// Sends requests that each end with bytes which hyper leaves unread while the request waits.
fn send_with_unread_rest(proxy: &TestProxy, rests: &[&str]) -> Vec<TcpStream> {
    let send = |rest: &&str| {
        let mut client = proxy.client();
        client.write_all(format!("POST /order HTTP/1.1\r\nhost: a\r\n{rest}").as_bytes()).unwrap();
        client
    };
    rests.iter().map(send).collect()
}

const UNREAD_BODIES: [&str; 3] = [
    "transfer-encoding: chunked\r\n\r\n5\r\norder\r\n0\r\n\r\n",
    "content-length: 100000\r\n\r\norder",
    "content-length: 5\r\n\r\norder\r\n",
];

#[test]
fn wait_ends_when_client_leaves_behind_unread_bytes() {
    let (_socket, target) = sleeping_server();
    let proxy = TestProxy::start(rule(&waiting_for(target)));
    let rests = [&UNREAD_BODIES[..], &["\r\nGET /next"]].concat();

    let closing = send_with_unread_rest(&proxy, &rests);
    let half_closing = send_with_unread_rest(&proxy, &rests);
    let resetting = send_with_unread_rest(&proxy, &rests);
    until_waiting(&proxy, 12);

    drop(closing);
    until_waiting(&proxy, 8);
    for client in &half_closing {
        client.shutdown(Shutdown::Write).unwrap();
    }
    until_waiting(&proxy, 4);
    for client in resetting {
        rustix::net::sockopt::set_socket_linger(&client, Some(Duration::ZERO)).unwrap();
    }
    until_waiting(&proxy, 0);
}

#[test]
fn abandoned_upload_is_not_delivered_when_target_starts() {
    let (socket, target) = sleeping_server();
    // The periodic check of the connections comes too late for this test.
    let never = Duration::from_hours(1);
    let bounds = Bounds { rest: never, head: never, ..Bounds::default() };
    let proxy = TestProxy::within(rule(&waiting_for(target)), bounds);
    let leaving = send_with_unread_rest(&proxy, &UNREAD_BODIES);
    until_waiting(&proxy, 3);

    drop(leaving);
    let mut staying = post(&proxy);
    socket.listen(128).unwrap();
    let origin = Origin::at(socket.into(), echo);

    assert!(read_all(&mut staying).ends_with("order"));
    until_waiting(&proxy, 0);
    assert!(origin.next().1.starts_with("POST / "));
    assert!(origin.is_left_alone());
}

#[test]
fn waiting_requests_are_delivered_once_when_target_starts() {
    let (socket, target) = sleeping_server();
    let proxy = TestProxy::start(rule(&waiting_for(target)));
    let mut clients: Vec<_> = (0..30).map(|_| post(&proxy)).collect();
    until_waiting(&proxy, 30);
    clients.truncate(20);
    until_waiting(&proxy, 20);

    socket.listen(128).unwrap();
    let origin = Origin::at(socket.into(), echo);
    for mut client in clients {
        assert!(read_all(&mut client).ends_with("order"));
        origin.next();
    }
    assert!(origin.is_left_alone());
}

#[test]
fn waiting_request_uses_updated_targets_and_access_rules() {
    let denies = json!([{ "access": { "deny": [{ "methods": ["POST"] }] } }]);
    for (filters, is_served) in [(json!([]), true), (denies, false)] {
        let mut proxy = TestProxy::start(rule(&waiting_for(closed_port())));
        let mut client = post(&proxy);
        until_waiting(&proxy, 1);

        let origin = Origin::start(echo);
        let mut data = waiting_for(origin.address);
        data["filters"] = filters;
        proxy.put("one", rule(&data));
        assert_eq!(read_all(&mut client).ends_with("order"), is_served);
    }
}

#[test]
fn request_returns_502_when_wait_queue_is_full() {
    let data = waiting_for(closed_port());
    let full = TestProxy::start(rule(&data));
    stats(&full).waiting.store(10_000, Relaxed);

    assert_eq!(status(&read_all(&mut post(&full))), 502);
}

#[test]
fn waiting_for_target_times_out_with_502() {
    let mut data = waiting_for(closed_port());
    data["waitForTarget"] = json!("10ms");

    assert_eq!(status(&read_all(&mut post(&TestProxy::start(rule(&data))))), 502);
}

#[test]
fn tcp_client_stops_waiting_for_target_on_disconnect() {
    let data = json!({
        "match": { "ports": ["db"] },
        "filters": [{ "tcp": {} }],
        "targets": [format!("tcp://{}", closed_port())],
        "waitForTarget": "5m",
    });
    let proxy =
        TestProxy::set_up(rule(&data), Setup { ports: &["db=127.0.0.1:0"], ..Setup::default() });
    let mut client = proxy.client_at("db");
    client.write_all(b"SET a 1\r\n").unwrap();
    until_waiting(&proxy, 1);

    drop(client);
    until_waiting(&proxy, 0);
}

#[test]
fn large_upload_waits_for_target_at_relay() {
    let (socket, target) = sleeping_server();
    let relay = relay(rule(&behind_relay(target)), &Arc::default());
    let proxy = first(rule(&behind_relay(target)), &[address(&relay)]);

    let body = "x".repeat(100_000);
    let mut client = proxy.client();
    write!(
        client,
        "POST / HTTP/1.1\r\nhost: a\r\nconnection: close\r\ncontent-length: 100000\r\n\r\n{body}"
    )
    .unwrap();
    until_waiting(&relay, 1);

    socket.listen(128).unwrap();
    let _origin = Origin::at(socket.into(), echo);
    assert!(read_all(&mut client).ends_with(&body));
}

#[test]
fn waiting_request_speeds_up_health_check_at_relay() {
    let (socket, target) = sleeping_server();
    let mut data = behind_relay(target);
    data["health"] = json!({ "active": { "path": "/", "interval": "5m" } });
    let mut relay = relay(rule(&data), &Arc::default());
    let check = checks(&relay).remove(0);
    let _prober = start_prober(&mut relay, node("sin", &Arc::default()));
    eventually("the check fails", || check.is_down());

    let proxy = first(rule(&data), &[address(&relay)]);
    let mut client = post(&proxy);
    until_waiting(&proxy, 1);

    socket.listen(128).unwrap();
    let _origin = Origin::at(socket.into(), echo);
    assert!(read_all(&mut client).ends_with("order"));
}
