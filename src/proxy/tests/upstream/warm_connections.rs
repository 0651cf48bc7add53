//! Requests to distant targets find a connection that is already open.

use std::collections::BTreeSet;
use std::io::Write;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::Response;
use serde_json::{Value, json};
use tokio::task::LocalSet;
use tradewind_model::rule::{Rule, Scheme};
use tradewind_rules::documents::document::rule_data_from_json;

use super::dialling::named;
use super::targets::{Http2Origin, fine};
use crate::exchange::bounds::Bounds;
use crate::tests::telemetry::access_log::Logged;
use crate::tests::test_proxy::{
    Origin, Setup, TEST_TIMEOUT, TestProxy, block_on, closed_port, eventually, forward, forward_by,
    ok, read_all, read_until, status,
};
use crate::upstream::idle_budget::IdleBudget;
use crate::upstream::pool::takeover::Need;
use crate::upstream::pool::{ConnectionPool, Endpoint};

const FAR: Duration = Duration::from_millis(100);
const NEAR: Duration = Duration::ZERO;
const ANY: Need = Need { is_http1_only: false, is_repeatable: true, lifetime: Duration::ZERO };

fn proxy(rule: Rule, one_way: Duration, threads: usize, node_spares: usize) -> TestProxy {
    let bounds = Bounds { node_spares, ..Bounds::default() };
    let distance = Some(Arc::new(move |_: &_| one_way) as _);
    TestProxy::set_up(rule, Setup { threads, bounds, distance, ..Setup::default() })
}

fn rule(data: Value) -> Rule {
    rule_data_from_json("one", &data).unwrap().rule
}

fn announcing(_: &str, stream: &mut TcpStream) -> bool {
    let response = b"HTTP/1.1 200 OK\r\nkeep-alive: timeout=4\r\ncontent-length: 2\r\n\r\nok";
    stream.write_all(response).is_ok()
}

/// Two sharing pools, as of two threads, and a distant endpoint.
fn two_pools(scheme: Scheme, address: SocketAddr) -> ([Rc<ConnectionPool>; 2], Endpoint) {
    let inboxes = Arc::default();
    let pools = [(); 2].map(|()| {
        let mut dialer = named(scheme, address.port(), &[]).1;
        dialer.distance = Some(Arc::new(|_| 4 * FAR));
        let pool = ConnectionPool::new(dialer, IdleBudget::unlimited());
        pool.share_with_other_threads(&inboxes);
        pool
    });
    (pools, Endpoint::for_test(scheme, "127.0.0.1", address.port()))
}

#[test]
fn threads_share_http1_connection() {
    let origin = Origin::start(ok);
    let proxy = proxy(forward(&[origin.address]), FAR, 16, 0);

    let connections = BTreeSet::from_iter((0..12).map(|_| {
        assert_eq!(status(&proxy.get()), 200);
        origin.next().0
    }));

    // Separate pools would need about nine. A thread that answers late costs one.
    assert!(connections.len() <= 4, "{connections:?}");
}

#[test]
fn threads_share_http2_connection() {
    const LENGTH: usize = 300_000;
    let origin = Http2Origin::start(|_, _, mut respond| async move {
        let mut body = respond.send_response(Response::new(()), false).unwrap();
        body.send_data(Bytes::from(vec![b'~'; LENGTH]), true).unwrap();
    });
    let proxy = proxy(forward_by(Scheme::H2c, &[origin.address]), FAR, 16, 0);

    // The body exceeds the initial window, so flow control must survive each move.
    for _ in 0..12 {
        assert_eq!(proxy.get().matches('~').count(), LENGTH);
    }

    // Count waits instead of connections, because a large transfer opens extra ones.
    let shown = proxy.shown();
    let waits =
        shown.lines().find_map(|it| it.strip_prefix("tradewind_target_connection_waits_total "));
    assert!(waits.unwrap().parse::<u32>().unwrap() <= 4, "{waits:?}");
}

#[tokio::test]
async fn only_idle_connection_to_equal_endpoint_moves() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let test = async |scheme| {
        let ([owner, taker], to) = two_pools(scheme, listener.local_addr().unwrap());
        let mut lease = owner.open(&to, false).await.unwrap().0;
        assert!(!taker.take_over(&to, ANY).await, "it is in use");
        lease.give_back();
        drop(lease);

        let mut other_name = to.clone();
        other_name.server_name = Some("other".into());
        assert!(!taker.take_over(&other_name, ANY).await);
        assert!(!taker.take_over(&to, Need { lifetime: Duration::from_mins(1), ..ANY }).await);

        assert!(taker.take_over(&to, ANY).await);
        assert!(owner.kept(&to, false, true, Instant::now()).is_none());
        assert!(owner.take_over(&to, ANY).await, "it can move back");
        assert!(owner.kept(&to, false, true, Instant::now()).is_some());
    };
    LocalSet::new().run_until(async { tokio::join!(test(Scheme::Http), test(Scheme::H2c)) }).await;
}

#[tokio::test]
async fn spare_replaces_previous_one_and_has_own_idle_limit() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let test = async {
        let ([pool, _], to) = two_pools(Scheme::Http, listener.local_addr().unwrap());
        let lifetime = Duration::from_secs(50);
        assert!(pool.open_spare(&to, false, lifetime).await);
        assert!(pool.open_spare(&to, false, lifetime).await);
        let previous = listener.accept().unwrap().0;
        previous.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
        assert_eq!(previous.peek(&mut [0]).unwrap(), 0, "it is closed");

        // A write takes an old spare only once a spare has survived for longer.
        let after = |seconds| Instant::now() + Duration::from_secs(seconds);
        assert!(pool.kept(&to, false, false, after(3)).is_none());
        pool.sweep(after(40));
        assert!(pool.kept(&to, false, false, after(45)).is_none());
        assert!(pool.kept(&to, false, false, after(30)).is_some());
        assert!(format!("{:?}", to.learned.idle_limit).contains("survived: 0"));
    };
    LocalSet::new().run_until(test).await;
}

