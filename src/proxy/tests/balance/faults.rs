//! What follows from a target's fault: another attempt, an ejection, and for which rules.

use std::io::Write;
use std::net::TcpStream;

use bytes::Bytes;
use h2::RecvStream;
use h2::server::SendResponse;
use http::{HeaderMap, Request, Response};
use tradewind_model::rule::Rule;
use tradewind_rules::documents::document::rules_from_yaml_or_json;

use crate::tests::downstream::http2::connect;
use crate::tests::test_proxy::{
    Origin, TestProxy, closed_port, eventually, field, ok, read_until, status, vast, with_runtime,
};
use crate::tests::upstream::targets::{Http2Origin, call};

const FIRST: &str = "balance: { policy: first }";

fn rule(origins: &[&Origin], more: &str) -> Rule {
    let targets: Vec<_> =
        origins.iter().map(|it| format!("{{ url: 'http://{}' }}", it.address)).collect();
    let text = format!("{{ id: a, data: {{ targets: [{}], {more} }} }}", targets.join(", "));
    rules_from_yaml_or_json(&text).unwrap().remove(0).rule
}

fn send(proxy: &TestProxy, line: &str, fields: &str) -> String {
    proxy.raw(&format!("{line} HTTP/1.1\r\nconnection: close\r\n{fields}\r\n\r\n"))
}

fn requests(origin: &Origin) -> usize {
    std::iter::from_fn(|| origin.soon().ok()).count()
}

fn ejected(proxy: &TestProxy) -> usize {
    proxy.state.ejected(proxy.clock.now()).len()
}

/// Closes the connection: after a good response, or on `/close` without any.
fn closes(head: &str, stream: &mut TcpStream) -> bool {
    if !head.contains("/close") {
        let _ = stream.write_all(b"HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n");
    }
    let _ = stream.shutdown(std::net::Shutdown::Both);
    false
}

#[test]
fn only_reads_are_retried_after_close_by_default() {
    for (method, retry, expected) in [
        ("GET", "{}", 200),
        ("OPTIONS", "{ attempts: 3 }", 200),
        ("DELETE", "{}", 502),
        ("POST", "{}", 502),
        ("GET", "{ attempts: 1 }", 502),
        ("GET", "{ on: [connect_failure] }", 502),
    ] {
        let (dead, well) = (Origin::start(closes), Origin::start(ok));
        let proxy = TestProxy::start(rule(&[&dead, &well], &format!("{FIRST}, retry: {retry}")));
        let response = send(&proxy, &format!("{method} /close"), "host: a");
        assert_eq!((status(&response), requests(&dead)), (expected, 1), "{method}, {retry}");
    }
    let only = Origin::start(closes);
    let proxy = TestProxy::start(rule(&[&only], ""));
    assert_eq!((status(&send(&proxy, "GET /close", "host: a")), requests(&only)), (502, 1));
}

