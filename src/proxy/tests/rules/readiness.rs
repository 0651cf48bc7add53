//! The `ready` rule as health checkers see it, and the end of kept connections during a drain.

use std::assert_matches;
use std::io::Write;
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use rustls::{ClientConnection, StreamOwned};
use serde_json::{Value, json};
use tradewind_model::ids::RuleId;
use tradewind_model::moment::{Moment, WallTime};
use tradewind_model::readiness::NotReadyCause;
use tradewind_model::rule::Rule;
use tradewind_rules::documents::document::rule_data_from_json;

use crate::exchange::bounds::Bounds;
use crate::routes::readiness::ReadinessWatch;
use crate::routes::table::RouteChange;
use crate::tests::downstream::tls::TestCertificates;
use crate::tests::downstream::{http2, http3};
use crate::tests::test_proxy::{
    Origin, Setup, TEST_TIMEOUT, TestProxy, closed_port, eventually, field, forward, ok, read_all,
    read_until, status, with_runtime,
};
use crate::upstream::relays::Relaying;

fn rule(data: &Value) -> Rule {
    rule_data_from_json("one", data).unwrap_or_else(|problems| panic!("{problems}")).rule
}

fn ready(rules: &[&str]) -> Rule {
    rule(
        &json!({ "match": { "any": [{ "path": { "exact": "/ready" } }] }, "ready": { "rules": rules } }),
    )
}

fn put_drain(proxy: &mut TestProxy, region: &str) {
    let id = format!("tradewind.drain.{region}");
    let drain = rule_data_from_json(&id, &json!({ "drain": { "region": region } })).unwrap();
    assert!(proxy.put(&id, drain.rule).is_empty());
}

fn remove(proxy: &mut TestProxy, id: &str) {
    let id = RuleId::parse(id).unwrap();
    proxy.state.apply(vec![RouteChange { id, version: None, rule: None, created: WallTime(0) }]);
    proxy.state.publish();
}

fn get(proxy: &TestProxy, host: &str, path: &str) -> String {
    proxy.raw(&format!("GET {path} HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n\r\n"))
}

/// The status and the word with which the proxy answers a check.
fn check(proxy: &TestProxy) -> (u16, String) {
    let answer = get(proxy, "shop.example", "/ready");
    (status(&answer), answer.split("\r\n\r\n").nth(1).unwrap_or_default().trim().to_owned())
}

fn update(proxy: &TestProxy, watch: &mut ReadinessWatch, now: Moment) {
    let routes = proxy.state.published().load_full();
    watch.update(&routes.readiness, &routes, now);
}

/// Makes the node drain, and lets its `ready` rule report that if it is to have one.
fn drain_node(proxy: &mut TestProxy, has_ready_rule: bool) {
    if has_ready_rule {
        proxy.put("ready", ready(&[]));
    }
    proxy.state.published().load().readiness.set_node_check(|| Some(NotReadyCause::Draining));
    update(proxy, &mut ReadinessWatch::default(), proxy.clock.now());
}

fn immediate_drain() -> Bounds {
    Bounds { drain_spread: Duration::ZERO, ..Bounds::default() }
}

#[test]
fn readiness_probe_needs_no_host_and_is_not_counted() {
    let proxy = TestProxy::start(ready(&[]));
    for (request, body) in [
        ("GET /ready HTTP/1.0\r\n\r\n", "ready\n"),
        ("OPTIONS /ready HTTP/1.0\r\n\r\n", "ready\n"),
        ("OPTIONS /ready HTTP/1.0\r\nmax-forwards: 0\r\n\r\n", "ready\n"),
        ("HEAD /ready HTTP/1.0\r\n\r\n", ""),
        ("GET /%72eady?a=b HTTP/1.1\r\nhost: 10.0.0.1:80\r\nconnection: close\r\n\r\n", "ready\n"),
    ] {
        let answer = proxy.raw(request);
        assert_eq!((status(&answer), field(&answer, "cache-control")), (200, Some("no-store")));
        assert!(answer.ends_with(&format!("\r\n\r\n{body}")), "{answer}");
    }
    assert_eq!(proxy.metrics.answered(), 0);
    assert_eq!(status(&get(&proxy, "a", "/other")), 404, "a path of the same length");
    assert_eq!(proxy.metrics.answered(), 1);
}

