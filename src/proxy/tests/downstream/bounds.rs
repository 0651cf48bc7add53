//! Limits for clients: silent sockets, slow heads, slow readers, connections.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::time::Duration;

use crate::exchange::bounds::Bounds;
use crate::exchange::shedding::Shedding;
use crate::tests::test_proxy::{
    Origin, Setup, TestProxy, eventually, forward, ok, read_all, read_until, silent, status, vast,
};
use crate::transport::buffers::Buffers;

const SHORT: Duration = Duration::from_millis(150);

#[test]
fn silent_client_and_incomplete_headers_time_out() {
    let origin = Origin::start(ok);
    let bounds = Bounds { head: SHORT, head_transfer: SHORT, ..Bounds::default() };
    let proxy = TestProxy::within(forward(&[origin.address]), bounds);

    let mut silent = proxy.client();
    let mut slow = proxy.client();
    slow.write_all(b"GET / HTTP/1.1\r\nhost: a\r\nx-slow: ").unwrap();

    assert_eq!(read_all(&mut silent), "", "closed without a word");
    let said = read_all(&mut slow);
    assert!(said.is_empty() || status(&said) == 408, "{said}");
    assert!(origin.is_left_alone());
}

#[test]
fn client_that_stops_reading_is_disconnected() {
    let origin = Origin::start(vast);
    let bounds = Bounds { stalled: SHORT, ..Bounds::default() };
    let proxy = TestProxy::impatient(forward(&[origin.address]), bounds);

    let mut client = proxy.client();
    client.write_all(b"GET / HTTP/1.1\r\nhost: a\r\n\r\n").unwrap();
    assert!(client.read(&mut [0u8; 16]).unwrap() > 0);
    origin.next();

    eventually("the stalled connection is given up", || {
        proxy.metrics.connections.get() == 0 && proxy.metrics.in_flight.get() == 0
    });
}

#[test]
fn connection_over_limit_is_closed_immediately() {
    let origin = Origin::start(ok);
    let bounds = Bounds { connections: 2, ..Bounds::default() };
    let proxy = TestProxy::within(forward(&[origin.address]), bounds);
    let held = [proxy.client(), proxy.client()];
    eventually("both are served", || proxy.metrics.connections.get() == 2);
    assert_eq!(read_all(&mut proxy.client()), "", "no room");

    drop(held);
    eventually("room again", || proxy.metrics.connections.get() == 0);
    assert_eq!(status(&proxy.get()), 200);
}

#[test]
fn keep_alive_is_disabled_near_connection_limit() {
    let origin = Origin::start(ok);
    let bounds = Bounds { connections: 32, ..Bounds::default() };
    let proxy = TestProxy::within(forward(&[origin.address]), bounds);

    let mut kept = proxy.client();
    let ask = b"GET / HTTP/1.1\r\nhost: a\r\n\r\n";
    kept.write_all(ask).unwrap();
    let head = read_until(&mut kept, "\r\n\r\nok").unwrap();
    assert!(!head.contains("connection: close"), "{head}");

    let crowd: Vec<TcpStream> = (0..30).map(|_| proxy.client()).collect();
    eventually("all are served", || proxy.metrics.connections.get() == 31);

    kept.write_all(ask).unwrap();
    let answer = read_all(&mut kept);
    assert_eq!(status(&answer), 200, "{answer}");
    assert!(answer.contains("connection: close"), "it makes room: {answer}");
    drop(crowd);
}

#[test]
fn overloaded_node_sheds_requests_until_it_recovers() {
    let origin = Origin::start(silent);
    let shedding = Arc::new(Shedding::beyond(2, Buffers::default()));
    let setup = Setup { shedding: shedding.clone(), ..Setup::default() };
    let mut proxy = TestProxy::set_up(forward(&[origin.address]), setup);

    let mut held = [proxy.client(), proxy.client()];
    for client in &mut held {
        client.write_all(b"GET / HTTP/1.1\r\nhost: a\r\n\r\n").unwrap();
        origin.next();
    }

    let refused = || {
        let answer = proxy.raw("GET / HTTP/1.1\r\nhost: a\r\n\r\n");
        assert_eq!(status(&answer), 503, "{answer}");
        assert!(answer.contains("retry-after: 1") && answer.contains("connection: close"));
    };
    refused();

    drop(held);
    eventually("room again", || proxy.metrics.in_flight.get() == 0);
    assert!(shedding.memory_is_short(true), "news");
    refused();
    assert!(origin.is_left_alone());
    assert!(proxy.shown().contains("tradewind_requests_shed_total 2"), "{}", proxy.shown());

    assert!(!shedding.memory_is_short(true) && shedding.memory_is_short(false));
    let other = Origin::start(ok);
    proxy.put("one", forward(&[other.address]));
    assert_eq!(status(&proxy.get()), 200);
}
