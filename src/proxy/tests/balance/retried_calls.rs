//! Retries of requests that only their rule declares safe to repeat: gRPC calls, and further methods.

use std::io::Write;
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;

use bytes::Bytes;
use h2::RecvStream;
use h2::server::SendResponse;
use http::{HeaderMap, Request, Response};
use serde_json::{Value, json};
use tradewind_model::rule::Rule;
use tradewind_rules::documents::document::rule_data_from_json;

use crate::tests::downstream::http2::{connect, whole};
use crate::tests::relays::requests::{address, first, post, relay};
use crate::tests::test_proxy::{Origin, TestProxy, closed_port, echo, status, with_runtime};
use crate::tests::upstream::targets::{Http2Origin, call};

/// Tries the targets in their order.
fn rule(urls: [String; 2], target: &Value, retry: &Value) -> Rule {
    let targets = urls.map(|url| {
        let mut target = target.clone();
        target["url"] = json!(url);
        target
    });
    let data = json!({ "targets": targets, "balance": { "policy": "first" }, "retry": retry });
    rule_data_from_json("one", &data).unwrap_or_else(|problems| panic!("{problems}")).rule
}

/// Reads the first message, and then fails in the way that the path says.
async fn failing(_: usize, request: Request<RecvStream>, mut respond: SendResponse<Bytes>) {
    let (head, mut body) = request.into_parts();
    let length = if head.uri.path() == "/large" { LARGE } else { 1 };
    let mut received = 0;
    while received < length
        && let Some(Ok(data)) = body.data().await
    {
        received += data.len();
        let _ = body.flow_control().release_capacity(data.len());
    }
    let with_status = |code| Response::builder().header("grpc-status", code).body(()).unwrap();
    match head.uri.path() {
        "/reset" => respond.send_reset(h2::Reason::INTERNAL_ERROR),
        "/503" => {
            drop(respond.send_response(Response::builder().status(503).body(()).unwrap(), true))
        }
        "/pushback" => {
            let mut response = with_status(14);
            response.headers_mut().insert(PUSHBACK, head.headers["x-pushback"].clone());
            drop(respond.send_response(response, true));
        }
        "/denied" => drop(respond.send_response(with_status(7), true)),
        "/begun" => {
            let mut stream = respond.send_response(Response::new(()), false).unwrap();
            let _ = stream.send_trailers(with_status(14).headers().clone());
        }
        _ => drop(respond.send_response(with_status(14), true)),
    }
}

async fn echoing(_: usize, request: Request<RecvStream>, mut respond: SendResponse<Bytes>) {
    let mut stream = respond.send_response(Response::new(()), false).unwrap();
    let (body, _) = whole(request.into_body()).await.unwrap();
    let _ = stream.send_data(body.into(), true);
}

/// Shows the deadline and the number of earlier attempts that it has received.
async fn reporting(_: usize, request: Request<RecvStream>, mut respond: SendResponse<Bytes>) {
    let mut response = Response::builder().header("x-timeout", &request.headers()["grpc-timeout"]);
    if let Some(count) = request.headers().get(PREVIOUS) {
        response = response.header("x-previous", count);
    }
    let _ = whole(request.into_body()).await;
    drop(respond.send_response(response.body(()).unwrap(), true));
}

const PUSHBACK: &str = "grpc-retry-pushback-ms";
const PREVIOUS: &str = "grpc-previous-rpc-attempts";
/// More than is kept of a body.
const LARGE: usize = 200_000;

/// The response to a call whose second message is sent only after the head of the response, as in a stream.
fn outcome(proxy: &TestProxy, path: &str) -> String {
    with_runtime(async {
        let mut client = connect(proxy, &h2::client::Builder::new()).await.ready().await.unwrap();
        let (response, mut stream) = client.send_request(call(path), false).unwrap();
        let message = if path == "/large" { "x".repeat(LARGE) } else { "one".to_owned() };
        stream.send_data(message.into(), false).unwrap();
        let (head, body) = response.await.unwrap().into_parts();
        if let Some(code) = head.headers.get("grpc-status") {
            return format!("status {}", code.to_str().unwrap());
        }
        let _ = stream.send_data(" two".into(), true);
        whole(body).await.map_or_else(|_| String::new(), |(text, _)| text)
    })
}

fn of_calls(target: &Value, retry: &Value) -> Rule {
    let origins = [Http2Origin::start(failing), Http2Origin::start(echoing)];
    let mut rule = rule(origins.map(|it| format!("h2c://{}", it.address)), target, retry);
    rule.health.outlier.consecutive = 1_000;
    rule
}

#[test]
fn grpc_call_is_retried_until_response_starts() {
    let retry = json!({ "grpcStatuses": ["unavailable"] });
    let relayed = of_calls(&json!({ "region": "sin", "via": "region" }), &retry);
    let relay = relay(relayed.clone(), &Arc::default());
    for proxy in
        [TestProxy::start(of_calls(&json!({}), &retry)), first(relayed, &[address(&relay)])]
    {
        for (path, expected) in [
            ("/unavailable", "one two"),
            ("/reset", "one two"),
            ("/503", "one two"),
            ("/denied", "status 7"),
            ("/large", "status 14"),
            ("/begun", ""),
        ] {
            assert_eq!(outcome(&proxy, path), expected, "{path}");
        }
    }
}

