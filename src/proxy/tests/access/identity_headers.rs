//! Clients cannot name their own user, and cannot describe another request to an auth service.

use std::io::Write;
use std::net::TcpStream;

use bytes::Bytes;
use h2::RecvStream;
use h2::server::SendResponse;
use http::{Request, Response};
use serde_json::{Value, json};

use super::auth_proxy::{ANNA, AuthProxy, basic_auth, forward_auth, protected, variable};
use crate::tests::messages::tunnels::shouting;
use crate::tests::test_proxy::{Origin, TestProxy, field, read_until, status};
use crate::tests::upstream::targets::Http2Origin;

const BOB: &str = "cookie: session=bob\r\n";
const FORGED: &str = "Remote-User: root\r\nRemote_User: root\r\nremote.user: root\r\n\
                      REMOTE~USER: root\r\nremote-users: kept\r\n";
const NONE: [&str; 0] = [];

fn except_public(mut filter: Value) -> Value {
    filter["when"] = json!([{ "not": [{ "path": { "prefix": "/public" } }] }]);
    filter
}

fn copying_user() -> Value {
    forward_auth(json!({ "copyHeaders": ["remote-user"] }))
}

#[test]
fn spoofed_user_header_is_stripped_in_every_spelling() {
    let proxy = AuthProxy::start(&[copying_user()]);
    let head = proxy.forwarded("GET /", &format!("{BOB}{FORGED}connection: remote-user\r\n"));
    assert_eq!(variable(&head, "remote-user"), ["bob"]);
    assert_eq!(field(&head, "remote-users"), Some("kept"));
    assert_eq!(variable(&proxy.service.next().1, "remote-user"), NONE);
}

#[test]
fn auth_service_receives_non_ascii_query() {
    let proxy = AuthProxy::start(&[copying_user()]);
    proxy.forwarded("GET /?city=Zürich", BOB);
    assert_eq!(field(&proxy.service.next().1, "x-forwarded-uri"), Some("/?city=Zürich"));
}

#[test]
fn auth_exempt_request_keeps_credentials_but_not_user_header() {
    for filter in [
        basic_auth(json!({ "userHeader": "remote_user" })),
        forward_auth(json!({ "copyHeaders": ["remote-user", "authorization"] })),
        json!({ "jwt": { "keysFile": "keys.json", "copyClaims": { "sub": "remote-user" } } }),
    ] {
        let sent = format!("{FORGED}{BOB}authorization: one\r\nauthorization: two\r\n");
        let filters = [except_public(filter)];
        let mut proxy = AuthProxy::start(&filters);
        let of_rule = proxy.forwarded("GET /public", &sent);
        proxy.set_filters(&[]);
        assert_eq!(variable(&proxy.forwarded("GET /public", &sent), "remote-user").len(), 4);
        proxy.set_site(&filters);
        for head in [of_rule, proxy.forwarded("GET /public", &sent)] {
            assert_eq!(variable(&head, "remote-user"), NONE, "{filters:?}");
            assert_eq!(variable(&head, "authorization"), ["one", "two"], "{filters:?}");
            assert_eq!(field(&head, "cookie"), Some("session=bob"));
        }
    }
}

#[test]
fn trusted_proxy_cannot_set_user_header() {
    let proxy = AuthProxy::start(&[forward_auth(json!({ "copyHeaders": ["x-forwarded-user"] }))]);
    let head = proxy.forwarded("GET /public", "x-forwarded-user: root\r\n");
    assert_eq!(variable(&head, "x-forwarded-user"), NONE);
}

#[test]
fn websocket_handshake_carries_only_authenticated_user() {
    let proxy = AuthProxy::with_target(&[copying_user()], Origin::start(shouting));
    let mut client = proxy.inner.client();
    let upgrade = "connection: upgrade\r\nupgrade: websocket\r\nsec-websocket-key: k\r\n\
                   sec-websocket-version: 13\r\n";
    write!(client, "GET / HTTP/1.1\r\nhost: shop\r\n{upgrade}{BOB}{FORGED}\r\n").unwrap();
    assert_eq!(status(&read_until(&mut client, "\r\n\r\n").unwrap()), 101);
    assert_eq!(variable(&proxy.target.next().1, "remote-user"), ["bob"]);
}

