//! Large bodies in clear text, which are spliced: every byte arrives, and no request gets out of step.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::Ordering::Relaxed;
use std::thread::{JoinHandle, spawn};
use std::time::Duration;

use serde_json::{Value, json};
use tradewind_model::rule::Rule;
use tradewind_rules::documents::document::rule_data_from_json;

use crate::exchange::bounds::Bounds;
use crate::tests::downstream::http2::{connect, get};
use crate::tests::telemetry::access_log::Logged;
use crate::tests::test_proxy::{
    Origin, TEST_TIMEOUT, TestProxy, block_on, closed_port, echo, eventually, field, forward, ok,
    read_all, read_until, status, with_runtime,
};

const LARGE: usize = 4 << 20;
const NEXT: &[u8] = b"GET /next HTTP/1.1\r\nhost: a\r\n\r\n";

/// A body that consists of requests, each different from the others.
fn body(length: usize) -> Vec<u8> {
    let request = |number| format!("GET /inside/{number} HTTP/1.1\r\nhost: a\r\n\r\n").into_bytes();
    let mut body: Vec<u8> = (0..length / 32 + 1).map(request).collect::<Vec<_>>().concat();
    body.truncate(length);
    body
}

fn post(length: usize, fields: &str) -> Vec<u8> {
    format!("POST / HTTP/1.1\r\nhost: a\r\n{fields}content-length: {length}\r\n\r\n").into_bytes()
}

fn response_head(length: usize) -> Vec<u8> {
    let fields = "content-type: text/plain\r\ncache-control: max-age=60";
    format!("HTTP/1.1 200 OK\r\n{fields}\r\ncontent-length: {length}\r\n\r\n").into_bytes()
}

fn large(_: &str, stream: &mut TcpStream) -> bool {
    stream.write_all(&[response_head(LARGE), body(LARGE)].concat()).is_ok()
}

/// Sends in another thread, so that the test can read meanwhile. The proxy may close before the end.
fn send(stream: &TcpStream, parts: &[&[u8]]) -> JoinHandle<()> {
    let (mut stream, bytes) = (stream.try_clone().unwrap(), parts.concat());
    spawn(move || drop(stream.write_all(&bytes)))
}

fn head(stream: &mut TcpStream) -> String {
    read_until(stream, "\r\n\r\n").expect("a head arrives")
}

fn expect_bytes(stream: &mut TcpStream, expected: &[u8]) {
    let mut read = vec![0; expected.len()];
    stream.read_exact(&mut read).unwrap();
    assert!(read == expected, "other bytes arrived than the {} that were sent", expected.len());
}

fn expect_response(client: &mut TcpStream, expected: &[u8]) {
    let head = head(client);
    assert_eq!(status(&head), 200, "{head}");
    assert_eq!(field(&head, "content-length"), Some(&*expected.len().to_string()));
    expect_bytes(client, expected);
}

fn spliced(proxy: &TestProxy) -> u64 {
    proxy.metrics.spliced_bytes.load(Relaxed)
}

fn expect_splicing(proxy: &TestProxy) {
    eventually("bytes were spliced", || spliced(proxy) > 0);
}

fn rule_with(origin: &Origin, mut fields: Value) -> Rule {
    fields["targets"] = json!([{ "url": format!("http://{}", origin.address) }]);
    rule_data_from_json("one", &fields).unwrap().rule
}

/// A target whose connections the test itself reads and writes.
struct Target(TcpListener);

impl Target {
    fn start() -> Target {
        Target(TcpListener::bind("127.0.0.1:0").unwrap())
    }

    fn rule(&self) -> Rule {
        forward(&[self.0.local_addr().unwrap()])
    }

    /// The next connection and the head of its first request.
    fn accept(&self) -> (TcpStream, String) {
        let (mut stream, _) = self.0.accept().unwrap();
        stream.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
        let head = head(&mut stream);
        (stream, head)
    }
}

#[test]
#[ignore = "slow"]
fn pipelined_bodies_arrive_intact_with_and_without_splicing() {
    let lengths = [LARGE, 1, 65_537, (256 << 10) - 1, 0, (1 << 20) + 7, 100 << 10, 48 << 10, LARGE];
    for pipes in [0, 1, 16] {
        let origin = Origin::start(echo);
        let proxy =
            TestProxy::within(forward(&[origin.address]), Bounds { pipes, ..Bounds::default() });
        let requests = lengths.map(|length| [post(length, ""), body(length)].concat()).concat();
        let mut clients = [proxy.client(), proxy.client(), proxy.client()];
        for client in &clients {
            send(client, &[&requests, NEXT]);
        }
        // The other clients read nothing meanwhile, and may hold all pipes.
        for client in &mut clients {
            for length in lengths {
                expect_response(client, &body(length));
            }
            expect_response(client, b"");
        }
        let heads: Vec<_> = std::iter::from_fn(|| origin.soon().ok()).collect();
        assert_eq!(heads.len(), clients.len() * (lengths.len() + 1), "{heads:?}");
        assert_eq!(spliced(&proxy) > 0, pipes > 0);
    }
}

