//! The filter `dispatch` and internal rules: a request reaches its own cell, and never another.

use std::io::Write;
use std::net::{SocketAddr, TcpStream};

use http::Request;
use serde_json::{Value, json};
use tradewind_model::reports::outcome_counts::Symptom;
use tradewind_model::rule::Rule;
use tradewind_model::samples::id;

use crate::phases::explain::explain;
use crate::routes::active::RouteTraffic;
use crate::tests::access::auth_proxy::{ANNA, AuthProxy, forward_auth};
use crate::tests::downstream::passthrough::rule;
use crate::tests::relays::health::start_prober;
use crate::tests::telemetry::access_log::Logged;
use crate::tests::test_proxy::{Origin, TestProxy, closed_port, eventually, field, ok, status};
use crate::upstream::relays::Relaying;

/// Responds with a cacheable body, which is the port of the server.
pub(super) fn named(_: &str, stream: &mut TcpStream) -> bool {
    let port = stream.local_addr().unwrap().port();
    let fields = "cache-control: public, max-age=600\r\ncontent-length: 5";
    write!(stream, "HTTP/1.1 200 OK\r\n{fields}\r\n\r\n{port:05}").is_ok()
}

pub(super) fn is_from(response: &str, origin: &Origin) -> bool {
    status(response) == 200 && response.ends_with(&format!("{:05}", origin.address.port()))
}

/// An internal rule of the rule `one`, with further settings.
pub(super) fn internal(targets: &[SocketAddr], mut data: Value) -> Rule {
    data["internal"] = json!({ "from": ["one"] });
    data["targets"] = targets.iter().map(|it| json!(format!("http://{it}"))).collect();
    rule(&data)
}

/// The rule `one`, which dispatches by `x-cell` to the rules `eu` and `us`.
fn front(own: &Origin, further: &[Value]) -> Rule {
    let rules = json!({ "eu1": "eu", "eu2": "eu", "us1": "us" });
    let mut filters = vec![json!({ "dispatch": { "by": { "header": "x-cell" }, "rules": rules } })];
    filters.extend_from_slice(further);
    rule(&json!({ "filters": filters, "targets": [format!("http://{}", own.address)] }))
}

/// Starts the rule's own target and the cells `eu` and `us`.
fn start(further: &[Value]) -> (Logged, [Origin; 3]) {
    let origins = [(); 3].map(|()| Origin::start(named));
    let mut logged = Logged::start(front(&origins[0], further));
    for (id, origin) in [("eu", &origins[1]), ("us", &origins[2])] {
        assert!(logged.proxy.put(id, internal(&[origin.address], json!({}))).is_empty());
    }
    (logged, origins)
}

pub(super) fn get(proxy: &TestProxy, fields: &str) -> String {
    proxy.raw(&format!("GET /a HTTP/1.1\r\nhost: shop\r\n{fields}connection: close\r\n\r\n"))
}

#[test]
fn value_selects_the_cell_and_nothing_else_reaches_one() {
    let (Logged { proxy, .. }, [own, eu, us]) = &start(&[]);

    for (fields, origin) in
        [("", own), ("x-cell:\r\n", own), ("x-cell: eu2\r\n", eu), ("x-cell: us1\r\n", us)]
    {
        let response = get(proxy, fields);
        assert!(is_from(&response, origin), "{fields}: {response}");
        assert_eq!(field(&response, "vary"), Some("x-cell"));
        origin.next();
    }
    for (fields, expected) in [
        ("x-cell: EU1\r\n", 404),
        ("x-cell: eu\r\n", 404),
        ("x-cell: eu1\r\nx-cell: eu1\r\n", 400),
        ("x-cell: eu1\r\nx_cell: us1\r\n", 400),
    ] {
        assert_eq!(status(&get(proxy, fields)), expected, "{fields}");
    }

    let direct = "GET / HTTP/1.1\r\nhost: internal.tradewind.invalid\r\nconnection: close\r\n\r\n";
    assert!(is_from(&proxy.raw(direct), own));
    assert!(eu.is_left_alone() && us.is_left_alone());
}