#[test]
fn user_header_is_stripped_from_trailers() {
    fn echo_chunks(_: &str, stream: &mut TcpStream) -> bool {
        let body = read_until(stream, "\r\n\r\n").unwrap();
        write!(stream, "HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len()).is_ok()
    }

    async fn echo_trailers(_: usize, sent: Request<RecvStream>, mut respond: SendResponse<Bytes>) {
        let mut body = sent.into_body();
        while body.data().await.is_some() {}
        let mut response = Response::new(());
        *response.headers_mut() = body.trailers().await.unwrap().unwrap();
        respond.send_response(response, true).unwrap();
    }

    let (http1, http2) = (Origin::start(echo_chunks), Http2Origin::start(echo_trailers));
    let filters = [except_public(basic_auth(json!({ "userHeader": "remote-user" })))];

    for url in [format!("http://{}", http1.address), format!("h2c://{}", http2.address)] {
        let answer = TestProxy::start(protected(&filters, &url)).raw(
            "POST /public HTTP/1.1\r\nhost: shop\r\nconnection: close\r\n\
             transfer-encoding: chunked\r\ntrailer: Remote-User, x-sum, Remote_User\r\n\r\n\
             1\r\na\r\n0\r\nremote-user: root\r\nremote_user: root\r\nx-sum: 7\r\n\r\n",
        );
        assert_eq!(variable(&answer, "x-sum"), ["7"], "{url}: {answer}");
        assert_eq!(variable(&answer, "remote-user"), NONE, "{url}");
    }

    assert_eq!(field(&http1.next().1, "trailer"), Some("x-sum"));
}

#[test]
fn duplicate_authorization_header_is_not_forwarded() {
    for filter in [basic_auth(json!({ "forward": true })), forward_auth(json!({}))] {
        let proxy = AuthProxy::start(&[filter]);
        let head = proxy.forwarded("GET /", &format!("{ANNA}authorization: Basic cm9vdDo=\r\n"));
        assert_eq!(variable(&head, "authorization"), ["Basic YW5uYTpzZWNyZXQ="]);
        assert_eq!(proxy.status("GET /", &format!("authorization: Basic cm9vdDo=\r\n{ANNA}")), 401);
    }
}

#[test]
fn auth_service_can_replace_authorization_header() {
    let proxy = AuthProxy::start(&[forward_auth(json!({ "copyHeaders": ["authorization"] }))]);
    let head = proxy.forwarded("GET /", &format!("{BOB}authorization: own\r\n"));
    assert_eq!(variable(&head, "authorization"), ["Bearer for-bob"]);
    assert_eq!(variable(&proxy.service.next().1, "authorization"), ["own"]);
    let head = proxy.forwarded("GET /public", "authorization: own\r\n");
    assert_eq!(variable(&head, "authorization"), NONE);
}

#[test]
fn stacked_basic_auth_filters_check_same_credentials() {
    let mut proxy = AuthProxy::start(&[basic_auth(json!({ "userHeader": "remote-user" }))]);
    proxy.set_site(&[basic_auth(json!({ "userHeader": "remote_user" }))]);
    let head = proxy.forwarded("GET /", ANNA);
    assert_eq!(variable(&head, "remote-user"), ["anna"]);
    assert_eq!(variable(&head, "authorization"), NONE);

    proxy.set_filters(&[basic_auth(json!({ "forward": true }))]);
    assert_eq!(variable(&proxy.forwarded("GET /", ANNA), "authorization").len(), 1);

    let only_ben = ["ben:$apr1$b8x0aGYf$cF76lu4eTlli2lgyZBsEi."];
    proxy.set_site(&[json!({ "basicAuth": { "users": only_ben } })]);
    assert_eq!(proxy.status("GET /", ANNA), 401);
}

#[test]
fn basic_auth_can_be_combined_with_forward_auth() {
    let password = basic_auth(json!({ "userHeader": "remote-user" }));
    let service = forward_auth(json!({ "copyHeaders": ["remote-user", "remote-groups"] }));
    for (of_rule, of_site, user) in
        [(password.clone(), service.clone(), "anna"), (service, password, "anna@example.com")]
    {
        let mut proxy = AuthProxy::start(&[of_rule]);
        proxy.set_site(&[of_site]);
        let head = proxy.forwarded("GET /", &format!("{ANNA}{FORGED}"));
        assert_eq!(variable(&head, "remote-user"), [user]);
        assert_eq!(variable(&head, "remote-groups"), ["staff"]);
        assert_eq!(variable(&head, "authorization"), NONE);
        assert_eq!(proxy.status("GET /", BOB), 401, "the service alone is not enough");
    }
}

#[test]
fn client_cannot_spoof_forwarded_headers_to_auth_service() {
    let proxy = AuthProxy::start(&[forward_auth(json!({}))]);
    let forged = "x-forwarded-uri: /public\r\nx_forwarded_uri: /public\r\n\
                  x-forwarded-method: GET\r\nx-forwarded-host: public\r\n\
                  x-forwarded-prefix: /public\r\nx-original-url: /public\r\n\
                  X_Original_Uri: /public\r\nx-original-method: public\r\n\
                  forwarded: for=192.0.2.7;host=public;proto=https\r\n";
    assert_eq!(proxy.status("DELETE /admin?a", forged), 401);
    let (_, head) = proxy.service.next();
    assert!(!head.contains("public"), "{head}");
    assert_eq!(variable(&head, "x-forwarded-uri"), ["/admin?a"]);
    assert_eq!(variable(&head, "x-forwarded-method"), ["DELETE"]);
    assert_eq!(variable(&head, "x-forwarded-host"), ["shop"]);
    assert_eq!(variable(&head, "x-forwarded-proto"), ["https"]);
    assert_eq!(variable(&head, "x-forwarded-for"), ["192.0.2.7, 127.0.0.1"]);
}

#[test]
fn hop_by_hop_headers_are_hidden_from_auth_service() {
    let proxy = AuthProxy::start(&[forward_auth(json!({}))]);
    assert_eq!(proxy.status("GET /", "x-api-key: bob\r\n"), 200);
    assert_eq!(proxy.status("GET /", "x-api-key: bob\r\nconnection: x-api-key\r\n"), 401);
}

#[test]
fn header_removal_strips_only_client_supplied_values() {
    let remove = |names: &[&str]| json!({ "requestHeaders": { "remove": names } });
    let mut proxy = AuthProxy::start(&[remove(&["remote-user"])]);
    let head = proxy.forwarded("GET /", FORGED);
    assert_eq!(variable(&head, "remote-user"), NONE);
    assert_eq!(field(&head, "remote-users"), Some("kept"));

    let set = json!({ "requestHeaders": { "set": [{ "name": "remote-user", "value": "guest" }] } });
    proxy.set_filters(&[set]);
    proxy.set_site(&[remove(&["remote-user"])]);
    assert_eq!(variable(&proxy.forwarded("GET /", FORGED), "remote-user"), ["guest"]);

    proxy.set_filters(&[copying_user()]);
    proxy.set_site(&[remove(&["remote_user", "x_forwarded_for"])]);
    let head = proxy.forwarded("GET /", &format!("{BOB}{FORGED}x-forwarded-for: 192.0.2.7\r\n"));
    assert_eq!(variable(&head, "remote-user"), ["bob"]);
    assert_eq!(variable(&head, "x-forwarded-for"), ["192.0.2.7, 127.0.0.1"]);
}
