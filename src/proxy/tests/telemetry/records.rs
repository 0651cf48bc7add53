//! Every request leaves exactly one record, whatever way it ends.

use std::io::Write;
use std::net::{Shutdown, TcpStream};
use std::time::Duration;

use bytes::Bytes;
use http::{Method, Version};
use tradewind_model::rule::{Action, Balance, HostPattern, Respond, Rule};
use tradewind_telemetry::request_record::RecordedOutcome::{
    Cancelled, Failed, Forwarded, Local, Truncated, Tunnelled,
};
use tradewind_telemetry::request_record::{RecordedOutcome, RequestRecord};

use crate::tests::downstream::http2::{ask, connect, get, whole};
use crate::tests::messages::tunnels::{ASK, echoing, extended, shouting};
use crate::tests::test_proxy::{
    Origin, TestProxy, block_on, closed_port, eventually, forward, ok, read_all, read_until,
    redirect, silent, vast, with_runtime as run,
};

/// The record of the only request that ended since the last call.
fn record(proxy: &TestProxy, what: &str) -> RequestRecord {
    let mut records = Vec::new();
    eventually(what, || {
        records.extend(proxy.records.lock().unwrap().try_iter());
        !records.is_empty() && proxy.metrics.in_flight.get() == 0
    });
    records.extend(proxy.records.lock().unwrap().try_iter());
    assert_eq!(records.len(), 1, "{what}: {records:?}");
    records[0]
}

fn ended(
    proxy: &TestProxy,
    what: &str,
    status: u16,
    attempts: u32,
    outcome: RecordedOutcome,
) -> RequestRecord {
    let record = record(proxy, what);
    let seen = (record.status, record.attempts, record.outcome);
    assert_eq!(seen, (status, attempts, outcome), "{what}: {record:?}");
    record
}

fn respond() -> Rule {
    let respond = Respond { status: 200, headers: Vec::new(), body: "12345".to_string() };
    Rule { action: Action::Respond(respond), ..forward(&[]) }
}

/// Rules for `local`, `moved` and `down`; everything else goes to this target.
fn proxy(origin: &Origin) -> TestProxy {
    let mut proxy = TestProxy::start(forward(&[origin.address]));
    let mut moved = redirect();
    moved.host = Some("elsewhere".to_string());
    let mut retried = forward(&[closed_port(), origin.address]);
    retried.balance = Balance::First;
    for (host, rule) in [
        ("local", respond()),
        ("moved", Rule { action: Action::Redirect(moved), ..forward(&[]) }),
        ("retried", retried),
        ("down", forward(&[closed_port()])),
    ] {
        let hosts = vec![HostPattern::Exact(host.to_string())];
        assert!(proxy.put(host, Rule { hosts, ..rule }).is_empty());
    }
    proxy
}

fn request(host: &str) -> String {
    format!("GET / HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n\r\n")
}

#[test]
fn each_http1_request_is_recorded_once() {
    let origin = Origin::start(ok);
    let proxy = proxy(&origin);

    for (host, status, attempts, outcome, sent) in [
        ("local", 200, 0, Local, 5),
        ("moved", 308, 0, Local, 0),
        ("a", 200, 1, Forwarded, 2),
        ("retried", 200, 2, Forwarded, 2),
    ] {
        proxy.raw(&request(host));
        let record = ended(&proxy, host, status, attempts, outcome);
        assert_eq!((record.sent, record.protocol), (sent, Version::HTTP_11), "{host}");
        assert_eq!(record.rule_version.map(|version| version.get()), Some(1), "{host}");
    }

    proxy.raw(&request("down"));
    ended(&proxy, "no target", 502, 2, Failed);
    proxy.raw(&request("a/b"));
    ended(&proxy, "refused before routing", 400, 0, Failed);
    proxy.raw("GET / HTTP/1.1\r\nhost : a\r\n\r\n");
    ended(&proxy, "not parsed", 400, 0, Failed);

    let post = "POST / HTTP/1.1\r\nhost: local\r\nconnection: close\r\ncontent-length: 2\r\n\r\n{}";
    proxy.raw(post);
    assert_eq!(ended(&proxy, "a body that no target gets", 200, 0, Local).received, 0);
    proxy.raw(&post.replace("local", "a"));
    assert_eq!(ended(&proxy, "a body", 200, 1, Forwarded).received, 2);
}

