//! Metrics: cancelled requests, requests in flight, connections, attempts by their result.

use std::collections::BTreeMap;
use std::io::Write;
use std::time::Duration;

use tradewind_balancer::prior::Prior;
use tradewind_model::ids::RuleId;
use tradewind_model::rule::{HostPattern, RetryOn};

use crate::tests::test_proxy::{
    Origin, TestProxy, closed_port, eventually, field, forward, ok, read_until, silent, status,
};

#[test]
fn client_disconnect_is_counted_as_aborted() {
    let origin = Origin::start(silent);
    let proxy = TestProxy::start(forward(&[origin.address]));
    let mut client = proxy.client();
    client.write_all(b"GET / HTTP/1.1\r\nhost: a\r\n\r\n").unwrap();
    origin.next();
    assert_eq!(proxy.metrics.in_flight.get(), 1);
    assert_eq!(proxy.metrics.connections.get(), 1);
    drop(client);
    eventually("the abort is counted", || proxy.shown().contains("outcome=\"aborted\"} 1"));
    eventually("nothing is in flight", || proxy.metrics.in_flight.get() == 0);
    eventually("nobody is connected", || proxy.metrics.connections.get() == 0);
    let row = &proxy.state.latency_rows(proxy.clock.now());
    assert!(row.iter().all(|row| row.samples == 0 && row.err == 0.0), "no sample, no error");
}

#[test]
fn request_stays_in_flight_while_body_streams() {
    fn half(_: &str, stream: &mut std::net::TcpStream) -> bool {
        let _ = stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\nha");
        read_until(stream, "\r\n\r\n");
        let _ = stream.write_all(b"lf");
        false
    }
    let origin = Origin::start(half);
    let proxy = TestProxy::start(forward(&[origin.address]));
    let mut client = proxy.client();
    client.write_all(b"GET / HTTP/1.1\r\nhost: a\r\n\r\n").unwrap();
    assert!(read_until(&mut client, "ha").is_some());
    assert_eq!(proxy.metrics.in_flight.get(), 1, "the body is still on its way");
    drop(client);
    eventually("an aborted body ends it too", || proxy.metrics.in_flight.get() == 0);
}

#[test]
fn connect_failure_is_retried_elsewhere_if_configured() {
    let nobody = closed_port();
    let origin = Origin::start(ok);
    let mut rule = forward(&[nobody, origin.address]);
    rule.balance = tradewind_model::rule::Balance::RoundRobin;
    let mut proxy = TestProxy::start(rule.clone());
    let post = "POST / HTTP/1.1\r\nhost: a\r\nconnection: close\r\ncontent-length: 2\r\n\r\nhi";
    for _ in 0..4 {
        assert_eq!(status(&proxy.raw(post)), 200, "nothing was sent: any method may go elsewhere");
    }
    assert!(proxy.shown().contains("outcome=\"connect_error\""), "the fault happened");

    rule.retry.on = vec![RetryOn::RefusedStream];
    proxy.put("one", rule);
    let answers: Vec<u16> = (0..4).map(|_| status(&proxy.get())).collect();
    assert!(answers.contains(&502), "not retried unless asked for: {answers:?}");
}

#[test]
fn request_fails_fast_when_no_target_is_available() {
    let nobody = closed_port();
    let proxy = TestProxy::start(forward(&[nobody]));
    let begun = std::time::Instant::now();
    let answer = proxy.get();
    assert_eq!(status(&answer), 502);
    assert_eq!(field(&answer, "proxy-status"), Some("tradewind-edge; error=connection_refused"));
    let mut rule = forward(&[nobody]);
    if let tradewind_model::rule::Action::Forward(targets) = &mut rule.action {
        targets[0].weight = 0;
    }
    let proxy = TestProxy::start(rule);
    let answer = proxy.get();
    assert_eq!(status(&answer), 503, "{answer}");
    assert!(answer.contains("error=destination_unavailable"));
    assert!(begun.elapsed() < crate::tests::test_proxy::TEST_TIMEOUT / 5);
}

#[test]
fn invalid_rule_update_keeps_previous_version() {
    let origin = Origin::start(ok);
    let mut proxy = TestProxy::start(forward(&[origin.address]));
    let mut bad = forward(&["127.0.0.1:1".parse().unwrap()]);
    bad.alternatives[0].path = Some(tradewind_model::rule::PathMatch::Regex("(".to_string()));
    assert_eq!(proxy.put("one", bad.clone()).len(), 1);
    assert_eq!(proxy.put("new", bad).len(), 1);
    assert_eq!(status(&proxy.get()), 200, "the last version serves");
    let shown = proxy.shown();
    assert!(shown.contains("rule=\"one\",target="), "and is still counted: {shown}");
    assert!(!shown.contains("rule=\"new\""));
}

#[test]
fn target_stats_are_kept_while_rule_references_target() {
    let origin = Origin::start(ok);
    let mut proxy = TestProxy::start(forward(&[origin.address]));
    assert_eq!(status(&proxy.get()), 200);
    let mut other = forward(&[origin.address]);
    other.hosts = vec![HostPattern::Exact("b".to_string())];
    proxy.put("one", other.clone());
    let samples = |proxy: &TestProxy| {
        proxy.state.latency_rows(proxy.clock.now()).iter().map(|r| r.samples).sum()
    };
    let kept: u64 = samples(&proxy);
    assert_eq!(kept, 1, "a change of the rule keeps it");
    for port in 1..200u16 {
        proxy.put("one", forward(&[std::net::SocketAddr::from(([127, 0, 0, 1], port))]));
    }
    assert!(proxy.state.known_targets() < 140, "what no rule names is let go");
    let gone: u64 = samples(&proxy);
    assert_eq!(gone, 0);
}

#[test]
fn imported_latencies_are_averaged_per_rule() {
    let at = |port: u16| std::net::SocketAddr::from(([127, 0, 0, 1], port));
    let mut proxy = TestProxy::start(forward(&[at(1), at(2)]));
    let mut other = forward(&[at(2), at(3)]);
    other.hosts = vec![HostPattern::Exact("b".to_string())];
    proxy.put("two", other);

    let now = proxy.clock.now();
    let prior = |svc_ms| Prior { net_ms: 1.0, svc_ms, err: 0.0, age: Duration::ZERO };
    let told = proxy
        .state
        .unknown_targets(now)
        .remaining(now)
        .into_iter()
        .zip([800.0, 40.0, 20.0].map(prior));
    let told: BTreeMap<_, _> = told.collect();
    assert_eq!(told.len(), 3);

    assert_eq!(proxy.state.import(&told, now), 3);
    assert!(proxy.state.unknown_targets(now).is_empty());

    let routes = proxy.state.published().load_full();
    let typical = |id: &str| {
        let route = routes.route(&RuleId::parse(id).unwrap()).unwrap();
        tradewind_balancer::samples::median_ms(&route.payload.stats.selector)
    };
    assert!((typical("one") - 420.0).abs() < 1e-6, "{}", typical("one"));
    assert!((typical("two") - 30.0).abs() < 1e-6, "{}", typical("two"));
}
