//! For which requests the approval of an auth service is reused.

use serde_json::{Value, json};
use tradewind_rules::documents::document::rule_data_from_json;

use super::auth_proxy::{AuthProxy, forward_auth, variable};
use crate::tests::test_proxy::status;

const BOB: &str = "cookie: session=bob\r\n";

fn remembering() -> Value {
    forward_auth(json!({ "remember": "5m", "copyHeaders": ["remote-user"] }))
}

fn remembering_by_credentials() -> Value {
    let mut filter = remembering();
    filter["forwardAuth"]["rememberBy"] = json!({
        "cookies": ["session"], "headers": ["x-api-key"], "identityHeader": "remote-user",
    });
    filter
}

/// Whether the service is asked about a request that passes. It records a request before it
/// responds, so nothing has to be waited for.
fn asks(proxy: &AuthProxy, request: &str, headers: &str) -> bool {
    while proxy.service.soon().is_ok() {}
    proxy.forwarded(request, headers);
    proxy.service.soon().is_ok()
}

fn asks_for_another_host(proxy: &AuthProxy, headers: &str) -> bool {
    while proxy.service.soon().is_ok() {}
    let head = format!("GET /a HTTP/1.1\r\nhost: blog\r\nconnection: close\r\n{headers}\r\n");
    assert_eq!(status(&proxy.inner.raw(&head)), 200);
    proxy.service.soon().is_ok()
}

#[test]
fn auth_approval_is_not_cached_by_default() {
    let proxy = AuthProxy::start(&[forward_auth(json!({}))]);
    assert!(asks(&proxy, "GET /a", BOB) && asks(&proxy, "GET /a", BOB));
}

#[test]
fn identical_request_reuses_cached_auth_approval() {
    let proxy = AuthProxy::start(&[remembering()]);
    assert!(asks(&proxy, "GET /a", &format!("{BOB}accept: */*\r\nx-request-id: 1\r\n")));
    let equal = format!("accept: */*\r\n{BOB}traceparent: 2\r\nremote_user: root\r\n");
    assert!(!asks(&proxy, "GET /a", &equal));
    assert_eq!(variable(&proxy.forwarded("GET /a", &equal), "remote-user"), ["bob"]);
}

#[test]
fn different_request_does_not_reuse_auth_approval() {
    let proxy = AuthProxy::start(&[remembering()]);
    assert!(asks(&proxy, "GET /a", BOB));
    for (request, more) in [
        ("GET /b", ""),
        ("GET /a?b", ""),
        ("DELETE /a", ""),
        ("GET /a", "x-tenant: 1\r\n"),
        ("GET /a", "x-tenant: 2\r\n"),
        ("GET /a", "x-forwarded-for: 192.0.2.7\r\n"),
        ("GET /a", "x-forwarded-proto: https\r\n"),
    ] {
        assert!(asks(&proxy, request, &format!("{BOB}{more}")), "{request} with {more}");
    }
    assert!(!asks(&proxy, "GET /a", BOB));
    assert!(asks_for_another_host(&proxy, BOB));
}

#[test]
fn cached_auth_approval_never_admits_another_client() {
    for filter in [remembering(), remembering_by_credentials()] {
        let proxy = AuthProxy::start(&[filter]);
        assert_eq!(proxy.status("GET /admin", "x-api-key: bob\r\n"), 200);
        assert_eq!(proxy.status("GET /admin", BOB), 200);
        for stranger in ["", "cookie: session=guess\r\n", "cookie: a=1\r\n", "x-api-key: 0\r\n"] {
            assert_eq!(proxy.status("GET /public", stranger), 200);
            assert_eq!(proxy.status("GET /admin", stranger), 401, "{stranger}");
        }
    }
}

#[test]
fn changing_auth_settings_invalidates_cached_approvals() {
    let mut proxy = AuthProxy::start(&[forward_auth(json!({ "remember": "5m" }))]);
    assert!(asks(&proxy, "GET /a", BOB));
    proxy.set_filters(&[remembering()]);
    assert_eq!(variable(&proxy.forwarded("GET /a", BOB), "remote-user"), ["bob"]);
}

#[test]
fn approval_cached_by_credentials_covers_other_paths() {
    let proxy = AuthProxy::start(&[remembering_by_credentials()]);
    assert!(asks(&proxy, "GET /a", BOB));
    assert!(!asks(&proxy, "GET /b?c", "cookie: theme=dark; session=bob\r\naccept: image/png\r\n"));
    assert!(asks(&proxy, "GET /a", "x-api-key: bob\r\n"));
    assert!(!asks(&proxy, "GET /b", "x-api-key: bob\r\n"));
    for (request, headers) in [
        ("DELETE /a", BOB),
        ("GET /a", "cookie: session=bob; session=other\r\n"),
        ("GET /a", "cookie: session=bob\r\nauthorization: other\r\n"),
        ("GET /a", "cookie: session=bob\r\nx_api_key: other\r\n"),
        ("GET /a", "cookie: session=bob\r\nx-forwarded-for: 192.0.2.7\r\n"),
    ] {
        assert!(asks(&proxy, request, headers), "{request} with {headers}");
    }
    assert!(asks_for_another_host(&proxy, BOB));
}

#[test]
fn approval_without_listed_credentials_covers_only_identical_requests() {
    let proxy = AuthProxy::start(&[remembering_by_credentials()]);
    let unnamed = "cookie: session=; old-session=bob\r\n";
    assert!(asks(&proxy, "GET /a", unnamed));
    assert!(!asks(&proxy, "GET /a", unnamed));
    assert_eq!(proxy.status("GET /a", "cookie: session=\r\n"), 401);
    assert!(asks(&proxy, "GET /b", unnamed));
}

#[test]
fn incomplete_remember_by_setting_is_rejected() {
    for (remember_by, problem) in [
        (json!({ "cookies": ["a"], "identityHeader": "b" }), "no effect without `remember`"),
        (json!({ "cookies": [], "identityHeader": "b" }), "`cookies` or `headers` is required"),
        (
            json!({ "cookies": ["a"] }),
            "name the auth service response header that identifies the user",
        ),
    ] {
        let filter = forward_auth(json!({ "rememberBy": remember_by }));
        let data = json!({ "filters": [filter], "respond": {} });
        let problems = rule_data_from_json("one", &data).err().unwrap().to_string();
        assert!(problems.contains(problem), "{problems}");
    }
}
