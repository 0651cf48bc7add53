//! Which requests are retried, how often, and which never are.

use std::io::Write;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use serde_json::json;
use tradewind_model::rule::{Balance, RetryOn, Rule};
use tradewind_rules::documents::document::rule_data_from_json;

use crate::tests::test_proxy::{
    Origin, TestProxy, closed_port, forward, ok, read_all, read_until, silent, status,
};

const UNAVAILABLE: &[u8] = b"HTTP/1.1 503 Service Unavailable\r\ncontent-length: 4\r\n\r\nbusy";

fn busy(_: &str, stream: &mut TcpStream) -> bool {
    stream.write_all(UNAVAILABLE).is_ok()
}

/// Retries these, over these targets, in turn.
fn retried(origins: &[SocketAddr], attempts: u32, on: &[RetryOn]) -> Rule {
    let mut rule = forward(origins);
    rule.retry.attempts = attempts;
    rule.retry.on = on.to_vec();
    // Only the test's own settings limit its retries.
    rule.retry.budget.min_per_second = 1_000;
    // A target that fails shall not be ejected meanwhile.
    rule.health.outlier.consecutive = 1_000;
    rule
}

fn request_count(origin: &Origin) -> usize {
    std::iter::from_fn(|| (!origin.is_left_alone()).then_some(())).count()
}

#[test]
fn listed_status_is_retried_on_another_target() {
    let (sick, well) = (Origin::start(busy), Origin::start(ok));
    let mut rule = retried(&[sick.address, well.address], 2, &[RetryOn::Status(503)]);
    rule.balance = Balance::RoundRobin;
    let proxy = TestProxy::start(rule);
    for _ in 0..10 {
        assert_eq!(status(&proxy.get()), 200);
    }
    let failures = request_count(&sick);
    assert!(
        proxy.shown().contains(&format!("outcome=\"failure\"}} {failures}")),
        "{}",
        proxy.shown()
    );
    assert!(failures > 0, "the fault happened");
    assert_eq!(request_count(&well), 10);
}

#[test]
fn timed_out_retry_returns_previous_response() {
    let (sick, hangs) = (Origin::start(busy), Origin::start(silent));
    let mut rule = retried(&[sick.address, hangs.address], 2, &[RetryOn::Status(503)]);
    rule.balance = Balance::First;
    rule.timeouts.request = Duration::from_millis(300);
    let proxy = TestProxy::start(rule);
    let answer = proxy.get();
    assert!(status(&answer) == 503 && answer.ends_with("busy"), "{answer}");
    assert_eq!(request_count(&hangs), 1);
}

#[test]
fn single_target_is_retried_until_it_succeeds() {
    static ASKED: AtomicUsize = AtomicUsize::new(0);
    fn third_time_lucky(head: &str, stream: &mut TcpStream) -> bool {
        if ASKED.fetch_add(1, Relaxed) < 2 { busy(head, stream) } else { ok(head, stream) }
    }
    let origin = Origin::start(third_time_lucky);
    let proxy = TestProxy::start(retried(&[origin.address], 3, &[RetryOn::Status(503)]));
    assert_eq!(status(&proxy.get()), 200);
    let connections: Vec<usize> = (0..3).map(|_| origin.next().0).collect();
    // How fast an unwanted body is taken in decides whether the next attempt finds the connection.
    assert!(connections.iter().all(|number| *number <= 2), "{connections:?}");
    assert!(origin.is_left_alone());
}

#[test]
fn retry_discards_connection_after_ambiguous_framing() {
    fn both(_: &str, stream: &mut TcpStream) -> bool {
        let answer = "HTTP/1.1 503 Service Unavailable\r\ncontent-length: 3\r\n\
                      transfer-encoding: chunked\r\n\r\n4\r\nbusy\r\n0\r\n\r\n";
        stream.write_all(answer.as_bytes()).is_ok()
    }
    let (sick, well) = (Origin::start(both), Origin::start(ok));
    let mut rule = retried(&[sick.address, well.address], 2, &[RetryOn::Status(503)]);
    rule.balance = Balance::RoundRobin;
    let proxy = TestProxy::start(rule);
    for _ in 0..10 {
        assert_eq!(status(&proxy.get()), 200);
    }
    let connections: Vec<usize> = std::iter::from_fn(|| Some(sick.soon().ok()?.0)).collect();
    assert!(connections.len() > 1, "the fault happened: {connections:?}");
    let others: Vec<usize> = (0..connections.len()).collect();
    assert_eq!(connections, others, "RFC 9112 6.3: nothing more is believed of a connection");
}

#[test]
fn exhausted_retries_return_last_response() {
    let origin = Origin::start(busy);
    let proxy = TestProxy::start(retried(&[origin.address], 3, &[RetryOn::Status(503)]));
    let answer = proxy.get();
    assert_eq!(status(&answer), 503);
    assert!(answer.ends_with("busy"), "the target's own: {answer}");
    assert!(!answer.contains("proxy-status"), "{answer}");
    assert_eq!(request_count(&origin), 3);
}