#[test]
fn cancelled_request_is_recorded_once() {
    let (never, endless) = (Origin::start(silent), Origin::start(vast));
    for (origin, read, status) in [(&never, "", 0), (&endless, "xxx", 200)] {
        let proxy = proxy(origin);
        let mut client = proxy.client();
        client.write_all(request("a").as_bytes()).unwrap();
        origin.next();
        read_until(&mut client, read);
        drop(client);
        let record = ended(&proxy, "left", status, 1, Cancelled);
        assert_eq!(record.sent > 0, status == 200);
    }
}

#[test]
fn truncated_response_is_recorded_once() {
    fn half(_: &str, stream: &mut TcpStream) -> bool {
        let _ = stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\nha");
        false
    }
    let origin = Origin::start(half);
    let proxy = proxy(&origin);
    proxy.raw(&request("a"));
    assert_eq!(ended(&proxy, "truncated", 200, 1, Truncated).sent, 2);
}

#[test]
fn tunnel_is_recorded_once_with_byte_counts() {
    let origin = Origin::start(shouting);
    let proxy = proxy(&origin);
    let mut client = proxy.client();
    client.write_all(format!("{ASK}early").as_bytes()).unwrap();
    read_until(&mut client, "EARLY");
    client.shutdown(Shutdown::Write).unwrap();
    assert_eq!(read_all(&mut client), "bye");
    let record = ended(&proxy, "tunnel", 101, 1, Tunnelled);
    assert_eq!((record.received, record.sent), (5, "EARLYbye".len() as u64));
}

#[test]
fn request_cancelled_by_shutdown_is_recorded_once() {
    let origin = Origin::start(silent);
    let proxy = proxy(&origin);
    let mut client = proxy.client();
    client.write_all(request("a").as_bytes()).unwrap();
    origin.next();
    let ended = proxy.records.clone();
    block_on(proxy.drain(Duration::ZERO));
    let records: Vec<_> = ended.lock().unwrap().try_iter().collect();
    let seen: Vec<_> = records.iter().map(|record| (record.status, record.outcome)).collect();
    assert_eq!(seen, [(0, Cancelled)]);
}

#[test]
fn each_http2_stream_is_recorded_once() {
    let (origin, never) = (Origin::start(ok), Origin::start(silent));
    let mut proxy = proxy(&origin);
    let hosts = vec![HostPattern::Exact("never".to_string())];
    assert!(proxy.put("never", Rule { hosts, ..forward(&[never.address]) }).is_empty());
    run(async {
        let sender = connect(&proxy, &h2::client::Builder::new()).await;
        for (host, status, attempts, outcome, sent) in [
            ("local", 200, 0, Local, 5),
            ("a", 200, 1, Forwarded, 2),
            ("retried", 200, 2, Forwarded, 2),
        ] {
            let answer = ask(&sender, get(&format!("http://{host}/"))).await.unwrap();
            whole(answer.into_body()).await.unwrap();
            let record = ended(&proxy, host, status, attempts, outcome);
            assert_eq!((record.sent, record.protocol), (sent, Version::HTTP_2), "{host}");
        }
        let mut call = get("http://down/");
        *call.method_mut() = Method::POST;
        call.headers_mut().insert("content-type", "application/grpc".parse().unwrap());
        assert_eq!(ask(&sender, call).await.unwrap().status(), 200, "an error of gRPC");
        assert_eq!(ended(&proxy, "gRPC", 502, 2, Failed).sent, 0, "it has no body");

        let mut sender = sender.ready().await.unwrap();
        let (answer, _) = sender.send_request(get("http://never/"), true).unwrap();
        never.next();
        drop(answer);
        ended(&proxy, "reset", 0, 1, Cancelled);
    });
}

#[test]
fn http2_tunnel_is_recorded_once() {
    let origin = Origin::start(echoing);
    let proxy = proxy(&origin);
    run(async {
        let sender = connect(&proxy, &h2::client::Builder::new()).await;
        // With the first response the client learns that this kind of tunnel is supported.
        assert_eq!(ask(&sender, get("http://a/ignores")).await.unwrap().status(), 200);
        record(&proxy, "no tunnel");
        let mut sender = sender.ready().await.unwrap();
        let (answer, mut up) = sender.send_request(extended("/chat", "websocket"), false).unwrap();
        up.send_data(Bytes::from_static(b"x"), true).unwrap();
        assert_eq!(whole(answer.await.unwrap().into_body()).await.unwrap().0, "xxbye");
        assert_eq!(ended(&proxy, "tunnel", 200, 1, Tunnelled).sent, 5);
    });
}
