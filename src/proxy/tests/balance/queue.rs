//! `limits.queue` and `rateLimit.inFlight`: which requests wait, go next or are refused.

use std::io::Write;
use std::net::{SocketAddr, TcpStream};

use serde_json::{Value, json};
use tradewind_model::reports::outcome_counts::Symptom;
use tradewind_model::rule::Rule;
use tradewind_model::samples::id;

use crate::tests::downstream::passthrough::rule;
use crate::tests::telemetry::access_log::Logged;
use crate::tests::test_proxy::{
    Origin, TestProxy, eventually, field, ok, read_until, silent, status,
};

/// A rule whose targets take one request each, and whose tenants are named by `x-org`.
fn queued(targets: &[SocketAddr], queue: &str) -> Rule {
    let targets = targets.iter().map(|it| json!({ "url": format!("http://{it}"), "capacity": 1 }));
    rule(&json!({
        "filters": [{ "tenant": { "header": "x-org" } }],
        "limits": { "queue": queue },
        "targets": Value::from_iter(targets),
    }))
}

/// Responds with a head, and leaves the body open.
fn endless(_: &str, stream: &mut TcpStream) -> bool {
    stream.write_all(b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n").is_ok()
}

/// Sends a request, which stays open until its connection is dropped.
fn send(proxy: &TestProxy, tenant: &str) -> TcpStream {
    let mut client = proxy.client();
    write!(client, "GET / HTTP/1.1\r\nhost: a\r\nx-org: {tenant}\r\n\r\n").unwrap();
    client
}

fn head(client: &mut TcpStream) -> String {
    read_until(client, "\r\n\r\n").unwrap()
}

fn until_waiting(proxy: &TestProxy, count: u16) {
    eventually("the requests wait", || proxy.state.waiting_requests(1) == [(id("one"), count)]);
}

#[test]
fn free_slot_goes_to_the_tenant_with_the_fewest_open_requests() {
    let origins = [Origin::start(endless), Origin::start(endless)];
    let proxy = TestProxy::start(queued(&origins.each_ref().map(|it| it.address), "1m"));
    let [mut first, mut second] = [(); 2].map(|()| send(&proxy, "noisy"));
    assert_eq!([&mut first, &mut second].map(|it| status(&head(it))), [200, 200]);
    let mut noisy = send(&proxy, "noisy");
    until_waiting(&proxy, 1);
    let mut small = send(&proxy, "small");
    until_waiting(&proxy, 2);

    drop(first);
    assert_eq!(status(&head(&mut small)), 200);
    until_waiting(&proxy, 1);
    drop(small);

    assert_eq!(status(&head(&mut noisy)), 200);
}

#[test]
fn queue_timeout_is_a_failure_only_for_a_tenant_without_a_slot() {
    let origin = Origin::start(silent);
    let logged = Logged::start(queued(&[origin.address], "50ms"));
    let _open = send(&logged.proxy, "noisy");
    origin.next();

    for (tenant, cause) in [("noisy", "fair_share"), ("small", "concurrency_limit")] {
        let response = head(&mut send(&logged.proxy, tenant));

        assert_eq!((status(&response), field(&response, "retry-after")), (503, Some("1")));
        let line = logged.take_lines(1).remove(0);
        assert_eq!([&line["refusal"], &line["refused_by"]], [cause, "one"]);
        assert!(line["queued_ms"].as_f64() >= Some(50.0), "{line}");
    }

    assert!(origin.is_left_alone());
    let routes = logged.proxy.state.published().load_full();
    let outcomes = routes.route(&id("one")).unwrap().payload.stats.counters.outcomes();
    assert_eq!([outcomes[Symptom::Refused], outcomes[Symptom::Failed]], [1, 1]);
}

#[test]
fn tenant_is_not_blamed_for_a_target_that_fails() {
    fn fails_first(head: &str, stream: &mut TcpStream) -> bool {
        let failed = b"HTTP/1.1 503 Unavailable\r\ncontent-length: 0\r\n\r\n";
        field(head, "x-org") != Some("first") || stream.write_all(failed).is_ok()
    }
    let origin = Origin::start(fails_first);
    let logged = Logged::start(queued(&[origin.address], "50ms"));
    assert_eq!(status(&head(&mut send(&logged.proxy, "first"))), 503);
    logged.take_lines(1);
    let _open = send(&logged.proxy, "acme");
    while field(&origin.next().1, "x-org") != Some("acme") {}

    assert_eq!(status(&head(&mut send(&logged.proxy, "acme"))), 503);

    assert_eq!(logged.take_lines(1)[0]["refusal"], "concurrency_limit");
}

#[test]
fn request_of_a_departed_client_is_never_sent() {
    let origin = Origin::start(silent);
    let proxy = TestProxy::start(queued(&[origin.address], "1m"));
    let open = send(&proxy, "first");
    origin.next();

    for length in [2, 160_000] {
        let mut departed = proxy.client();
        let body = "x".repeat(length);
        write!(departed, "POST / HTTP/1.1\r\nhost: a\r\ncontent-length: {length}\r\n\r\n{body}")
            .unwrap();
        until_waiting(&proxy, 1);
        drop(departed);
        until_waiting(&proxy, 0);
    }
    drop(open);

    let _last = send(&proxy, "last");
    assert_eq!(field(&origin.next().1, "x-org"), Some("last"));
}

#[test]
fn waiting_request_goes_to_a_target_that_is_added() {
    let (full, added) = (Origin::start(silent), Origin::start(ok));
    let mut proxy = TestProxy::start(queued(&[full.address], "1m"));
    let _open = send(&proxy, "a");
    full.next();
    let mut waiting = send(&proxy, "a");
    until_waiting(&proxy, 1);

    assert!(proxy.put("one", queued(&[full.address, added.address], "1m")).is_empty());

    assert_eq!(status(&head(&mut waiting)), 200);
    assert!(full.is_left_alone());
}

#[test]
fn client_over_its_concurrent_requests_gets_429_until_one_ends() {
    let origin = Origin::start(endless);
    let limited = |most: u32| {
        let by_org = json!({ "header": "x-org" });
        let filters =
            [json!({ "inFlight": most, "key": by_org }), json!({ "rate": "3/day", "key": by_org })];
        let filters = filters.map(|limit| json!({ "rateLimit": limit }));
        rule(&json!({ "filters": filters, "targets": [format!("http://{}", origin.address)] }))
    };
    let mut proxy = TestProxy::start(limited(2));
    let mut open = [(); 2].map(|()| send(&proxy, "noisy"));
    assert_eq!(open.each_mut().map(|it| status(&head(it))), [200, 200]);
    assert!(proxy.put("one", limited(1)).is_empty());

    let refused = head(&mut send(&proxy, "noisy"));

    assert_eq!((status(&refused), field(&refused, "retry-after")), (429, Some("1")));
    assert_eq!(status(&head(&mut send(&proxy, "small"))), 200);
    drop(open);
    eventually("all have ended", || proxy.metrics.in_flight.get() == 0);
    assert_eq!(status(&head(&mut send(&proxy, "noisy"))), 200, "a refusal uses up no rate");
}
