//! Sticky cookies in real responses, and the ways on which a left-out target might be reached.

use std::io::Write;
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;

use serde_json::{Value, json};
use tradewind_model::ids::ClusterId;
use tradewind_model::network::Network;
use tradewind_model::rule::Rule;
use tradewind_rules::documents::document::rule_data_from_json;

use crate::tests::access::auth_proxy::forward_auth;
use crate::tests::messages::tunnels::{ASK, shouting};
use crate::tests::relays::requests::{address, first, relay};
use crate::tests::telemetry::access_log::Logged;
use crate::tests::test_proxy::{Origin, Setup, TestProxy, closed_port, field, read_until, status};
use crate::upstream::relays::Relaying;

/// Says its port, sets a cookie of its own, and lets every cache store the response.
fn named(_: &str, stream: &mut TcpStream) -> bool {
    let port = stream.local_addr().unwrap().port();
    let head = format!(
        "HTTP/1.1 200 OK\r\nx-port: {port}\r\nset-cookie: own=1\r\n\
         cache-control: public, max-age=5, s-maxage=60\r\ncontent-length: 0\r\n\r\n"
    );
    stream.write_all(head.as_bytes()).is_ok()
}

fn target(at: SocketAddr, mut more: Value) -> Value {
    more["url"] = json!(format!("http://{at}"));
    more
}

fn rule(data: &Value) -> Rule {
    rule_data_from_json("one", data).unwrap_or_else(|problems| panic!("{problems}")).rule
}

fn sticky(targets: &[Value]) -> Rule {
    let balance = json!({ "policy": "first", "sticky": { "cookie": "at" } });
    rule(&json!({ "targets": targets, "balance": balance }))
}

fn in_fra(rule: Rule) -> TestProxy {
    let relaying = Relaying { region: "fra".into(), ..Relaying::default() };
    TestProxy::set_up(rule, Setup { relaying, ..Setup::default() })
}

fn get(proxy: &TestProxy, fields: &str) -> String {
    proxy.raw(&format!("GET / HTTP/1.1\r\nhost: a\r\nconnection: close\r\n{fields}\r\n"))
}

fn port(response: &str) -> u16 {
    field(response, "x-port").unwrap_or_else(|| panic!("{response}")).parse().unwrap()
}

/// The value of the `Set-Cookie` field for the sticky cookie.
fn set_cookie(response: &str) -> Option<&str> {
    response
        .lines()
        .filter_map(|line| line.strip_prefix("set-cookie: "))
        .find(|it| it.starts_with("at="))
}

/// The field with which a browser returns that cookie.
fn cookie(response: &str) -> String {
    format!("cookie: own=1; {}\r\n", set_cookie(response).unwrap().split(';').next().unwrap())
}

#[test]
fn response_that_sets_sticky_cookie_is_private() {
    let origin = Origin::start(named);
    let trusted_proxies = vec![Network::parse("127.0.0.0/8").unwrap()];
    let rule = sticky(&[target(origin.address, json!({}))]);
    let proxy = TestProxy::set_up(rule, Setup { trusted_proxies, ..Setup::default() });
    let new = get(&proxy, "");
    assert!(set_cookie(&new).unwrap().ends_with("; Path=/; HttpOnly; SameSite=Lax"), "{new}");
    assert!(new.contains("set-cookie: own=1\r\n"), "{new}");
    assert_eq!(field(&new, "cache-control"), Some("private, max-age=5"));
    let kept = get(&proxy, &cookie(&new));
    assert_eq!(set_cookie(&kept), None);
    assert_eq!(field(&kept, "cache-control"), Some("public, max-age=5, s-maxage=60"));
    let secure = get(&proxy, "x-forwarded-for: 10.0.0.1\r\nx-forwarded-proto: https\r\n");
    assert!(set_cookie(&secure).unwrap().ends_with("; Secure"), "{secure}");
}