#[test]
fn readiness_probe_skips_all_filters_except_access() {
    let hosts = json!({ "hosts": ["shop.example"] });
    let mut proxy =
        TestProxy::start(rule(&json!({ "match": hosts, "respond": { "status": 404 } })));
    proxy.put("ready", ready(&[]));
    assert_eq!(check(&proxy), (200, "ready".into()), "before a rule for the exact host");

    let cached = json!({ "set": [{ "name": "cache-control", "value": "max-age=60" }] });
    for filter in [
        json!({ "redirect": { "scheme": "https" } }),
        json!({ "basicAuth": { "usersFile": "staff" } }),
        json!({ "rateLimit": { "rate": "1/h", "burst": 1 } }),
        json!({ "responseHeaders": cached }),
    ] {
        proxy.put("site", rule(&json!({ "match": hosts, "site": {}, "filters": [filter] })));
        for _ in 0..3 {
            let answer = get(&proxy, "shop.example", "/ready");
            let seen = (status(&answer), field(&answer, "cache-control"));
            assert_eq!(seen, (200, Some("no-store")), "{filter}");
        }
    }

    proxy.put("closed", rule(&json!({ "match": hosts, "maintenance": {} })));
    assert_eq!((check(&proxy).0, status(&get(&proxy, "shop.example", "/"))), (200, 503));

    let deny = json!({ "access": { "deny": [{ "clientAddress": ["127.0.0.0/8"] }] } });
    proxy.put("site", rule(&json!({ "match": hosts, "site": {}, "filters": [deny] })));
    assert_eq!(check(&proxy).0, 403);

    remove(&mut proxy, "ready");
    assert_eq!(check(&proxy).0, 503, "maintenance takes the path again");
}

#[test]
fn node_stays_ready_while_shedding_load() {
    let setup = Setup::default();
    setup.shedding.memory_is_short(true);
    let proxy = TestProxy::set_up(ready(&[]), setup);
    assert_eq!(check(&proxy), (200, "ready".into()));
    assert_eq!(status(&get(&proxy, "a", "/other")), 503);
    assert_eq!(proxy.metrics.shed.load(Relaxed), 1);
}

#[test]
fn readiness_probe_never_gets_421() {
    let tls_files = TestCertificates::new();
    let certificates = Some(tls_files.certificates.clone());
    let proxy = TestProxy::set_up(ready(&[]), Setup { certificates, ..Setup::default() });
    let mut config = (*tls_files.client(&[])).clone();
    config.enable_sni = false;
    for (path, expected) in [("/ready", 200), ("/other", 421)] {
        let name = "first.example".try_into().unwrap();
        let connection = ClientConnection::new(Arc::new(config.clone()), name).unwrap();
        let mut stream = StreamOwned::new(connection, proxy.client());
        write!(stream, "GET {path} HTTP/1.1\r\nhost: blog.example\r\n\r\n").unwrap();
        assert_eq!(status(&read_until(&mut stream, "\r\n\r\n").unwrap()), expected);
    }
}