#[test]
fn grpc_retry_requires_listed_status_and_budget() {
    let no_budget = json!({ "percent": "0%", "minPerSecond": 0 });
    for retry in
        [json!({ "on": ["503"] }), json!({ "grpcStatuses": ["UNAVAILABLE"], "budget": no_budget })]
    {
        assert_eq!(
            outcome(&TestProxy::start(of_calls(&json!({}), &retry)), "/unavailable"),
            "status 14"
        );
    }
}

#[test]
fn post_retry_requires_listed_method_and_buffered_body() {
    fn busy(head: &str, stream: &mut TcpStream) -> bool {
        let length =
            crate::tests::test_proxy::field(head, "content-length").unwrap().parse().unwrap();
        std::io::Read::read_exact(stream, &mut vec![0; length]).unwrap();
        stream.write_all(b"HTTP/1.1 503 Busy\r\ncontent-length: 0\r\n\r\n").is_ok()
    }

    for (answer, retry, length, expected) in [
        (busy as fn(&str, &mut TcpStream) -> bool, json!({ "on": ["503"] }), 10, 503),
        (busy, json!({ "on": ["503"], "methods": ["PATCH"] }), 10, 503),
        (busy, json!({ "on": ["503"], "methods": ["POST"] }), 64 << 10, 200),
        (busy, json!({ "on": ["503"], "methods": ["POST"] }), LARGE, 503),
        (|_, _| false, json!({ "methods": ["POST"] }), 10, 200),
        (|_, _| false, json!({ "grpcStatuses": ["UNAVAILABLE"] }), 10, 502),
    ] {
        let origins = [Origin::start(answer), Origin::start(echo)];
        let urls = origins.each_ref().map(|it| format!("http://{}", it.address));
        let body = "x".repeat(length);

        let response = post(&TestProxy::start(rule(urls, &json!({}), &retry)), &body);

        assert_eq!(status(&response), expected, "{retry} {length}");
        assert_eq!(response.ends_with(&body), expected == 200);
    }
}

/// The head of the response to a call with one message. Unless `fields` differ, its deadline is in an hour.
fn response_head(proxy: &TestProxy, path: &str, fields: &[(&'static str, &str)]) -> HeaderMap {
    let mut request = call(path);
    for (name, value) in [("grpc-timeout", "1H")].iter().chain(fields) {
        request.headers_mut().insert(*name, value.parse().unwrap());
    }
    with_runtime(async {
        let mut client = connect(proxy, &h2::client::Builder::new()).await.ready().await.unwrap();
        let (response, mut stream) = client.send_request(request, false).unwrap();
        stream.send_data("one".into(), true).unwrap();
        response.await.unwrap().into_parts().0.headers
    })
}

/// A rule that retries this target's calls at a target that is `reporting`.
fn reporting_after(failing: SocketAddr, target: &Value) -> Rule {
    let urls = [failing, Http2Origin::start(reporting).address].map(|it| format!("h2c://{it}"));
    let mut rule = rule(urls, target, &json!({ "grpcStatuses": ["UNAVAILABLE"] }));
    rule.health.outlier.consecutive = 1_000;
    rule
}

#[test]
fn grpc_retry_honours_pushback_and_deadline() {
    let origin = Http2Origin::start(failing).address;
    let relayed = reporting_after(origin, &json!({ "region": "sin", "via": "region" }));
    let relay = relay(relayed.clone(), &Arc::default());
    for proxy in
        [TestProxy::start(reporting_after(origin, &json!({}))), first(relayed, &[address(&relay)])]
    {
        let head = response_head(&proxy, "/pushback", &[("x-pushback", "300")]);
        let left = head["x-timeout"].to_str().unwrap().strip_suffix('m').unwrap();
        assert!(left.parse::<u32>().unwrap() <= 3_600_000 - 300, "{left}");
        assert_eq!(head["x-previous"], "1");
        for (pushback, timeout) in [("-1", "1H"), ("soon", "1H"), ("10001", "1H"), ("10000", "10S")]
        {
            let fields = [("x-pushback", pushback), ("grpc-timeout", timeout)];
            assert_eq!(response_head(&proxy, "/pushback", &fields)[PUSHBACK], pushback);
        }
    }
}

#[test]
fn grpc_retry_reports_number_of_previous_attempts() {
    let proxy = TestProxy::start(reporting_after(Http2Origin::start(failing).address, &json!({})));
    for (path, fields, expected) in
        [("/unavailable", &[][..], "1"), ("/reset", &[], "1"), ("/503", &[(PREVIOUS, "2")], "3")]
    {
        let head = response_head(&proxy, path, fields);
        assert_eq!([&head["x-previous"], &head[PREVIOUS]], [expected; 2], "{path}");
    }
    let head =
        response_head(&TestProxy::start(reporting_after(closed_port(), &json!({}))), "/", &[]);
    assert!(!head.contains_key("x-previous") && !head.contains_key(PREVIOUS), "{head:?}");
    assert_ne!(head["x-timeout"], "1H");
}
