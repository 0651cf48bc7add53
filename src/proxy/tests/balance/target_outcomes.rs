//! Which outcomes count against a target and which do not: short deadlines of callers, responses
//! that the proxy cannot pass on, gRPC errors with HTTP status 200.

use std::time::Duration;

use bytes::Bytes;
use h2::RecvStream;
use h2::server::SendResponse;
use http::{Request, Response, Version};
use tradewind_model::reports::outcome_counts::Outcomes;
use tradewind_model::rule::Scheme;
use tradewind_model::samples::id;

use crate::tests::downstream::http2::{ask, connect, get};
use crate::tests::messages::tunnels::extended;
use crate::tests::test_proxy::{
    Origin, TEST_TIMEOUT, TestProxy, forward, forward_by, ok, with_runtime as run,
};
use crate::tests::upstream::targets::{Http2Origin, call};

/// Returns the error count and the minimum latency of the only target.
fn target_stats(proxy: &TestProxy) -> (f64, f64) {
    let rows = proxy.state.latency_rows(proxy.clock.now());
    assert_eq!(rows.len(), 1);
    (rows[0].err, rows[0].net_ms)
}

/// Answers after 20 ms, on `/silent` never.
async fn respond_after_delay(
    _: usize,
    request: Request<RecvStream>,
    mut respond: SendResponse<Bytes>,
) {
    let silent = request.uri().path() == "/silent";
    let mut body = request.into_body();
    while let Some(Ok(data)) = body.data().await {
        let _ = body.flow_control().release_capacity(data.len());
    }
    if silent {
        std::future::pending::<()>().await;
    }
    // The delay is under test: it simulates the latency of the target.
    tokio::time::sleep(Duration::from_millis(20)).await;
    let _ = respond.send_response(Response::new(()), true);
}

fn call_with_timeout(path: &str, timeout: &str) -> Request<()> {
    let mut request = call(path);
    request.headers_mut().insert("grpc-timeout", timeout.parse().unwrap());
    request
}

#[test]
fn short_grpc_deadline_does_not_penalise_target() {
    let origin = Http2Origin::start(respond_after_delay);
    let proxy = origin.proxy();
    run(async {
        let sender = connect(&proxy, &h2::client::Builder::new()).await;
        assert_eq!(ask(&sender, call("/s/M")).await.unwrap().status(), 200);
        let before = target_stats(&proxy);
        assert_eq!(before.0, 0.0);
        for timeout in ["1n", "0u", "1m", "3m", "1m", "1m"] {
            let answer = ask(&sender, call_with_timeout("/s/M", timeout)).await.unwrap();
            assert_eq!(answer.headers()["grpc-status"], "4", "{timeout}");
        }
        assert_eq!(target_stats(&proxy), before);
    });
    let shown = proxy.shown();
    assert!(shown.contains("outcome=\"timeout\"} 6"), "counted as what they were: {shown}");
}

#[test]
fn grpc_deadline_while_connecting_does_not_penalise_target() {
    let origin = Http2Origin::start(respond_after_delay);
    let proxy = origin.proxy();
    run(async {
        let sender = connect(&proxy, &h2::client::Builder::new()).await;
        for _ in 0..6 {
            let answer = ask(&sender, call_with_timeout("/s/M", "1n")).await.unwrap();
            assert_eq!(answer.headers()["grpc-status"], "4");
        }
    });
    let rows = proxy.state.latency_rows(proxy.clock.now());
    assert!(rows.iter().all(|row| row.err == 0.0), "{rows:?}");
}

#[test]
fn request_timeout_does_not_apply_to_grpc_calls() {
    let origin = Http2Origin::start(|at, request, respond| async move {
        // The delay is under test: the stream is silent for longer than the request timeout.
        tokio::time::sleep(Duration::from_millis(600)).await;
        respond_after_delay(at, request, respond).await;
    });
    let mut rule = forward_by(Scheme::H2c, &[origin.address]);
    rule.timeouts.request = Duration::from_millis(200);
    let mut proxy = TestProxy::start(rule.clone());
    run(async {
        let sender = connect(&proxy, &h2::client::Builder::new()).await;
        assert_eq!(ask(&sender, get("http://a/")).await.unwrap().status(), 504);
        let answer = ask(&sender, call("/s/M")).await.unwrap();
        assert!(!answer.headers().contains_key("grpc-status"), "the target's: {answer:?}");
        rule.timeouts.grpc = rule.timeouts.request;
        proxy.put("one", rule);
        let answer = ask(&sender, call("/s/M")).await.unwrap();
        assert_eq!(answer.headers()["grpc-status"], "4", "the rule may say so, too");
    });
}

#[test]
fn grpc_connect_timeout_returns_unavailable_unless_deadline_expired() {
    let origin = Http2Origin::start(respond_after_delay);
    let mut rule = forward_by(Scheme::H2c, &[origin.address]);
    rule.timeouts.connect = Duration::from_millis(50);
    rule.retry.attempts = 1;
    let proxy = TestProxy::far(rule, TEST_TIMEOUT);
    run(async {
        let sender = connect(&proxy, &h2::client::Builder::new()).await;
        for (request, status) in [(call("/s/M"), "14"), (call_with_timeout("/s/M", "10m"), "4")] {
            let answer = ask(&sender, request).await.unwrap();
            assert_eq!(answer.headers()["grpc-status"], status);
        }
        assert_eq!(ask(&sender, get("http://a/")).await.unwrap().status(), 504);
    });
}