#[test]
fn unusable_cell_fails_its_requests_instead_of_passing_them_on() {
    let (mut logged, origins) = start(&[]);
    let url = format!("http://{}", origins[1].address);
    let retries = json!({ "retry": { "attempts": 4, "hedge": true } });

    for (cell, expected) in [
        (internal(&[closed_port(), closed_port()], retries), 502),
        (rule(&json!({ "match": { "hosts": ["eu.test"] }, "targets": [url] })), 503),
        (rule(&json!({ "internal": { "from": ["other"] }, "targets": [url] })), 503),
    ] {
        assert!(logged.proxy.put("eu", cell).is_empty());
        assert_eq!(status(&get(&logged.proxy, "x-cell: eu1\r\n")), expected);
    }

    assert!(origins.iter().all(Origin::is_left_alone));
}

#[test]
fn identity_selects_the_cell_whatever_the_client_sends() {
    let rules = json!({ "anna@example.com": "eu", "bob": "us" });
    let mut proxy = AuthProxy::start(&[
        json!({ "dispatch": { "by": { "identity": "remote-user" }, "rules": rules } }),
        forward_auth(json!({ "copyHeaders": ["remote-user"] })),
    ]);
    let [eu, us] = [(); 2].map(|()| Origin::start(ok));
    for (id, origin) in [("eu", &eu), ("us", &us)] {
        assert!(proxy.inner.put(id, internal(&[origin.address], json!({}))).is_empty());
    }

    assert_eq!(proxy.status("GET /", &format!("{ANNA}remote-user: bob\r\n")), 200);
    assert_eq!(field(&eu.next().1, "remote-user"), Some("anna@example.com"));
    proxy.forwarded("GET /public", "remote-user: bob\r\n");
    assert_eq!(proxy.status("GET /", "remote-user: bob\r\n"), 401);
    assert!(us.is_left_alone());
}

#[test]
fn samples_have_the_unlisted_cell_and_the_dispatched_requests() {
    let dispatch = |value: &str| {
        let by = json!({ "identity": "remote-user" });
        [
            json!({ "dispatch": { "by": by, "rules": { value: "eu" } } }),
            forward_auth(json!({ "copyHeaders": ["remote-user"] })),
        ]
    };
    let mut proxy = AuthProxy::start(&dispatch("anna@example.com"));
    let eu = Origin::start(ok);
    assert!(proxy.inner.put("eu", internal(&[eu.address], json!({}))).is_empty());
    let stats =
        proxy.inner.state.published().load().route(&id("one")).unwrap().payload.stats.clone();
    stats.counters.symptoms().take_samples(2);

    assert_eq!(proxy.status("GET /", ANNA), 200);
    proxy.set_filters(&dispatch("bob"));
    assert_eq!(proxy.status("GET /", ANNA), 503);

    eventually("both have ended", || proxy.inner.metrics.in_flight.get() == 0);
    let samples = stats.counters.symptoms().take_samples(0);
    let found = Vec::from_iter(samples.iter().map(|it| (it.symptom, it.unlisted.as_deref())));
    assert_eq!(found, [(None, None), (Some(Symptom::Failed), Some("anna@example.com"))]);
}

#[test]
fn header_that_a_site_authenticates_selects_the_cell() {
    let rules = json!({ "anna@example.com": "eu", "bob": "us" });
    let mut proxy = AuthProxy::start(&[
        json!({ "dispatch": { "by": { "header": "remote-user" }, "rules": rules } }),
    ]);
    proxy.set_site(&[forward_auth(json!({ "copyHeaders": ["remote-user"] }))]);
    let [eu, us] = [(); 2].map(|()| Origin::start(ok));
    for (id, origin) in [("eu", &eu), ("us", &us)] {
        assert!(proxy.inner.put(id, internal(&[origin.address], json!({}))).is_empty());
    }

    assert_eq!(proxy.status("GET /", &format!("{ANNA}remote-user: bob\r\n")), 200);

    assert!(proxy.target.is_left_alone());
    assert!(us.is_left_alone());
    assert_eq!(field(&eu.next().1, "remote-user"), Some("anna@example.com"));
}