#[test]
fn non_replayable_requests_are_never_retried() {
    let origin = Origin::start(busy);
    let proxy = TestProxy::start(retried(&[origin.address], 5, &[RetryOn::Status(503)]));
    let with_body = |method: &str, length: usize| {
        let head = format!("{method} / HTTP/1.1\r\nhost: a\r\nconnection: close\r\n");
        format!("{head}content-length: {length}\r\n\r\n{}", "x".repeat(length))
    };

    for (request, asked) in [
        (with_body("POST", 0), 1),
        ("PATCH / HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n".to_owned(), 1),
        (with_body("POST", 2), 1),
        // This body is too large to be buffered for a retry.
        (with_body("PUT", 99_999), 1),
        // This body is fully buffered, so the request can be retried.
        (with_body("PUT", 2), 5),
    ] {
        let mut client = proxy.client();
        client.write_all(request.as_bytes()).unwrap();
        assert_eq!(status(&read_all(&mut client)), 503);
        assert_eq!(request_count(&origin), asked, "{}", &request[..60.min(request.len())]);
    }
}

#[test]
fn retry_on_502_or_504_covers_proxy_errors() {
    static ASKED: AtomicUsize = AtomicUsize::new(0);
    fn breaks_off(head: &str, stream: &mut TcpStream) -> bool {
        ASKED.fetch_add(1, Relaxed) > 0 && ok(head, stream)
    }
    let origin = Origin::start(breaks_off);
    let proxy = TestProxy::start(retried(&[origin.address], 2, &[RetryOn::Status(502)]));
    assert_eq!(status(&proxy.get()), 200, "it broke off the first time");
    assert_eq!(request_count(&origin), 2);
    assert!(proxy.shown().contains("outcome=\"failure\"} 1"), "{}", proxy.shown());

    let origin = Origin::start(silent);
    let mut rule = retried(&[origin.address], 3, &[RetryOn::Status(504)]);
    rule.timeouts.per_try = Duration::from_millis(300);
    let proxy = TestProxy::start(rule);
    assert_eq!(status(&proxy.get()), 504);
    let shown = proxy.shown();
    assert!(shown.contains("outcome=\"timeout\"} 3"), "each has a deadline of its own: {shown}");
}

#[test]
fn request_timeout_spans_all_retry_attempts() {
    let origin = Origin::start(silent);
    let mut rule = retried(&[origin.address], 10, &[RetryOn::Status(504)]);
    rule.timeouts.per_try = Duration::from_millis(400);
    rule.timeouts.request = Duration::from_millis(600);
    let proxy = TestProxy::start(rule);
    assert_eq!(status(&proxy.get()), 504);
    let shown = proxy.shown();
    let tried = |times: u32| shown.contains(&format!("outcome=\"timeout\"}} {times}"));
    assert!(tried(1) || tried(2), "{shown}");
}

#[test]
fn retries_are_limited_by_budget() {
    fn busy_at_root(head: &str, stream: &mut TcpStream) -> bool {
        if head.contains("/well") { ok(head, stream) } else { busy(head, stream) }
    }

    let origin = Origin::start(busy_at_root);
    let mut rule = retried(&[origin.address], 2, &[RetryOn::Status(503)]);
    rule.retry.budget.ratio = 0.2;
    rule.retry.budget.min_per_second = 0;
    rule.retry.budget.window = Duration::from_hours(1);
    let proxy = TestProxy::start(rule);

    for _ in 0..50 {
        assert_eq!(status(&proxy.get()), 503);
    }
    assert_eq!(request_count(&origin), 50, "failures earn nothing");

    for _ in 0..50 {
        let well = proxy.raw("GET /well HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n");
        assert_eq!((status(&well), status(&proxy.get())), (200, 503));
    }
    assert_eq!(request_count(&origin), 110, "a fifth of fifty successes");

    let left = proxy.state.retry_budgets(100, proxy.clock.now());
    assert_eq!(left.len(), 1);
    assert!((0.0..0.01).contains(&left[0].1), "nothing left: {}", left[0].1);
}

/// Closes a connection without responding to its second request, as if its idle timeout had just
/// expired.
fn close_on_second_request(head: &str, stream: &mut TcpStream) -> bool {
    let first = ok(head, stream);
    first && read_until(stream, "\r\n\r\n").is_none()
}

/// Asks twice; what became of the second request, for which there is a kept connection.
fn second(proxy: &TestProxy, request: &str) -> u16 {
    let ask = |head: &str| {
        status(&proxy.raw(&format!("{head} HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n")))
    };
    assert_eq!(ask("GET /first"), 200);
    ask(request)
}