#[test]
fn sticky_session_retries_same_target_first() {
    let (own, other) = (Origin::start(closes), Origin::start(ok));
    let settings = "balance: { policy: first, sticky: { cookie: at } }, retry: { attempts: 3 }";
    let proxy = TestProxy::start(rule(&[&own, &other], settings));
    let first = send(&proxy, "GET /", "host: a");
    let cookie = field(&first, "set-cookie").unwrap().split(';').next().unwrap();
    let response = send(&proxy, "GET /close", &format!("host: a\r\ncookie: {cookie}"));
    assert_eq!((status(&response), requests(&own), requests(&other)), (200, 3, 1));
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn ejection_for_one_host_does_not_affect_another() {
    fn hosts(head: &str, stream: &mut TcpStream) -> bool {
        let closed = b"HTTP/1.1 503 Closed\r\nretry-after: 600\r\ncontent-length: 0\r\n\r\n";
        if head.contains("shop") { stream.write_all(closed).is_ok() } else { ok(head, stream) }
    }
    let (primary, standby) = (Origin::start(hosts), Origin::start(ok));
    let for_host =
        |host| rule(&[&primary, &standby], &format!("{FIRST}, match: {{ hosts: [{host}] }}"));
    let mut proxy = TestProxy::start(for_host("bank"));
    proxy.put("shop", for_host("shop"));
    let statuses = [1, 2, 3, 4, 5, 6]
        .map(|client| status(&proxy.raw_from(client, "GET / HTTP/1.0\r\nhost: shop\r\n\r\n")));
    assert_eq!((statuses, requests(&standby)), ([503, 503, 503, 503, 503, 200], 1));
    assert_eq!((status(&send(&proxy, "GET /", "host: bank")), requests(&standby)), (200, 0));
    assert_eq!(ejected(&proxy), 1, "the metric shows an ejection for any rule");
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn truncated_responses_to_several_clients_eject_target() {
    fn breaks_off(_: &str, stream: &mut TcpStream) -> bool {
        let _ = stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nhalf");
        let _ = stream.shutdown(std::net::Shutdown::Both);
        false
    }
    for buffering in ["", "buffering: { response: 64KiB }"] {
        for (clients, expected) in [(1, 0), (5, 1)] {
            let origin = Origin::start(breaks_off);
            let proxy = TestProxy::start(rule(&[&origin], buffering));
            for number in 0..5 {
                proxy.raw_from(
                    number % clients,
                    &format!("GET /{number} HTTP/1.0\r\nhost: a\r\n\r\n"),
                );
            }
            assert_eq!(ejected(&proxy), expected, "{clients} clients, {buffering}");
        }
    }
}

#[test]
fn aborted_downloads_are_not_target_failures() {
    let origin = Origin::start(vast);
    let proxy = TestProxy::start(rule(&[&origin], ""));
    for number in 0..6 {
        let mut client = proxy.client();
        write!(client, "GET /{number} HTTP/1.1\r\nhost: a\r\n\r\n").unwrap();
        read_until(&mut client, "\r\n\r\n").unwrap();
    }
    let routes = proxy.state.published().load_full();
    let cell = &routes.routes().next().unwrap().payload.upstreams[0].known.cell;
    eventually("the bodies have ended", || cell.open() == 0);
    assert_eq!(cell.readings(proxy.clock.now()).unwrap().err, 0.0);
}

#[test]
fn grpc_error_in_trailers_ejects_target() {
    async fn ends_with_path(_: usize, request: Request<RecvStream>, mut to: SendResponse<Bytes>) {
        let mut trailers = HeaderMap::new();
        trailers.insert("grpc-status", request.uri().path()[1..].parse().unwrap());
        to.send_response(Response::new(()), false).unwrap().send_trailers(trailers).unwrap();
    }
    for (code, expected) in [("0", 0), ("5", 0), ("14", 1)] {
        let origin = Http2Origin::start(ends_with_path);
        let proxy = origin.proxy();
        with_runtime(async {
            let sender = connect(&proxy, &h2::client::Builder::new()).await;
            for _ in 0..5 {
                let mut sender = sender.clone().ready().await.unwrap();
                let (response, _) = sender.send_request(call(&format!("/{code}")), true).unwrap();
                let trailers = response.await.unwrap().into_body().trailers().await;
                assert_eq!(trailers.unwrap().unwrap()["grpc-status"], code);
            }
        });
        assert_eq!(ejected(&proxy), expected, "status {code}");
    }
}

#[test]
fn post_fails_over_when_whole_region_refuses_connections() {
    for (retry, expected) in [("{}", 200), ("{ attempts: 2 }", 502)] {
        let elsewhere = Origin::start(ok);
        let dead = [(); 8].map(|()| format!("{{ url: 'http://{}', region: fra }}", closed_port()));
        let text = format!(
            "{{ id: a, data: {{ targets: [{}, {{ url: 'http://{}', region: ams }}], retry: {retry}, \
             balance: {{ regions: [{{ use: [[fra], [ams]] }}] }} }} }}",
            dead.join(", "),
            elsewhere.address
        );
        let proxy = TestProxy::start(rules_from_yaml_or_json(&text).unwrap().remove(0).rule);

        let response = send(&proxy, "POST /", "host: a\r\ncontent-length: 0");

        assert_eq!(status(&response), expected, "{retry}");
    }
}