#[test]
fn rule_without_targets_refuses_a_request_without_a_value() {
    let (mut logged, [_, eu, _]) = start(&[]);

    for (by, expected) in [("identity", 403), ("header", 404)] {
        let dispatch = json!({ "dispatch": { "by": { by: "x-cell" }, "rules": { "eu1": "eu" } } });
        assert!(logged.proxy.put("one", rule(&json!({ "filters": [dispatch] }))).is_empty());
        let request = Request::get("http://shop/").header("host", "shop").body(()).unwrap();

        let response = get(&logged.proxy, "");
        let explained = explain(&logged.proxy.state.published().load(), &request, None);

        assert_eq!(status(&response), expected, "{by}");
        assert_eq!(explained.verdict.status_code(), Some(expected), "{by}");
        assert_eq!(logged.take_lines(1)[0]["refused_by"], "one", "{by}");
    }

    assert!(is_from(&get(&logged.proxy, "x-cell: eu1\r\n"), &eu));
}

#[test]
fn rule_without_targets_cannot_bypass_a_protected_path() {
    let (mut logged, [own, ..]) = start(&[]);
    let dispatch =
        json!({ "dispatch": { "by": { "header": "x-cell" }, "rules": { "eu1": "eu" } } });
    assert!(logged.proxy.put("one", rule(&json!({ "filters": [dispatch] }))).is_empty());
    let admin = json!({
        "match": { "any": [{ "path": { "prefix": "/admin" } }] },
        "filters": [{ "access": { "allow": [{ "clientAddress": ["192.0.2.1"] }] } }],
        "targets": [format!("http://{}", own.address)],
    });
    assert!(logged.proxy.put("admin", rule(&admin)).is_empty());

    let head = "GET //admin HTTP/1.1\r\nhost: shop\r\nx-cell: eu1\r\nconnection: close\r\n\r\n";

    assert_eq!(status(&logged.proxy.raw(head)), 403);
}

#[test]
fn internal_auth_service_edits_only_its_own_requests() {
    let mut proxy = AuthProxy::start(&[forward_auth(json!({}))]);
    let edits = json!({ "remove": ["x-api-key"], "set": [{ "name": "x-realm", "value": "shop" }] });
    let login =
        internal(&[proxy.service.address], json!({ "filters": [{ "requestHeaders": edits }] }));
    assert!(proxy.inner.put("login", login).is_empty());

    let forwarded = proxy.forwarded("GET /public", "x-api-key: bob\r\nx_api_key: bob\r\n");

    let asked = proxy.service.next().1;
    assert!(!asked.contains("bob"), "{asked}");
    assert_eq!(field(&asked, "x-realm"), Some("shop"));
    assert_eq!(field(&forwarded, "x-api-key"), Some("bob"));
    assert_eq!(field(&forwarded, "x-realm"), None);
}

#[test]
fn header_edits_of_a_cell_follow_those_of_the_first_rule() {
    let set =
        |value: &str| json!({ "requestHeaders": { "set": [{ "name": "x-by", "value": value }] } });
    let (mut logged, [_, eu, us]) = start(&[set("front")]);
    let cell = internal(&[eu.address], json!({ "filters": [set("cell")] }));
    assert!(logged.proxy.put("eu", cell).is_empty());

    get(&logged.proxy, "x-cell: eu1\r\n");
    get(&logged.proxy, "x-cell: us1\r\n");

    assert_eq!(field(&eu.next().1, "x-by"), Some("cell"));
    assert_eq!(field(&us.next().1, "x-by"), Some("front"));
}