#[test]
fn sticky_session_outcome_is_logged_and_counted() {
    let origins = [Origin::start(named), Origin::start(named)];
    let [a, b] = origins.each_ref().map(|origin| target(origin.address, json!({})));
    let mut logged = Logged::start(sticky(&[target(closed_port(), json!({})), b.clone()]));
    let mut results = Vec::new();
    let mut visit = |logged: &mut Logged, fields: &str| {
        let response = get(&logged.proxy, fields);
        results.push(logged.take_lines(1)[0]["sticky"].clone());
        response
    };

    let at_b = cookie(&visit(&mut logged, "cookie: at=unreadable\r\n"));
    logged.proxy.put("one", sticky(&[a.clone(), b]));
    assert_eq!(port(&visit(&mut logged, &at_b)), origins[1].address.port());

    logged.proxy.put("one", sticky(&[a]));
    assert_ne!(cookie(&visit(&mut logged, &at_b)), at_b);

    logged.proxy.put("one", sticky(&[target(closed_port(), json!({}))]));
    let failed = visit(&mut logged, "");
    assert_eq!((status(&failed), set_cookie(&failed)), (502, None));

    assert_eq!(Value::from(results), json!(["new", "kept", "moved", null]));
    for result in ["new", "kept", "moved"] {
        let line = format!("tradewind_sticky_requests_total{{result=\"{result}\"}} 1\n");
        assert!(logged.proxy.shown().contains(&line), "{line}");
    }
}

#[test]
fn sticky_cookie_is_not_stored_in_cache() {
    let origin = Origin::start(|_, stream| {
        let head = "HTTP/1.1 200 OK\r\ncache-control: public, max-age=600\r\ncontent-length: 2";
        write!(stream, "{head}\r\n\r\nok").is_ok()
    });
    let targets = [target(origin.address, json!({}))];
    let balance = json!({ "sticky": { "cookie": "at" } });
    let data = json!({ "targets": targets, "balance": balance, "filters": [{ "cache": {} }] });
    let proxy = TestProxy::start(rule(&data));
    let miss = get(&proxy, "");
    assert!(set_cookie(&miss).is_some(), "{miss}");
    assert_eq!(field(&miss, "cache-control"), Some("private, max-age=600"));
    origin.next();
    let hit = get(&proxy, "");
    assert!(origin.is_left_alone() && set_cookie(&hit).is_none(), "{hit}");
    assert_eq!(field(&hit, "cache-control"), Some("public, max-age=600"));
}

#[test]
fn websocket_upgrade_response_sets_sticky_cookie() {
    let origin = Origin::start(shouting);
    let proxy = TestProxy::start(sticky(&[target(origin.address, json!({}))]));
    let mut client = proxy.client();
    client.write_all(ASK.as_bytes()).unwrap();
    let head = read_until(&mut client, "\r\n\r\n").unwrap();
    assert!(status(&head) == 101 && set_cookie(&head).is_some(), "{head}");
}

#[test]
fn sticky_cookie_value_depends_on_fleet_id() {
    let origin = Origin::start(named);
    let rule = sticky(&[target(origin.address, json!({}))]);
    let (mut early, mut late) = (TestProxy::start(rule.clone()), TestProxy::start(rule.clone()));
    let with_fixed_key = cookie(&get(&early, ""));
    early.state.set_cluster(Some(ClusterId([1; 32])));
    late.state.set_cluster(Some(ClusterId([1; 32])));
    late.put("one", rule);
    assert_ne!(cookie(&get(&early, "")), with_fixed_key);
    assert_eq!(cookie(&get(&early, "")), cookie(&get(&late, "")));
}

#[test]
fn affinity_never_selects_standby_or_excluded_target() {
    for closed in [json!({ "region": "iad" }), json!({ "region": "fra", "priority": 1 })] {
        let (own, other) = (Origin::start(named), Origin::start(named));
        let mut proxy = in_fra(sticky(&[target(other.address, json!({}))]));
        let mut client = proxy.client();
        let mut ask = |fields: &str| {
            let request =
                format!("GET / HTTP/1.1\r\nhost: a\r\nauthorization: NTLM a\r\n{fields}\r\n");
            client.write_all(request.as_bytes()).unwrap();
            read_until(&mut client, "\r\n\r\n").unwrap()
        };
        let cookie = cookie(&ask(""));
        other.next();
        let targets =
            [target(other.address, closed), target(own.address, json!({ "region": "fra" }))];
        let balance = json!({ "regions": [{ "use": [["own"]] }], "sticky": { "cookie": "at" } });
        proxy.put("one", rule(&json!({ "targets": targets, "balance": balance })));
        assert_eq!(port(&ask(&cookie)), own.address.port());
        assert!(other.is_left_alone());
    }
}