#[test]
fn stale_connection_retry_respects_retry_policy() {
    let get = |change: fn(&mut Rule)| {
        let origin = Origin::start(close_on_second_request);
        let mut rule = forward(&[origin.address]);
        change(&mut rule);
        let proxy = TestProxy::start(rule);
        let status = second(&proxy, "GET /");
        let left = proxy.state.retry_budgets(100, proxy.clock.now());
        let rows = proxy.state.latency_rows(proxy.clock.now());
        assert!(status != 200 || rows[0].err == 0.0, "the target is not to blame");
        (status, left.len())
    };

    assert_eq!(get(|_| ()), (200, 1), "by default, from the budget");
    assert_eq!(get(|rule| rule.retry.attempts = 1), (502, 0), "retries are disabled");
    let without_budget = |rule: &mut Rule| {
        (rule.retry.budget.ratio, rule.retry.budget.min_per_second) = (0.0, 0);
    };
    assert_eq!(get(without_budget), (502, 0));
}

#[test]
fn post_is_not_retried_on_stale_connection() {
    let origin = Origin::start(close_on_second_request);
    let proxy = TestProxy::start(forward(&[origin.address]));

    assert_eq!(second(&proxy, "POST /"), 502, "it may have been done already");
}

#[test]
fn broken_idle_connection_fails_over_if_rule_allows() {
    let repeats_elsewhere = |request: &str, retry: serde_json::Value| {
        let (dying, well) = (Origin::start(close_on_second_request), Origin::start(ok));
        let targets = [&dying, &well].map(|it| json!({ "url": format!("http://{}", it.address) }));
        let data =
            json!({ "targets": targets, "balance": { "policy": "round_robin" }, "retry": retry });
        let proxy = TestProxy::start(rule_data_from_json("one", &data).unwrap().rule);
        assert_eq!(status(&proxy.get()), 200);
        assert_eq!(second(&proxy, request), 200, "{request} {retry}");
        request_count(&well) == 2
    };
    assert!(repeats_elsewhere("GET /", json!({})));
    assert!(repeats_elsewhere("PUT /", json!({ "on": ["502"] })));
    assert!(!repeats_elsewhere("PUT /", json!({})));
    assert!(!repeats_elsewhere("GET /", json!({ "on": ["connect_failure"] })));
}

#[test]
fn reconnecting_to_dead_target_does_not_consume_retry() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (gone, well) = (listener.local_addr().unwrap(), Origin::start(ok));
    std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        drop(listener);
        let _ = read_until(&mut stream, "\r\n\r\n");
        close_on_second_request("", &mut stream);
    });
    let proxy =
        TestProxy::start(Rule { balance: Balance::First, ..forward(&[gone, well.address]) });
    assert_eq!(second(&proxy, "DELETE /"), 200);
}

#[test]
fn dead_target_with_idle_connection_costs_one_attempt() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (gone, well) = (listener.local_addr().unwrap(), Origin::start(ok));
    std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        drop(listener);
        let _ = read_until(&mut stream, "\r\n\r\n");
        close_on_second_request("", &mut stream);
    });
    let mut rule = forward(&[gone, well.address]);
    rule.balance = Balance::First;
    let proxy = TestProxy::start(rule);
    assert_eq!(second(&proxy, "GET /"), 200, "the repeat was not sent there");
    assert_eq!(request_count(&well), 1);
}

#[test]
fn connect_failure_is_retried_on_single_target() {
    let nobody = closed_port();
    let proxy = TestProxy::start(retried(&[nobody], 4, &[RetryOn::ConnectFailure]));
    let answer = proxy.get();
    assert_eq!(status(&answer), 502, "{answer}");
    assert!(proxy.shown().contains("outcome=\"connect_error\"} 4"), "{}", proxy.shown());
}

#[test]
fn trial_request_to_ejected_target_times_out_early() {
    fn ill(head: &str, stream: &mut TcpStream) -> bool {
        match head {
            _ if head.contains("/silent") => silent(head, stream),
            _ if head.contains("/busy") => busy(head, stream),
            _ => ok(head, stream),
        }
    }

    let (first, second) = (Origin::start(ill), Origin::start(ok));
    let mut rule = retried(&[first.address, second.address], 2, &[RetryOn::Status(504)]);
    rule.balance = Balance::First;
    rule.timeouts.per_try = Duration::from_hours(1);
    rule.timeouts.request = Duration::from_hours(1);
    rule.health.outlier.consecutive = 2;
    rule.health.outlier.eject_for = Duration::from_millis(10);
    let proxy = TestProxy::start(rule);
    let get = |path: &str| {
        status(&proxy.raw(&format!("GET {path} HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n")))
    };

    assert_eq!([get("/"), get("/busy"), get("/busy")], [200, 503, 503]);
    assert_eq!(request_count(&first), 3, "its latency is known, and it is ejected");

    // Its ejection may last a moment longer.
    while first.is_left_alone() {
        assert_eq!(get("/silent"), 200);
    }
    assert!(proxy.shown().contains("outcome=\"timeout\"} 1"), "{}", proxy.shown());
}