#[test]
fn first_rule_supplies_the_filters_and_the_cell_the_settings_of_targets() {
    let (mut logged, [_, eu, _]) = start(&[
        json!({ "rewrite": { "pathTemplate": "/v1{path}" } }),
        json!({ "requestHeaders": { "set": [{ "name": "x-front", "value": "1" }] } }),
        json!({ "responseHeaders": { "set": [{ "name": "x-back", "value": "1" }] } }),
    ]);
    let cell = json!({
        "internal": { "from": ["one"] },
        "hostHeader": "target",
        "targets": [{ "url": format!("http://{}", eu.address), "group": "a" }],
        "filters": [{ "groupHeaders": { "group": "a", "set": [{ "name": "x-group", "value": "a" }] } }],
    });
    assert!(logged.proxy.put("eu", rule(&cell)).is_empty());

    assert_eq!(field(&get(&logged.proxy, "x-cell: eu1\r\n"), "x-back"), Some("1"));

    let head = eu.next().1;
    assert!(head.starts_with("GET /v1/a "), "{head}");
    let sent = ["x-front", "x-group", "host"].map(|name| field(&head, name).unwrap());
    assert_eq!(sent, ["1", "a", &eu.address.to_string()]);
}

#[test]
fn cache_keeps_the_responses_of_each_value_and_cell_apart() {
    let (mut logged, [own, eu, us]) = start(&[json!({ "cache": {} })]);
    let requests =
        [("", &own), ("x-cell: eu1\r\n", &eu), ("x-cell: eu2\r\n", &eu), ("x-cell: us1\r\n", &us)];

    for is_hit in [false, true] {
        for (fields, origin) in requests {
            let response = get(&logged.proxy, fields);
            assert!(is_from(&response, origin), "{fields}: {response}");
            assert_eq!(origin.is_left_alone(), is_hit, "{fields}");
        }
    }

    assert!(logged.proxy.put("eu", internal(&[us.address], json!({}))).is_empty());
    assert!(is_from(&get(&logged.proxy, "x-cell: eu1\r\n"), &us));
}

#[test]
fn mirror_of_a_site_does_not_copy_requests_to_a_cell() {
    let (mut logged, [_, eu, us]) = start(&[]);
    let cell = json!({ "internal": { "from": ["one", "site"] }, "targets": [format!("http://{}", us.address)] });
    assert!(logged.proxy.put("us", rule(&cell)).is_empty());
    let site = json!({ "site": {}, "filters": [{ "mirror": { "rule": "us" } }] });
    assert!(logged.proxy.put("site", rule(&site)).is_empty());

    assert!(is_from(&get(&logged.proxy, "x-cell: eu1\r\n"), &eu));

    assert!(logged.proxy.shown().contains("{rule=\"us\",result=\"no_rule\"} 1"));
    assert!(us.is_left_alone());
}

#[test]
fn mirror_and_auth_service_can_be_internal_only_to_their_rule() {
    let [own, used] = [(); 2].map(|()| Origin::start(ok));
    let using = |filter: &Value| {
        rule(&json!({ "filters": [filter], "targets": [format!("http://{}", own.address)] }))
    };
    let mirror = json!({ "mirror": { "rule": "used" } });
    let auth = json!({ "forwardAuth": { "rule": "used", "path": "/" } });

    for (filter, refused_with) in [(mirror, 200), (auth, 503)] {
        let mut proxy = TestProxy::start(using(&filter));
        assert!(proxy.put("used", internal(&[used.address], json!({}))).is_empty());
        let other = Rule {
            hosts: rule(&json!({ "match": { "hosts": ["shop"] }, "respond": {} })).hosts,
            ..using(&filter)
        };
        assert!(proxy.put("other", other).is_empty());

        assert_eq!(status(&get(&proxy, "")), refused_with);
        assert_eq!(status(&proxy.get()), 200);

        assert_ne!(field(&used.next().1, "x-forwarded-host"), Some("shop"));
        assert!(used.is_left_alone());
    }
}