#[test]
fn target_in_excluded_region_is_never_contacted() {
    let far = Origin::start(named);
    let targets = [target(far.address, json!({ "region": "iad" }))];
    let balance = json!({ "regions": [{ "use": [["own"]] }] });
    let data =
        json!({ "targets": targets, "balance": balance, "health": { "active": { "tcp": true } } });
    let mut proxy = in_fra(rule(&data));
    let response = proxy.get();
    let cause = field(&response, "proxy-status").unwrap();
    assert_eq!(status(&response), 503);
    assert!(cause.contains("destination_unavailable"), "{cause}");
    assert!(response.contains("in the regions that this node may use"), "{response}");
    assert!(proxy.state.new_checks().is_empty() && proxy.state.known_targets() == 0);

    let open = Origin::start(named);
    let targets = [target(open.address, json!({}))];
    let filters = [forward_auth(json!({}))];
    proxy.put("login", rule(&data));
    let protected = json!({ "match": { "hosts": ["a"] }, "targets": targets, "filters": filters });
    proxy.put("one", rule(&protected));
    assert_eq!(status(&proxy.get()), 503, "the auth service is left out");
    assert!(far.is_left_alone() && open.is_left_alone());
}

#[test]
fn relay_forwards_to_target_excluded_for_local_clients() {
    let origin = Origin::start(named);
    let with = |entries: Value| {
        let targets = [
            target(origin.address, json!({ "region": "sin", "via": "region" })),
            target(closed_port(), json!({ "region": "ams" })),
        ];
        let health = json!({ "active": { "tcp": true } });
        rule(&json!({ "targets": targets, "balance": { "regions": entries }, "health": health }))
    };
    let allowed = with(json!([{ "from": ["fra"], "use": [["sin"]] }]));
    let mut sin = relay(allowed.clone(), &Arc::default());
    let mut fra = first(allowed, &[address(&sin)]);
    assert_eq!(port(&fra.get()), origin.address.port());
    assert_eq!(sin.state.new_checks().len(), 1, "the relay checks it for the others");
    origin.next();
    fra.put("one", with(json!([{ "from": ["fra"], "use": [["ams"]] }])));
    assert_eq!(status(&fra.get()), 502);
    assert!(origin.is_left_alone(), "not even for the retry");
}

#[test]
fn page_failing_everywhere_does_not_move_sticky_session() {
    fn with_widget(head: &str, stream: &mut TcpStream) -> bool {
        if !head.starts_with("GET /widget") {
            return named(head, stream);
        }
        let port = stream.local_addr().unwrap().port();
        let fields = format!("x-port: {port}\r\nset-cookie: own={port}\r\ncontent-length: 0");
        write!(stream, "HTTP/1.1 500 Broken\r\n{fields}\r\n\r\n").is_ok()
    }
    let origins = [(); 2].map(|()| Origin::start(with_widget));
    let proxy =
        TestProxy::start(sticky(&origins.each_ref().map(|it| target(it.address, json!({})))));
    let own = cookie(&get(&proxy, ""));
    let ask = format!("GET /widget HTTP/1.1\r\nhost: a\r\nconnection: close\r\n{own}\r\n");
    let responses: Vec<String> = (0..40).map(|_| proxy.raw(&ask)).collect();
    assert!(responses.iter().all(|response| set_cookie(response).is_none()));
    let compared = responses.iter().find(|it| port(it) == origins[1].address.port());
    assert_eq!(field(compared.expect("a comparison"), "set-cookie"), None);
}