#[test]
fn grpc_deadline_applies_to_call_with_body() {
    let origin = Http2Origin::start(respond_after_delay);
    let proxy = origin.proxy();
    run(async {
        let sender = connect(&proxy, &h2::client::Builder::new()).await;
        let mut sender = sender.ready().await.unwrap();
        let begun = std::time::Instant::now();
        let (answer, mut up) =
            sender.send_request(call_with_timeout("/silent", "300m"), false).unwrap();
        up.send_data(Bytes::from_static(b"question"), true).unwrap();
        let answer = tokio::time::timeout(TEST_TIMEOUT, answer).await.unwrap().unwrap();
        assert_eq!(answer.headers()["grpc-status"], "4");
        assert!(begun.elapsed() < Duration::from_secs(8), "not after the time of one try");
    });
}

#[test]
fn grpc_server_error_with_http_200_penalises_target() {
    async fn failing(_: usize, request: Request<RecvStream>, mut respond: SendResponse<Bytes>) {
        let status = request.uri().path()[1..].to_string();
        let response = Response::builder().header("content-type", "application/grpc");
        let _ =
            respond.send_response(response.header("grpc-status", status).body(()).unwrap(), true);
    }

    let origin = Http2Origin::start(failing);
    let proxy = origin.proxy();

    run(async {
        let sender = connect(&proxy, &h2::client::Builder::new()).await;
        for (status, blamed) in [("0", false), ("5", false), ("4", false), ("12", false)] {
            let answer = ask(&sender, call(&format!("/{status}"))).await.unwrap();
            assert_eq!(answer.headers()["grpc-status"], status);
            assert_eq!(target_stats(&proxy).0 > 0.0, blamed, "{status}");
        }

        let mut last = 0.0;
        for status in ["14", "13", "2", "15"] {
            let answer = ask(&sender, call(&format!("/{status}"))).await.unwrap();
            assert_eq!(answer.headers()["grpc-status"], status, "it is passed on as it is");
            let err = target_stats(&proxy).0;
            assert!(err > last, "{status}: {err} after {last}");
            last = err;
        }

        let answer = ask(&sender, get("http://a/14")).await.unwrap();
        assert_eq!(answer.status(), 200);
        assert!(target_stats(&proxy).0 < last, "a non-gRPC request is judged by its HTTP status");
    });
}

#[test]
fn ignoring_websocket_upgrade_does_not_penalise_target() {
    let origin = Origin::start(ok);
    let proxy = TestProxy::start(forward(&[origin.address]));
    run(async {
        let sender = connect(&proxy, &h2::client::Builder::new()).await;
        assert_eq!(ask(&sender, get("http://a/")).await.unwrap().status(), 200);
        for _ in 0..6 {
            let mut sender = sender.clone().ready().await.unwrap();
            let (answer, _up) = sender.send_request(extended("/", "websocket"), false).unwrap();
            assert_eq!(answer.await.unwrap().status(), 502, "a 2xx would open the tunnel");
        }
    });
    assert_eq!(target_stats(&proxy).0, 0.0, "RFC 9110 7.8: it may ignore Upgrade");
}

#[test]
fn empty_path_becomes_slash_for_http2_target() {
    let origin = Http2Origin::start(respond_after_delay);
    let proxy = origin.proxy();
    let answer = proxy.raw("GET http://a?x=1 HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n");
    assert_eq!(crate::tests::test_proxy::status(&answer), 200, "{answer}");
    let (_, seen) = origin.next();
    assert_eq!(seen.uri(), "http://a/?x=1", "RFC 9113 8.3.1");
    assert_eq!(seen.version(), Version::HTTP_2);
}

#[test]
fn grpc_status_is_counted_once_from_headers_or_trailers() {
    let origin = Http2Origin::start(
        |_, request: Request<RecvStream>, mut respond: SendResponse<Bytes>| async move {
            let (place, code) = request.uri().path()[1..].split_once('/').unwrap();
            let status = Response::builder().header("grpc-status", code).body(()).unwrap();
            if place == "head" {
                respond.send_response(status, true).unwrap();
            } else {
                let mut body = respond.send_response(Response::new(()), false).unwrap();
                body.send_trailers(status.into_parts().0.headers).unwrap();
            }
        },
    );
    let proxy = origin.proxy();

    run(async {
        let sender = connect(&proxy, &h2::client::Builder::new()).await;
        for path in ["/head/13", "/end/0", "/end/13", "/head/5", "/end/5", "/end/7"] {
            let _ = ask(&sender, call(path)).await.unwrap().into_body().trailers().await;
        }
    });

    let outcomes = || proxy.state.stats(&id("one")).outcomes;
    crate::tests::test_proxy::eventually("all are counted", || {
        outcomes() == Outcomes::from_counts(&[6, 2, 3])
    });
    assert!(
        proxy.shown().contains("unsuccessful_requests_total{rule=\"one\",outcome=\"failed\"} 2")
    );
}