#[test]
fn failure_counts_for_the_cell_and_for_rollouts_of_the_first_rule() {
    let (mut logged, _origins) = start(&[]);
    assert!(logged.proxy.put("eu", internal(&[closed_port()], json!({}))).is_empty());

    for cell in ["eu1", "gone"] {
        get(&logged.proxy, &format!("x-cell: {cell}\r\n"));
    }

    let lines = logged.take_lines(2);
    assert_eq!([&lines[0]["rule"], &lines[0]["internal_rule"]], ["one", "eu"]);
    assert_eq!([&lines[1]["refusal"], &lines[1]["filter"]], ["access", "dispatch"]);
    let routes = logged.proxy.state.published().load_full();
    let [front, cell] = ["one", "eu"].map(|name| routes.route(&id(name)).unwrap());
    let failed = [front, cell].map(|it| it.payload.stats.counters.outcomes()[Symptom::Failed]);
    assert_eq!(failed, [0, 1]);
    assert_eq!(front.observed().outcomes[Symptom::Failed], 1);
    let delegated = front.payload.stats.counters.delegated();
    assert_eq!(delegated.take().unwrap().outcomes[Symptom::Failed], 1);
    assert_eq!(delegated.take(), None);
    assert!(logged.proxy.shown().contains("tradewind_dispatched_requests_total{rule=\"one\"} 1"));
}

#[test]
fn explain_names_the_cell_or_why_there_is_none() {
    let (logged, [_, eu, _]) = start(&[json!({ "cache": {} })]);
    let routes = logged.proxy.state.published().load_full();
    let explained = |cell: &str| {
        let request = Request::get("http://shop/").header("host", "shop").header("x-cell", cell);
        explain(&routes, &request.body(()).unwrap(), None)
    };

    let found = explained("eu1");
    assert_eq!((&found.rule, &found.internal_rule), (&Some(id("one")), &Some(id("eu"))));
    assert!(found.verdict.step.text.ends_with(&eu.address.to_string()));
    assert_eq!(explained("gone").verdict.status_code(), Some(404));
}

#[test]
fn health_check_of_an_internal_rule_names_the_target_as_its_host() {
    let (mut logged, [_, eu, _]) = start(&[]);
    let health = json!({ "health": { "active": { "path": "/up" } } });

    assert!(logged.proxy.put("eu", internal(&[eu.address], health)).is_empty());
    let _prober = start_prober(&mut logged.proxy, Relaying::default());

    let head = eu.next().1;
    assert!(head.starts_with("GET /up "), "{head}");
    assert_eq!(field(&head, "host"), Some(eu.address.to_string().as_str()));
}

#[test]
fn cell_inherits_the_timeouts_and_the_concurrency_limit_of_the_matched_rule() {
    let [own, cell] = [Origin::start(named), Origin::start(|_, _| true)];
    let dispatch =
        json!({ "dispatch": { "by": { "header": "x-cell" }, "rules": { "eu1": "eu" } } });
    let data = |timeout: &str| {
        let targets = [format!("http://{}", own.address)];
        let (timeouts, limits) = (json!({ "request": timeout }), json!({ "maxInFlight": 1 }));
        json!({ "filters": [dispatch], "targets": targets, "timeouts": timeouts, "limits": limits })
    };
    let mut proxy = TestProxy::start(rule(&data("100ms")));
    assert!(proxy.put("eu", internal(&[cell.address], json!({}))).is_empty());
    assert_eq!(status(&get(&proxy, "x-cell: eu1\r\n")), 504);

    assert!(proxy.put("one", rule(&data("60s"))).is_empty());
    while cell.soon().is_ok() {}
    let mut waiting = proxy.client();
    waiting.write_all(b"GET / HTTP/1.1\r\nhost: shop\r\nx-cell: eu1\r\n\r\n").unwrap();
    cell.next();
    assert_eq!(status(&get(&proxy, "")), 503);
}