#[test]
#[ignore = "slow"]
fn expiring_connection_is_replaced_until_target_leaves_rule() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut proxy = proxy(forward(&[listener.local_addr().unwrap()]), FAR, 2, 1);
    let accept = || {
        let stream = listener.accept().unwrap().0;
        stream.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
        stream
    };
    let serve = |proxy: &TestProxy, stream: &mut dyn FnMut() -> TcpStream| {
        let mut client = proxy.client();
        client.write_all(b"POST / HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n").unwrap();
        let mut stream = stream();
        read_until(&mut stream, "\r\n\r\n").expect("the request");
        announcing("", &mut stream);
        assert_eq!(status(&read_all(&mut client)), 200);
        stream
    };

    let _first = serve(&proxy, &mut { accept });
    let mut unused = accept();
    let spare = accept();
    assert_eq!(read_all(&mut unused), "");
    let _second = serve(&proxy, &mut || spare.try_clone().unwrap());
    assert!(proxy.shown().contains("tradewind_target_connection_waits_total 1\n"));

    proxy.put("one", forward(&[closed_port()]));
    eventually("the task ends", || proxy.metrics.warm_addresses.get() == 0);
}

#[tokio::test]
async fn http2_spare_waits_until_used_connection_is_retired() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let test = async {
        let ([pool, _], to) = two_pools(Scheme::H2c, listener.local_addr().unwrap());
        let mut first = pool.open(&to, false).await.unwrap().0;
        let used = first.http2().unwrap().connection.clone();
        assert!(pool.open_spare(&to, true, Duration::from_secs(50)).await);
        drop(first);

        let mut next = pool.kept(&to, false, true, Instant::now()).unwrap();
        assert!(Rc::ptr_eq(&next.http2().unwrap().connection, &used));
        next.spoil();
        assert!(pool.kept(&to, false, true, Instant::now()).is_some());
    };
    LocalSet::new().run_until(test).await;
}

#[test]
#[ignore = "slow"]
fn http2_target_that_closes_idle_connections_early_gets_no_more_spares() {
    const IDLE_TIMEOUT: Duration = Duration::from_millis(2_500);
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let proxy = proxy(forward_by(Scheme::H2c, &[listener.local_addr().unwrap()]), FAR, 1, 1);
    let (accepted, connections) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        block_on(async {
            for stream in listener.incoming().flatten() {
                accepted.send(()).unwrap();
                stream.set_nonblocking(true).unwrap();
                let stream = tokio::net::TcpStream::from_std(stream).unwrap();
                let mut connection = h2::server::handshake(stream).await.unwrap();
                while let Ok(Some(Ok((request, respond)))) =
                    tokio::time::timeout(IDLE_TIMEOUT, connection.accept()).await
                {
                    fine(0, request, respond).await;
                }
            }
        });
    });

    assert_eq!(status(&proxy.get()), 200);

    // The pool's sweep may remove the first closed connection before it is observed.
    let opened = (0..4).take_while(|_| connections.recv_timeout(2 * IDLE_TIMEOUT).is_ok()).count();
    assert!((1..=2).contains(&opened), "{opened}");
}

#[test]
fn only_distant_first_choice_with_known_timeout_gets_spare() {
    let announces = Origin::start(announcing);
    let silent = Origin::start(ok);
    let url = format!("http://{}", announces.address);
    let standby = json!([format!("http://{}", closed_port()), { "url": url, "priority": 1 }]);
    let plain = || rule(json!({ "targets": [url] }));

    for (case, rule, one_way, limit, expected) in [
        ("distant", plain(), FAR, 1, 1),
        ("near", plain(), NEAR, 1, 0),
        ("off", plain(), FAR, 0, 0),
        ("no timeout", forward(&[silent.address]), FAR, 1, 0),
        ("leaving", rule(json!({ "targets": [{ "url": url, "leaving": true }] })), FAR, 1, 0),
        ("standby", rule(json!({ "targets": standby })), FAR, 1, 0),
        ("asleep", rule(json!({ "targets": [url], "waitForTarget": "5s" })), FAR, 1, 0),
        (
            "no reuse",
            rule(json!({ "targets": [url], "connections": { "reuse": false } })),
            FAR,
            1,
            0,
        ),
    ] {
        let proxy = proxy(rule, one_way, 4, limit);
        for _ in 0..2 {
            assert_eq!(status(&proxy.get()), 200, "{case}");
        }
        assert_eq!(proxy.metrics.warm_addresses.get(), expected, "{case}");
    }
}

#[test]
fn wait_for_connection_is_logged_and_counted() {
    let origin = Origin::start(ok);
    let logged = Logged::start(forward(&[origin.address]));

    logged.proxy.get();
    logged.proxy.get();

    let lines = logged.take_lines(2);
    assert!(lines[0]["connect_ms"].as_f64() <= lines[0]["duration_ms"].as_f64());
    assert!(
        lines[0]["connect_ms"].is_number() && lines[1].get("connect_ms").is_none(),
        "{lines:?}"
    );
    assert!(logged.proxy.shown().contains("tradewind_target_connection_waits_total 1\n"));
}