#[test]
fn spliced_bytes_are_counted_and_logged() {
    let origin = Origin::start(echo);
    let logged = Logged::start(forward(&[origin.address]));
    let mut client = logged.proxy.client();
    send(&client, &[&post(LARGE, ""), &body(LARGE)]);
    expect_response(&mut client, &body(LARGE));
    assert_eq!(logged.take_lines(1)[0]["bytes"], LARGE);
    expect_splicing(&logged.proxy);
    for name in ["tradewind_request_body_bytes_total{", "tradewind_response_body_bytes_total{"] {
        let is_counted =
            |line: &str| line.starts_with(name) && line.ends_with(&format!(" {LARGE}"));
        eventually(name, || logged.proxy.shown().lines().any(is_counted));
    }
}

#[test]
fn upload_is_spliced_after_100_continue_and_failover() {
    let target = Target::start();
    let proxy = TestProxy::start(forward(&[closed_port(), target.0.local_addr().unwrap()]));
    // Twice, so that one request is given to the closed port first.
    for _ in 0..2 {
        let mut client = proxy.client();
        client.write_all(&post(LARGE, "expect: 100-continue\r\n")).unwrap();
        assert_eq!(status(&head(&mut client)), 100);
        send(&client, &[&body(LARGE)]);
        let (mut stream, _) = target.accept();
        expect_bytes(&mut stream, &body(LARGE));
        stream.write_all(b"HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n").unwrap();
        assert_eq!(status(&head(&mut client)), 204);
    }
    expect_splicing(&proxy);
}

#[test]
fn spliced_upload_continues_after_early_response() {
    let target = Target::start();
    let proxy = TestProxy::start(target.rule());
    let (mut client, body) = (proxy.client(), body(LARGE));
    client.write_all(&post(LARGE, "")).unwrap();
    let (mut stream, _) = target.accept();
    ok("", &mut stream);
    expect_response(&mut client, b"ok");
    send(&client, &[&body, NEXT]);
    expect_bytes(&mut stream, &body);
    let (mut second, head) = target.accept();
    assert!(head.starts_with("GET /next "), "{head}");
    ok("", &mut second);
    expect_response(&mut client, b"ok");
    expect_splicing(&proxy);
}

#[test]
fn rest_of_failed_spliced_upload_is_not_parsed_as_request() {
    let (target, body) = (Target::start(), body(16 * LARGE));
    let proxy = TestProxy::start(target.rule());
    let mut client = proxy.client();
    send(&client, &[&post(body.len(), ""), &body]);
    let (mut stream, _) = target.accept();
    expect_bytes(&mut stream, &body[..LARGE]);
    drop(stream);
    let responses = read_all(&mut client);
    assert_eq!((status(&responses), responses.matches("HTTP/1.1 ").count()), (502, 1));
    target.0.set_nonblocking(true).unwrap();
    assert!(target.0.accept().is_err(), "no other request was forwarded");
    expect_splicing(&proxy);
}

#[test]
fn target_receives_partial_upload_when_client_closes_or_stalls() {
    for stalls in [false, true] {
        let (target, body) = (Target::start(), body(LARGE));
        let mut rule = target.rule();
        if stalls {
            rule.timeouts.idle = Duration::from_secs(2);
        }
        let proxy = TestProxy::start(rule);
        let mut client = proxy.client();
        let sending = send(&client, &[&post(2 * LARGE, ""), &body]);
        let (mut stream, _) = target.accept();
        expect_bytes(&mut stream, &body);
        sending.join().unwrap();
        if stalls {
            assert_eq!(status(&head(&mut client)), 408);
        } else {
            client.shutdown(Shutdown::Write).unwrap();
        }
        assert_eq!(stream.read(&mut [0]).unwrap(), 0, "the connection ends without another byte");
        expect_splicing(&proxy);
    }
}

#[test]
fn tcp_urgent_data_does_not_stall_upload() {
    let (target, body) = (Target::start(), body(LARGE));
    let proxy = TestProxy::start(target.rule());
    let (mut client, sent) = (proxy.client(), body.clone());
    let sending = spawn(move || {
        client.write_all(&[&post(LARGE, ""), &sent[..LARGE / 2]].concat()).unwrap();
        socket2::SockRef::from(&client).send_out_of_band(b"!").unwrap();
        client.write_all(&sent[LARGE / 2..]).unwrap();
        client
    });
    expect_bytes(&mut target.accept().0, &body);
    sending.join().unwrap();
    expect_splicing(&proxy);
}

#[test]
fn upload_over_body_limit_is_not_forwarded() {
    let origin = Origin::start(echo);
    let mut rule = forward(&[origin.address]);
    rule.limits.max_request_body = Some(LARGE as u64);
    let proxy = TestProxy::start(rule);
    let mut client = proxy.client();
    send(&client, &[&post(LARGE, ""), &body(LARGE), &post(LARGE + 1, ""), &body(LARGE + 1)]);
    expect_response(&mut client, &body(LARGE));
    assert_eq!(status(&head(&mut client)), 413);
    origin.next();
    assert!(origin.is_left_alone());
}