#[test]
fn readiness_follows_health_checks_of_listed_rules() {
    let target = |weight| json!({ "url": format!("http://{}", closed_port()), "weight": weight });
    let health = json!({ "active": { "tcp": true } });
    let mut proxy = TestProxy::start(ready(&["shop", "absent", "unchecked"]));
    proxy.put("unchecked", forward(&[closed_port()]));
    proxy.put(
        "shop",
        rule(&json!({ "targets": [target(1), target(1), target(0)], "health": health })),
    );
    let routes = proxy.state.published().load_full();
    let upstreams = &routes.route(&RuleId::parse("shop").unwrap()).unwrap().payload.upstreams;
    let mut watch = ReadinessWatch::default();

    for (second, healthy, word) in [
        (0, [true, true, true], "ready"),
        (10, [false, true, true], "ready"),
        (20, [false, false, true], "ready"),
        (24, [false, false, true], "ready"),
        (25, [false, false, true], "no_target"),
        (30, [true, false, true], "no_target"),
        (39, [true, false, true], "no_target"),
        (40, [true, false, true], "ready"),
        (50, [false, false, false], "ready"),
        (55, [false, false, false], "no_target"),
    ] {
        for (upstream, healthy) in upstreams.iter().zip(healthy) {
            let check = upstream.check.as_ref().unwrap();
            check.record(healthy);
            check.record(healthy);
        }
        update(&proxy, &mut watch, Moment::START + Duration::from_secs(second));

        assert_eq!(check(&proxy).1, word, "after {second} s");
    }
    assert_eq!(routes.readiness.draining_since(), None, "only a drain ends connections");

    remove(&mut proxy, "shop");
    update(&proxy, &mut watch, Moment::START + Duration::from_secs(56));
    assert_eq!(check(&proxy).0, 200, "a deleted rule fails nothing");
}

#[test]
fn pending_health_check_fails_readiness_only_at_startup() {
    let checked = || {
        let target = json!({ "url": format!("http://{}", closed_port()) });
        rule(&json!({ "targets": [target], "health": { "active": { "tcp": true } } }))
    };

    for (has_started, word) in [(true, "no_target"), (false, "ready")] {
        let (mut proxy, mut watch) =
            (TestProxy::start(ready(&["shop", "blog"])), Default::default());
        proxy.put("shop", checked());
        let routes = proxy.state.published().load_full();
        if has_started {
            routes.readiness.set_starting();
        }

        assert_eq!(check(&proxy).1, word, "before the first update");
        update(&proxy, &mut watch, Moment::START);
        assert_eq!(check(&proxy).1, word);

        let shop = routes.route(&RuleId::parse("shop").unwrap()).unwrap();
        shop.payload.upstreams[0].check.as_ref().unwrap().record(true);
        proxy.put("blog", checked());
        update(&proxy, &mut watch, Moment::START);
        assert_eq!(check(&proxy).1, "ready", "shop is usable, and blog came after the start");
    }
}

/// Sends a request on a kept connection, and returns whether the response ends it.
fn response_closes_connection(client: &mut TcpStream) -> bool {
    client.write_all(b"GET / HTTP/1.1\r\nhost: a\r\n\r\n").unwrap();
    let answer = read_until(client, "\r\n\r\nok").unwrap();
    assert_eq!(status(&answer), 200);
    field(&answer, "connection") == Some("close")
}

#[test]
fn region_drain_fails_readiness_and_closes_connections() {
    let origin = Origin::start(ok);
    let relaying = Relaying { region: "SIN".into(), ..Relaying::default() };
    let setup = Setup { relaying, bounds: immediate_drain(), ..Setup::default() };
    let (mut proxy, mut watch) =
        (TestProxy::set_up(forward(&[origin.address]), setup), Default::default());
    proxy.put("ready", ready(&[]));
    let mut client = proxy.client();
    put_drain(&mut proxy, "fra");
    update(&proxy, &mut watch, proxy.clock.now());
    assert!(check(&proxy).0 == 200 && !response_closes_connection(&mut client));
    put_drain(&mut proxy, "sin");
    assert_eq!(check(&proxy), (503, "drained".into()));
    update(&proxy, &mut watch, proxy.clock.now());
    assert!(response_closes_connection(&mut client));
    assert_eq!(read_all(&mut client), "");
    remove(&mut proxy, "tradewind.drain.sin");
    update(&proxy, &mut watch, proxy.clock.now());
    assert!(check(&proxy).0 == 200 && !response_closes_connection(&mut proxy.client()));
}

