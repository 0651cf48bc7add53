//! Limits of Basic authentication, and what its refusals look like in the access log and in gRPC.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde_json::{Value, json};
use tradewind_rules::documents::document::{read_file, rules_from_yaml_or_json};
use tradewind_rules::filters::kinds::passwords::hash_cost::MAX_PASSWORD_BYTES;
use tradewind_rules::syntax::read_state::ReadState;

use super::auth_proxy::{AuthProxy, basic_auth, protected};
use crate::tests::telemetry::access_log::Logged;
use crate::tests::test_proxy::{Origin, ok, status};

fn basic(name: &str, password: &str) -> String {
    format!("authorization: Basic {}\r\n", BASE64.encode(format!("{name}:{password}")))
}

/// The status of a request with these header lines, and the reason in its line of the access log.
fn outcome(logged: &Logged, headers: &str) -> (u16, Value) {
    let head = format!("GET / HTTP/1.1\r\nhost: shop\r\nconnection: close\r\n{headers}\r\n");
    let status = status(&logged.proxy.raw(&head));
    (status, logged.take_lines(1)[0]["auth_failure"].clone())
}

#[test]
fn access_log_records_why_basic_auth_failed() {
    let target = Origin::start(ok);
    let url = format!("http://{}", target.address);
    let mut logged = Logged::start(protected(&[basic_auth(json!({}))], &url));
    for (headers, reason) in [
        (String::new(), "no_credentials"),
        (basic("", ""), "no_credentials"),
        ("authorization: Basic ?\r\n".to_owned(), "malformed_credentials"),
        (basic("ben", "secret"), "unknown_user"),
        (basic("anna", "guess"), "wrong_password"),
        // This result is remembered.
        (basic("anna", "guess"), "wrong_password"),
        (basic("anna", &"x".repeat(MAX_PASSWORD_BYTES)), "wrong_password"),
        (basic("anna", &"x".repeat(MAX_PASSWORD_BYTES + 1)), "password_too_long"),
    ] {
        assert_eq!(outcome(&logged, &headers), (401, json!(reason)), "{headers}");
    }
    assert_eq!(outcome(&logged, &basic("anna", "secret")), (200, Value::Null));

    let from_file = json!({ "basicAuth": { "usersFile": "missing" } });
    assert!(logged.proxy.put("one", protected(&[from_file], &url)).is_empty());
    assert_eq!(outcome(&logged, &basic("anna", "secret")), (503, json!("users_unavailable")));
}

#[test]
fn password_change_invalidates_cached_result() {
    let filter = |password: &str| {
        let line = format!("anna:{}", bcrypt::hash(password, 4).unwrap());
        json!({ "basicAuth": { "users": [line] } })
    };
    let mut proxy = AuthProxy::start(&[filter("old")]);
    let statuses =
        |proxy: &AuthProxy| ["old", "new"].map(|it| proxy.status("GET /", &basic("anna", it)));
    assert_eq!(statuses(&proxy), [200, 401]);
    proxy.set_filters(&[filter("new")]);
    assert_eq!(statuses(&proxy), [401, 200]);
}

#[test]
fn overly_expensive_password_hash_is_never_computed() {
    let users = [
        format!("ben:$2y$31${}", ".".repeat(53)),
        format!("anna:{}", bcrypt::hash("a", 4).unwrap()),
    ];
    let data = json!({ "respond": {}, "filters": [{ "basicAuth": { "users": users } }] });
    let text = json!({ "id": "one", "data": data }).to_string();
    let problems = rules_from_yaml_or_json(&text).unwrap_err().to_string();
    assert!(problems.contains("is too expensive to verify"), "{problems}");

    let state = &mut ReadState::of_accepted_file();
    let stored = read_file(&text, &|_: &str| Err(String::new()), state).unwrap().remove(0);
    let logged = Logged::start(stored.rule);
    assert_eq!(outcome(&logged, &basic("ben", "a")).0, 401);
    assert_eq!(outcome(&logged, &basic("cleo", "a")).0, 401);
    assert_eq!(outcome(&logged, &basic("anna", "a")).0, 200);
}

#[test]
fn grpc_status_distinguishes_unauthenticated_from_forbidden() {
    let mut proxy = AuthProxy::start(&[basic_auth(json!({}))]);
    assert_eq!(proxy.grpc_status("/shop.Cart/Get"), "16");
    proxy.set_filters(&[json!({ "access": { "deny": [{ "path": { "prefix": "/shop.Cart" } }] } })]);
    assert_eq!(proxy.grpc_status("/shop.Cart/Get"), "7");
}