#[test]
fn spliced_download_ends_when_target_closes_early() {
    let (target, body) = (Target::start(), body(LARGE));
    let proxy = TestProxy::start(target.rule());
    let mut client = proxy.client();
    client.write_all(NEXT).unwrap();
    send(&target.accept().0, &[&response_head(2 * LARGE), &body]);
    assert_eq!(status(&head(&mut client)), 200);
    let mut read = Vec::new();
    client.read_to_end(&mut read).unwrap();
    assert!(body.starts_with(&read));
    expect_splicing(&proxy);
}

#[test]
fn extra_bytes_after_spliced_response_are_discarded() {
    let (target, body) = (Target::start(), body(LARGE));
    let proxy = TestProxy::start(target.rule());
    let mut client = proxy.client();
    client.write_all(b"GET / HTTP/1.0\r\nhost: a\r\n\r\n").unwrap();
    send(&target.accept().0, &[&response_head(LARGE), &body, b"HTTP/1.1 200 OK\r\n\r\n"]);
    expect_response(&mut client, &body);
    assert_eq!(read_all(&mut client), "");
    expect_splicing(&proxy);
}

#[test]
fn spliced_data_of_stalled_client_does_not_leak_to_others() {
    fn endless(_: &str, stream: &mut TcpStream) -> bool {
        stream.write_all(&response_head(1 << 40)).unwrap();
        while stream.write_all(&[b'!'; 64 << 10]).is_ok() {}
        false
    }
    let bounds = Bounds { pipes: 1, stalled: Duration::from_secs(2), ..Bounds::default() };
    let (first, second) = (Origin::start(endless), Origin::start(large));
    let mut proxy = TestProxy::impatient(forward(&[first.address]), bounds);
    let mut stalled = proxy.client();
    stalled.write_all(NEXT).unwrap();
    expect_splicing(&proxy);
    eventually("the client is disconnected", || proxy.metrics.connections.get() == 0);
    proxy.put("one", forward(&[second.address]));
    let (mut client, before, body) = (proxy.client(), spliced(&proxy), body(LARGE));
    client.write_all(NEXT).unwrap();
    expect_response(&mut client, &body);
    assert!(spliced(&proxy) > before, "the pipe was replaced");
}

#[test]
fn drain_lets_spliced_bodies_finish() {
    let (target, body) = (Target::start(), body(LARGE));
    let proxy = TestProxy::start(target.rule());
    let (mut client, mut idle) = (proxy.client(), proxy.client());
    eventually("both are served", || proxy.metrics.connections.get() == 2);
    send(&client, &[&post(2 * LARGE, ""), &body]);
    let (mut stream, _) = target.accept();
    expect_bytes(&mut stream, &body);
    expect_splicing(&proxy);
    let draining = spawn(move || block_on(proxy.drain(6 * TEST_TIMEOUT)));
    assert_eq!(read_all(&mut idle), "", "the drain has begun");
    send(&client, &[&body]);
    expect_bytes(&mut stream, &body);
    send(&stream, &[&response_head(LARGE), &body]);
    expect_response(&mut client, &body);
    drop(client);
    draining.join().unwrap();
}

#[test]
fn cached_buffered_or_compressed_bodies_are_not_spliced() {
    let (origin, body) = (Origin::start(large), body(LARGE));
    let mut proxy = TestProxy::start(rule_with(&origin, json!({ "filters": [{ "cache": {} }] })));
    let mut client = proxy.client();
    client.write_all(&[NEXT, NEXT].concat()).unwrap();
    expect_response(&mut client, &body);
    expect_response(&mut client, &body);

    let echoing = Origin::start(echo);
    let mut rule = forward(&[echoing.address]);
    (rule.buffering.request, rule.buffering.response) = (Some(8 << 20), Some(8 << 20));
    proxy.put("one", rule);
    send(&client, &[&post(LARGE, ""), &body]);
    expect_response(&mut client, &body);

    proxy.put("one", rule_with(&origin, json!({ "filters": [{ "compression": {} }] })));
    client.write_all(b"GET / HTTP/1.0\r\nhost: a\r\naccept-encoding: zstd\r\n\r\n").unwrap();
    assert_eq!(field(&head(&mut client), "content-encoding"), Some("zstd"));
    assert!(zstd::decode_all(&mut client).unwrap() == body);
    assert_eq!(spliced(&proxy), 0);
}

#[test]
fn cleartext_http2_is_not_spliced() {
    let origin = Origin::start(large);
    let proxy = TestProxy::start(forward(&[origin.address]));
    let read = with_runtime(async {
        let mut sender = connect(&proxy, &h2::client::Builder::new()).await.ready().await.unwrap();
        let (response, _) = sender.send_request(get("http://a/"), true).unwrap();
        let (mut stream, mut read) = (response.await.unwrap().into_body(), Vec::new());
        while let Some(data) = stream.data().await {
            let data = data.unwrap();
            stream.flow_control().release_capacity(data.len()).unwrap();
            read.extend_from_slice(&data);
        }
        read
    });
    assert!(read == body(LARGE));
    assert_eq!(spliced(&proxy), 0);
}