#[test]
fn drain_closes_connection_only_when_due_with_ready_rule() {
    let origin = Origin::start(ok);
    let never = Bounds { drain_spread: Duration::from_secs(1 << 32), ..Bounds::default() };
    for (bounds, has_ready_rule, expected) in
        [(immediate_drain(), true, true), (immediate_drain(), false, false), (never, true, false)]
    {
        let mut proxy = TestProxy::within(forward(&[origin.address]), bounds);
        drain_node(&mut proxy, has_ready_rule);
        assert_eq!(response_closes_connection(&mut proxy.client()), expected);
    }
}

/// An origin whose response to `/stream` ends only after it has answered `/last`.
fn streaming<const TEST: usize>(head: &str, stream: &mut TcpStream) -> bool {
    static ENDED: [AtomicBool; 2] = [const { AtomicBool::new(false) }; 2];
    if !head.starts_with("GET /stream") {
        ENDED[TEST].fetch_or(head.starts_with("GET /last"), Relaxed);
        return ok(head, stream);
    }
    stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\no").unwrap();
    eventually("the test ends the stream", || ENDED[TEST].load(Relaxed));
    stream.write_all(b"k").is_ok()
}

fn end_stream(origin: &Origin) {
    let mut client = TcpStream::connect(origin.address).unwrap();
    client.write_all(b"GET /last HTTP/1.1\r\n\r\n").unwrap();
    read_until(&mut client, "ok").unwrap();
}

#[test]
fn drain_sends_http2_goaway_and_finishes_open_stream() {
    let origin = Origin::start(streaming::<0>);
    let mut proxy = TestProxy::within(forward(&[origin.address]), immediate_drain());

    with_runtime(async {
        let sender = http2::connect(&proxy, &h2::client::Builder::new()).await;
        let stream = http2::ask(&sender, http2::get("http://a/stream")).await.unwrap();

        drain_node(&mut proxy, true);
        let until_refused = async {
            loop {
                match http2::ask(&sender, http2::get("http://a/")).await {
                    Ok(response) => {
                        assert_eq!(http2::whole(response.into_body()).await.unwrap().0, "ok");
                    }
                    Err(error) => return error,
                }
            }
        };
        let error = tokio::time::timeout(TEST_TIMEOUT, until_refused).await.unwrap();

        assert!(error.is_go_away() && error.reason() == Some(h2::Reason::NO_ERROR), "{error}");

        end_stream(&origin);
        assert_eq!(http2::whole(stream.into_body()).await.unwrap().0, "ok");
    });
}

#[test]
fn drain_sends_http3_goaway_and_finishes_open_stream() {
    let (origin, tls_files) = (Origin::start(streaming::<1>), TestCertificates::new());
    let mut proxy = http3::proxy_with_limits(&origin, &tls_files, 1, immediate_drain());

    with_runtime(async {
        let client = http3::Client::connect(&tls_files, proxy.handle.addresses()[0]).await;
        let stream = client.ask(http3::get("https://shop.example/stream"), b"");

        let drain = async {
            while origin.soon().is_err() {
                tokio::task::yield_now().await;
            }
            drain_node(&mut proxy, true);
            let error = loop {
                match client.ask(http3::get("https://shop.example/"), b"").await {
                    Ok((_, body, _)) => assert_eq!(body, b"ok"),
                    Err(error) => break error,
                }
            };
            assert_matches!(error, h3::error::StreamError::RemoteClosing { .. }, "{error}");
            end_stream(&origin);
        };

        let (streamed, ()) = tokio::join!(stream, drain);
        assert_eq!(streamed.unwrap().1, b"ok");
        tokio::time::timeout(TEST_TIMEOUT, client.connection.closed()).await.unwrap();
    });
}
