//! What an auth service receives, and what the client gets of its responses.

use std::io::Write;
use std::net::TcpStream;
use std::time::Duration;

use http::Request;
use serde_json::{Value, json};
use tradewind_model::login::AuthFault;
use tradewind_model::reports::outcome_counts::Symptom;
use tradewind_model::samples;
use tradewind_rules::documents::document::rule_data_from_json;

use super::auth_proxy::{ANNA, AuthProxy, basic_auth, forward_auth, protected, variable};
use crate::tests::downstream::http2;
use crate::tests::telemetry::access_log::Logged;
use crate::tests::test_proxy::{Origin, block_on, closed_port, eventually, field, status};

/// The auth service, which responds according to the path that the client has asked for.
fn service(head: &str, stream: &mut TcpStream) -> bool {
    let host = field(head, "host").unwrap_or_default();
    let cookies = "set-cookie: session=2; Domain=auth.example\r\nset-cookie: internal=1";
    let (start, body) = match field(head, "x-forwarded-uri").unwrap_or_default() {
        "/redirect" => {
            (format!("302 Found\r\nlocation: http://{host}/sign-in\r\n{cookies}"), "page")
        }
        "/401" | "/?a=1&b=2" => (format!("401 Unauthorized\r\n{cookies}"), "page"),
        "/403" => ("403 Forbidden".to_owned(), "page"),
        "/500" => ("500 Internal Server Error".to_owned(), "page"),
        "/frozen" => return true,
        "/empty" => {
            return stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n").is_ok();
        }
        // The announced body never arrives.
        "/stalled" => ("200 OK".to_owned(), ""),
        _ => (format!("202 Accepted\r\n{cookies}"), "fine"),
    };
    stream
        .write_all(format!("HTTP/1.1 {start}\r\ncontent-length: 4\r\n\r\n{body}").as_bytes())
        .is_ok()
}

fn target(_: &str, stream: &mut TcpStream) -> bool {
    let head = "HTTP/1.1 200 OK\r\nset-cookie: cart=7\r\ncache-control: public, max-age=60";
    stream.write_all(format!("{head}\r\ncontent-length: 0\r\n\r\n").as_bytes()).is_ok()
}

/// A proxy with these settings of `forwardAuth`, and these filters in the rule of the service.
fn start(settings: Value, service_filters: &[Value]) -> AuthProxy {
    let mut proxy = AuthProxy::with_target(&[forward_auth(settings)], Origin::start(target));
    proxy.service = Origin::start(service);
    let data = service_rule(&proxy.service, service_filters);
    assert!(proxy.inner.put("login", rule_data_from_json("login", &data).unwrap().rule).is_empty());
    proxy
}

fn service_rule(service: &Origin, filters: &[Value]) -> Value {
    let targets = json!([{ "url": format!("http://{}", service.address) }]);
    json!({ "match": { "hosts": ["login"] }, "filters": filters, "targets": targets })
}

fn head(path: &str) -> String {
    format!("GET {path} HTTP/1.1\r\nhost: shop\r\nconnection: close\r\n\r\n")
}

const SESSION: &str = "session=2; Domain=auth.example";

#[test]
fn auth_service_cookies_precede_target_cookies() {
    let proxy = start(json!({}), &[]);
    let response = proxy.inner.raw(&head("/"));
    assert_eq!(variable(&response, "set-cookie"), [SESSION, "internal=1", "cart=7"]);
    assert_eq!(field(&response, "cache-control"), Some("private, max-age=60"));

    let proxy = start(json!({ "copyCookies": ["session", "intern"] }), &[]);
    assert_eq!(variable(&proxy.inner.raw(&head("/")), "set-cookie"), [SESSION, "cart=7"]);
}

#[test]
fn only_non_grpc_401_redirects_to_sign_in_page() {
    let proxy = start(json!({ "signInUrl": "https://id.example/start?rd={url}" }), &[]);
    let response = proxy.inner.raw(&head("/?a=1&b=2"));
    let location = "https://id.example/start?rd=http%3A%2F%2Fshop%2F%3Fa%3D1%26b%3D2";
    assert_eq!((status(&response), field(&response, "location")), (302, Some(location)));
    assert_eq!(variable(&response, "set-cookie"), [SESSION, "internal=1"]);
    assert_eq!(field(&response, "cache-control"), Some("no-store"));
    assert_eq!(proxy.grpc_status("/401"), "16");
    assert!(proxy.target.is_left_alone());
    for (request, expected) in [("GET /403", 403), ("GET /500", 500), ("GET /", 200)] {
        assert_eq!(proxy.status(request, ""), expected);
    }
}

