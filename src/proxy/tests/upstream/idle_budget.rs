//! The limit on idle connections to targets: which are closed, and which are not.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};

use tokio::sync::watch;
use tradewind_model::rule::{Alternative, Rule, Scheme};

use super::targets::{Http2Origin, fine};
use crate::exchange::bounds::Bounds;
use crate::tests::test_proxy::{
    Origin, Setup, TEST_TIMEOUT, TestProxy, eventually, forward, forward_by, ok, read_until, status,
};
use crate::upstream::idle_budget::MaxIdle;

fn proxy(rule: Rule, idle_connections: MaxIdle, threads: usize) -> TestProxy {
    let bounds = Bounds { idle_connections, ..Bounds::default() };
    TestProxy::set_up(rule, Setup { bounds, threads, ..Setup::default() })
}

fn metric(proxy: &TestProxy, name: &str) -> usize {
    let (shown, name) = (proxy.shown(), format!("tradewind_target_connections_{name} "));
    shown.lines().find_map(|line| line.strip_prefix(&name)).unwrap().parse().unwrap()
}

/// Makes a rule apply only to a method.
fn for_method(method: &str, mut rule: Rule) -> Rule {
    rule.alternatives =
        vec![Alternative { methods: vec![method.into()], ..Alternative::default() }];
    rule
}

fn send(proxy: &TestProxy, method: &str) -> TcpStream {
    let mut client = proxy.client();
    write!(client, "{method} / HTTP/1.1\r\nhost: a\r\n\r\n").unwrap();
    client
}

fn expect_ok(client: &mut TcpStream) {
    assert_eq!(status(&read_until(client, "ok").unwrap()), 200);
}

/// Accepts so many connections, and responds on each after all have a request.
fn serve_burst(proxy: &TestProxy, target: &TcpListener, count: usize) -> Vec<TcpStream> {
    let mut clients: Vec<_> = (0..count).map(|_| send(proxy, "GET")).collect();
    let mut connections: Vec<_> = (0..count).map(|_| target.accept().unwrap().0).collect();
    respond(&mut connections);
    clients.iter_mut().for_each(expect_ok);
    connections
}

fn respond(connections: &mut [TcpStream]) {
    for connection in connections.iter_mut() {
        connection.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
        read_until(connection, "\r\n\r\n").expect("a request arrives over each connection");
    }
    for connection in connections {
        assert!(ok("", connection));
    }
}

#[test]
fn idle_connections_over_global_limit_are_closed() {
    let target = TcpListener::bind("127.0.0.1:0").unwrap();
    let proxy = proxy(forward(&[target.local_addr().unwrap()]), MaxIdle::Fixed(2), 2);
    let connections = serve_burst(&proxy, &target, 40);
    connections.iter().for_each(|connection| connection.set_nonblocking(true).unwrap());
    let is_closed = |mut connection: &TcpStream| matches!(connection.read(&mut [0]), Ok(0));
    eventually("the target sees that they are closed", || {
        let closed = connections.iter().filter(|it| is_closed(it)).count();
        let counted = (metric(&proxy, "evicted_total"), metric(&proxy, "idle"));
        (36..=38).contains(&closed) && counted == (closed, 40 - closed)
    });
}

#[test]
fn busy_target_keeps_all_idle_connections_by_default() {
    const BURST: usize = 140;
    let target = socket2::Socket::from(TcpListener::bind("127.0.0.1:0").unwrap());
    target.listen(1_024).unwrap();
    let target = TcpListener::from(target);
    let proxy = proxy(forward(&[target.local_addr().unwrap()]), MaxIdle::AbovePeak(4), 1);
    let mut connections = serve_burst(&proxy, &target, BURST);
    eventually("all are idle", || metric(&proxy, "idle") == BURST);
    let mut clients: Vec<_> = (0..BURST).map(|_| send(&proxy, "GET")).collect();
    respond(&mut connections);
    clients.iter_mut().for_each(expect_ok);
    assert_eq!(metric(&proxy, "evicted_total"), 0);
}

#[test]
fn idle_limit_evicts_only_unused_connections_of_either_protocol() {
    let (release, released) = watch::channel(false);
    let slow = Http2Origin::start(move |connection, request, respond| {
        let mut released = released.clone();
        async move {
            released.wait_for(|is_released| *is_released).await.unwrap();
            fine(connection, request, respond).await;
        }
    });
    let (http2, http1) = (Http2Origin::start(fine), Origin::start(ok));
    let mut proxy = proxy(for_method("GET", forward(&[http1.address])), MaxIdle::Fixed(1), 1);
    proxy.put("slow", for_method("DELETE", forward_by(Scheme::H2c, &[slow.address])));
    proxy.put("http2", for_method("OPTIONS", forward_by(Scheme::H2c, &[http2.address])));

    let mut waiting = send(&proxy, "DELETE");
    slow.next();
    for (evicted, method) in [(0, "OPTIONS"), (0, "OPTIONS"), (1, "GET"), (2, "OPTIONS")] {
        expect_ok(&mut send(&proxy, method));
        let counted = || (metric(&proxy, "idle"), metric(&proxy, "evicted_total"));
        eventually("one connection is idle", || counted() == (1, evicted));
    }
    assert_eq!([(); 3].map(|()| http2.next().0), [0, 0, 1], "it was reused until it was closed");

    release.send_replace(true);
    expect_ok(&mut waiting);
}
