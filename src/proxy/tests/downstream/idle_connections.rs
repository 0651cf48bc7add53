//! Idle client connections free their buffers and keep everything else.

use std::io::Write;
use std::net::{Shutdown, TcpStream};
use std::time::{Duration, Instant};

use crate::exchange::bounds::Bounds;
use crate::tests::test_proxy::{
    Origin, TEST_TIMEOUT, TestProxy, block_on, eventually, field, forward, ok, read_all,
    read_until, silent, status,
};

const SHORT: Duration = Duration::from_millis(50);
const ASK: &[u8] = b"GET / HTTP/1.1\r\nhost: a\r\n\r\n";

fn start_proxy(origin: &Origin) -> TestProxy {
    TestProxy::within(forward(&[origin.address]), Bounds { rest: SHORT, ..Bounds::default() })
}

fn wait_for_idle(proxy: &TestProxy, count: i64) {
    let are_idle = || proxy.metrics.idle_connections.get() == count;
    eventually(&format!("{count} connections are idle"), are_idle);
}

#[test]
fn idle_connection_is_reusable_after_freeing_its_buffers() {
    let origin = Origin::start(ok);
    let proxy = start_proxy(&origin);
    let mut client = proxy.client();
    wait_for_idle(&proxy, 1);
    for _ in 0..3 {
        client.write_all(ASK).unwrap();
        assert!(read_until(&mut client, "\r\n\r\nok").is_some());
        wait_for_idle(&proxy, 1);
    }

    // A partial head wakes the connection up, and is kept during the pause.
    client.write_all(&ASK[..20]).unwrap();
    std::thread::sleep(SHORT * 4);
    client.write_all(&ASK[20..]).unwrap();
    assert!(read_until(&mut client, "\r\n\r\nok").is_some());

    assert_eq!(proxy.metrics.connections.get(), 1, "one connection all the time");
    drop(client);
    wait_for_idle(&proxy, 0);
    eventually("it is gone", || proxy.metrics.connections.get() == 0);
}

#[test]
fn large_request_on_idle_connection_arrives_intact() {
    let origin = Origin::start(ok);
    let proxy = start_proxy(&origin);
    let mut client = proxy.client();
    wait_for_idle(&proxy, 1);
    let long = "x".repeat(5_000);
    write!(client, "GET / HTTP/1.1\r\nhost: a\r\nx-long: {long}\r\n\r\n").unwrap();
    client.write_all(ASK).unwrap();
    let (_, head) = origin.next();
    assert_eq!(field(&head, "x-long"), Some(long.as_str()));
    origin.next();
    assert!(read_until(&mut client, "ok").is_some() && read_until(&mut client, "ok").is_some());
}

#[test]
fn connection_with_running_request_is_not_idle() {
    let origin = Origin::start(silent);
    let proxy = start_proxy(&origin);
    let mut client = proxy.client();
    client.write_all(ASK).unwrap();
    origin.next();
    std::thread::sleep(SHORT * 4);
    assert_eq!(proxy.metrics.idle_connections.get(), 0);
    assert_eq!(proxy.metrics.in_flight.get(), 1);
}

#[test]
fn unread_upload_is_never_parsed_as_request() {
    fn early(head: &str, stream: &mut TcpStream) -> bool {
        ok(head, stream)
    }

    let origin = Origin::start(early);
    let proxy = start_proxy(&origin);
    let mut client = proxy.client();

    client.write_all(b"POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 99999\r\n\r\nhalf").unwrap();
    assert!(read_until(&mut client, "\r\n\r\nok").is_some(), "answered before it is whole");
    origin.next();
    std::thread::sleep(SHORT * 4);
    assert_eq!(proxy.metrics.idle_connections.get(), 0, "its body is not over");

    // The proxy may have closed the connection by now.
    let _ = client.write_all(b"GET /smuggled HTTP/1.1\r\nhost: a\r\n\r\n");
    let _ = client.shutdown(Shutdown::Write);
    let rest = read_all(&mut client);
    assert!(rest.is_empty(), "{rest}");
    while let Ok((_, head)) = origin.soon() {
        assert!(!head.starts_with("GET /smuggled"), "{head}");
    }
}