#[test]
fn auth_service_stats_flag_errors_but_not_redirects() {
    let proxy = start(json!({}), &[]);
    for path in ["/empty", "/redirect", "/500"] {
        proxy.inner.raw(&head(path));
    }
    let routes = proxy.inner.state.published().load_full();
    let counters = &routes.route(&samples::id("login")).unwrap().payload.stats.counters;
    eventually("the error is counted", || counters.outcomes()[Symptom::Failed] == 1);
    let outcomes = counters.outcomes();
    assert_eq!([outcomes[Symptom::Empty], outcomes[Symptom::Redirected]], [0, 0]);
}

#[test]
fn renewed_session_cookie_is_sent_even_if_target_fails() {
    let mut proxy = start(json!({}), &[]);
    let rule = protected(&[forward_auth(json!({}))], &format!("http://{}", closed_port()));
    assert!(proxy.inner.put("one", rule).is_empty());
    let response = proxy.inner.raw(&head("/"));
    assert_eq!((status(&response), field(&response, "set-cookie")), (502, Some(SESSION)));
}

#[test]
fn cached_approval_does_not_replay_auth_cookies() {
    let proxy = start(json!({ "remember": "5m" }), &[]);
    assert_eq!(field(&proxy.inner.raw(&head("/")), "set-cookie"), Some(SESSION));
    proxy.service.next();
    let second = proxy.inner.raw(&head("/"));
    assert!(proxy.service.is_left_alone());
    assert_eq!(variable(&second, "set-cookie"), ["cart=7"]);
    assert_eq!(field(&second, "cache-control"), Some("public, max-age=60"));
}

#[test]
fn auth_service_redirect_reaches_client_unchanged() {
    let rewrite = |settings: Value| vec![json!({ "rewrite": settings })];
    for (filters, host) in [
        (Vec::new(), None),
        (rewrite(json!({ "host": "auth.example" })), Some("auth.example")),
        (rewrite(json!({ "hostTemplate": "auth-{host}" })), None),
    ] {
        let proxy = start(json!({}), &filters);
        let host = host.map_or_else(|| proxy.service.address.to_string(), str::to_owned);
        let response = proxy.inner.raw(&head("/redirect"));
        let (_, asked) = proxy.service.next();
        assert_eq!(field(&asked, "host"), Some(&*host));
        assert_eq!(field(&asked, "x-forwarded-host"), Some("shop"));
        assert_eq!(field(&response, "location"), Some(&*format!("http://{host}/sign-in")));
        assert_eq!(variable(&response, "set-cookie"), [SESSION, "internal=1"]);
    }
}

#[test]
fn auth_service_and_target_get_same_request_id() {
    let proxy = start(json!({}), &[]);
    for headers in ["", "x-request-id: own\r\n"] {
        let forwarded = proxy.forwarded("GET /", headers);
        let ids = variable(&forwarded, "x-request-id");
        assert_eq!(ids.len(), 1);
        assert_eq!(variable(&proxy.service.next().1, "x-request-id"), ids);
    }
}

#[test]
fn auth_denial_of_head_request_has_no_body() {
    let proxy = start(json!({}), &[]);
    block_on(async {
        let client = http2::connect(&proxy.inner, &h2::client::Builder::new()).await;
        for (method, expected) in [("HEAD", ""), ("GET", "page")] {
            let request = Request::builder().method(method).uri("http://shop/401").body(());
            let (head, body) = http2::ask(&client, request.unwrap()).await.unwrap().into_parts();
            assert_eq!(head.status, 401);
            assert_eq!(head.headers["content-length"], "4");
            assert_eq!(http2::whole(body).await.unwrap().0, expected);
        }
    });
}

#[test]
fn auth_approval_with_stalled_body_admits_request() {
    /// Keeps the connection open for as long as the proxy does.
    fn stalling(head: &str, stream: &mut TcpStream) -> bool {
        stream.set_read_timeout(None).is_ok() && service(head, stream)
    }
    let mut proxy = start(json!({}), &[]);
    proxy.service = Origin::start(stalling);
    let mut data = service_rule(&proxy.service, &[]);
    data["timeouts"] = json!({ "idle": "0s" });
    assert!(proxy.inner.put("login", rule_data_from_json("login", &data).unwrap().rule).is_empty());
    assert_eq!(proxy.status("GET /stalled", ""), 200);
}

#[test]
fn auth_denials_map_to_grpc_statuses() {
    let proxy = start(json!({}), &[]);
    let statuses = ["/redirect", "/401", "/403", "/500"].map(|path| proxy.grpc_status(path));
    assert_eq!(statuses, ["16", "16", "7", "14"]);
}

#[test]
fn access_log_distinguishes_auth_denial_from_outage() {
    let (target, service) = (Origin::start(target), Origin::start(service));
    let url = format!("http://{}", target.address);
    let mut logged = Logged::start(protected(&[forward_auth(json!({}))], &url));
    let reason = |logged: &Logged, path: &str| {
        logged.proxy.raw(&head(path));
        logged.take_lines(1)[0]["auth_failure"].clone()
    };
    assert_eq!(reason(&logged, "/"), "service_unavailable", "the rule does not exist");
    let login = rule_data_from_json("login", &service_rule(&service, &[])).unwrap().rule;
    assert!(logged.proxy.put("login", login).is_empty());
    assert_eq!(reason(&logged, "/"), Value::Null);
    assert_eq!(reason(&logged, "/redirect"), "service_refused");
    assert_eq!(reason(&logged, "/500"), "service_unavailable");
}

#[test]
fn second_auth_check_sees_renewed_session_cookie() {
    let mut proxy = start(json!({}), &[]);
    proxy.set_site(&[forward_auth(json!({ "copyHeaders": ["remote-user"] }))]);
    assert_eq!(proxy.status("GET /", "cookie: session=1\r\n"), 200);
    assert_eq!(field(&proxy.service.next().1, "cookie"), Some("session=1"));
    assert_eq!(field(&proxy.service.next().1, "cookie"), Some("session=2; internal=1"));
}

#[test]
fn user_specific_rewrite_makes_response_private() {
    let cacheable = |_: &str, stream: &mut TcpStream| {
        let head = "HTTP/1.1 200 OK\r\ncache-control: max-age=60\r\ncdn-cache-control: max-age=9";
        stream.write_all(format!("{head}\r\ncontent-length: 0\r\n\r\n").as_bytes()).is_ok()
    };
    for (header, expected) in [
        ("x-user", [Some("private, max-age=60"), None]),
        ("x-language", [Some("max-age=60"), Some("max-age=9")]),
    ] {
        let rewrite = json!({ "rewrite": { "pathTemplate": format!("/of/{{header.{header}}}") } });
        let filters = [basic_auth(json!({ "userHeader": "x-user" })), rewrite];
        let proxy = AuthProxy::with_target(&filters, Origin::start(cacheable));
        let head = "GET / HTTP/1.1\r\nhost: shop\r\nconnection: close\r\nx-language: de";
        let response = proxy.inner.raw(&format!("{head}\r\n{ANNA}\r\n"));
        let found = ["cache-control", "cdn-cache-control"].map(|name| field(&response, name));
        assert_eq!(found, expected, "{response}");
    }
}

#[test]
fn hanging_auth_service_is_reported_until_it_responds() {
    let AuthProxy { inner: proxy, target: _target, service: _service } = start(json!({}), &[]);
    let faults = || -> Vec<AuthFault> {
        let later = proxy.clock.now() + Duration::from_secs(5);
        let problems = proxy.state.auth_sources().problems(&proxy.state.published().load(), later);
        problems.iter().map(|problem| problem.fault).collect()
    };
    let mut clients = [proxy.client(), proxy.client(), proxy.client()];
    for client in &mut clients {
        client.write_all(b"GET /frozen HTTP/1.1\r\nhost: shop\r\n\r\n").unwrap();
    }
    eventually("the service is reported", || faults() == [AuthFault::ServiceDown]);
    let refused = proxy.raw("GET /401 HTTP/1.1\r\nhost: shop\r\nconnection: close\r\n\r\n");
    assert_eq!(status(&refused), 401);
    assert!(faults().is_empty());
}