#[test]
fn connection_becomes_idle_after_request_with_body() {
    fn reading(head: &str, stream: &mut TcpStream) -> bool {
        let end = if head.contains("chunked") { "0\r\n\r\n" } else { "body" };
        read_until(stream, end).is_some() && ok(head, stream)
    }

    let origin = Origin::start(reading);
    let proxy = start_proxy(&origin);
    let mut client = proxy.client();

    let chunked = "transfer-encoding: chunked\r\n\r\n4\r\nbody\r\n0\r\n\r\n";
    // Some clients send an extra empty line (RFC 9112, section 2.2).
    for rest in ["content-length: 4\r\n\r\nbody", chunked, "content-length: 4\r\n\r\nbody\r\n"] {
        client.write_all(format!("POST / HTTP/1.1\r\nhost: a\r\n{rest}").as_bytes()).unwrap();
        assert!(read_until(&mut client, "\r\n\r\nok").is_some());
        wait_for_idle(&proxy, 1);
    }
    assert_eq!(proxy.metrics.connections.get(), 1, "one connection all the time");
}

#[test]
fn trickling_request_headers_time_out_with_408() {
    let origin = Origin::start(ok);
    let bounds = Bounds { rest: SHORT, head_transfer: SHORT * 4, ..Bounds::default() };
    let proxy = TestProxy::within(forward(&[origin.address]), bounds);
    let post = "POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 2\r\n\r\n{}";

    for before in ["", "GET / HTTP/1.1\r\nhost: a\r\n\r\n", post] {
        let mut client = proxy.client();
        client.write_all(before.as_bytes()).unwrap();
        if !before.is_empty() {
            assert!(read_until(&mut client, "\r\n\r\nok").is_some());
            wait_for_idle(&proxy, 1);
            assert!(origin.next().1.starts_with(&before[..4]));
        }

        let mut sending = client.try_clone().unwrap();
        let trickling = std::thread::spawn(move || {
            let endless = std::iter::repeat(&b"x"[..]);
            for some in [&b"GET / HTTP/1.1\r\n"[..], b"x: "].into_iter().chain(endless) {
                if sending.write_all(some).is_err() {
                    return;
                }
                // The delay is under test: data keeps trickling in.
                std::thread::sleep(SHORT / 5);
            }
        });

        let answer = read_all(&mut client);
        assert_eq!(status(&answer), 408, "{before}: {answer}");
        assert_eq!(field(&answer, "connection"), Some("close"), "{answer}");
        client.shutdown(Shutdown::Both).unwrap();
        trickling.join().unwrap();
        eventually("it is gone", || proxy.metrics.connections.get() == 0);
    }

    assert!(origin.is_left_alone());
    let counted = |line: &str| line.contains("code_class=\"4xx\"") && line.ends_with(" 3");
    assert!(proxy.shown().lines().any(counted), "{}", proxy.shown());
}

#[test]
fn idle_timeout_applies_only_between_requests() {
    let origin = Origin::start(ok);
    let bounds = Bounds { rest: SHORT, head: SHORT * 3, ..Bounds::default() };
    let proxy = TestProxy::within(forward(&[origin.address]), bounds);
    let mut client = proxy.client();
    for _ in 0..2 {
        client.write_all(&ASK[..20]).unwrap();
        // The delay is under test: it exceeds the idle timeout.
        std::thread::sleep(SHORT * 6);
        client.write_all(&ASK[20..]).unwrap();
        assert!(read_until(&mut client, "\r\n\r\nok").is_some());
    }
    let begun = Instant::now();
    assert_eq!(read_all(&mut client), "");
    assert!(begun.elapsed() < TEST_TIMEOUT, "and then it is");
}

#[test]
fn idle_connection_is_closed_after_timeout() {
    let origin = Origin::start(ok);
    let short = SHORT * 6;
    let bounds = Bounds { rest: SHORT, head: short, head_transfer: short, ..Bounds::default() };
    let proxy = TestProxy::within(forward(&[origin.address]), bounds);

    let (mut silent, mut asked, mut slow) = (proxy.client(), proxy.client(), proxy.client());
    asked.write_all(ASK).unwrap();
    slow.write_all(&ASK[..20]).unwrap();
    let begun = Instant::now();
    assert!(read_until(&mut asked, "\r\n\r\nok").is_some());

    for client in [&mut silent, &mut asked, &mut slow] {
        let said = read_all(client);
        assert!(said.is_empty() || status(&said) == 408, "{said}");
    }
    assert!(begun.elapsed() < TEST_TIMEOUT);
    eventually("all are gone", || proxy.metrics.connections.get() == 0);
    assert_eq!(proxy.metrics.idle_connections.get(), 0);
}

#[test]
fn drain_closes_idle_connections_that_freed_their_buffers() {
    let origin = Origin::start(ok);
    let proxy = start_proxy(&origin);
    let mut idle = proxy.client();
    wait_for_idle(&proxy, 1);
    let begun = Instant::now();
    block_on(proxy.drain(TEST_TIMEOUT));
    assert!(begun.elapsed() < TEST_TIMEOUT / 2);
    assert_eq!(read_all(&mut idle), "");
}
