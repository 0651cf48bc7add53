//! Responses that the proxy makes itself, also to HEAD and to requests for a tunnel.

use http::{Request, Version};
use tradewind_model::rule::{
    Action, Alternative, Filter, PathMatch, PathRewrite, Respond, Rewrite, Rule,
};

use super::tunnels::extended;
use crate::exchange::client::{Client, Gateway};
use crate::tests::downstream::http2::{ask, connect, get, whole};
use crate::tests::test_proxy::{TestProxy, forward, status, with_runtime as run};

fn maintenance() -> Rule {
    let respond = Respond { status: 200, headers: Vec::new(), body: "maintenance".to_string() };
    Rule { action: Action::Respond(respond), ..forward(&[]) }
}

#[test]
fn cleartext_https_uri_is_accepted_only_from_gateway() {
    let may = |address: &str, announces, uri: &str| {
        let gateway = Gateway { announces, ..Gateway::default() };
        let client = Client::new(address.parse().unwrap(), None, gateway);
        client.may_use_scheme(&uri.parse().unwrap())
    };
    // RFC 9110, section 7.4.
    assert!(!may("192.0.2.1", false, "https://a/") && !may("2001:db8::1", false, "https://a/"));
    assert!(may("192.0.2.1", true, "https://a/") && may("10.0.0.1", false, "https://a/"));
    assert!(may("192.0.2.1", false, "http://a/") && may("192.0.2.1", false, "/"));
}

#[test]
fn https_scheme_in_uri_is_trusted_only_from_gateway() {
    let scheme = |address: &str, uri: &str| {
        Client::new(address.parse().unwrap(), None, Gateway::default())
            .scheme(&uri.parse().unwrap())
    };
    assert_eq!(scheme("10.0.0.1", "https://a/"), "https");
    assert_eq!((scheme("10.0.0.1", "http://a/"), scheme("10.0.0.1", "/")), ("http", "http"));
    assert_eq!(scheme("192.0.2.1", "https://a/"), "http", "nobody else is believed");
}

#[test]
fn local_response_to_head_has_no_body() {
    let mut proxy = TestProxy::start(maintenance());
    let mut elsewhere = maintenance();
    elsewhere.hosts = vec![tradewind_model::rule::HostPattern::Exact("only".to_string())];
    assert!(proxy.put("one", elsewhere).is_empty());

    run(async {
        let sender = connect(&proxy, &h2::client::Builder::new()).await;
        for host in ["only", "nobody"] {
            let uri = format!("http://{host}/");
            let whole_answer = ask(&sender, get(&uri)).await.unwrap();
            let (body, _) = whole(whole_answer.into_body()).await.unwrap();
            let head = Request::head(&uri).version(Version::HTTP_2).body(()).unwrap();
            let answer = ask(&sender, head).await.unwrap();
            assert_eq!(answer.headers()["content-length"], body.len().to_string(), "{host}");
            let nothing = whole(answer.into_body()).await.expect("RFC 9110 9.3.2").0;
            assert_eq!((nothing.as_str(), body.is_empty()), ("", false), "{host}");
        }
    });

    for host in ["only", "nobody"] {
        let ask = |method| {
            proxy.raw(&format!("{method} / HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n\r\n"))
        };
        let length = |answer: &str| {
            crate::tests::test_proxy::field(answer, "content-length").map(str::to_string)
        };
        let (head, whole) = (ask("HEAD"), ask("GET"));
        assert_eq!(length(&head), length(&whole), "{head}");
        assert!(head.ends_with("\r\n\r\n"), "{head}");
    }
}

#[test]
fn local_response_rejects_extended_connect() {
    let proxy = TestProxy::start(maintenance());
    run(async {
        let sender = connect(&proxy, &h2::client::Builder::new()).await;
        assert_eq!(ask(&sender, get("http://a/")).await.unwrap().status(), 200);
        let mut call = extended("/", "websocket");
        let mut ready = sender.clone().ready().await.unwrap();
        let (answer, _up) = ready.send_request(call.clone(), false).unwrap();
        assert_eq!(answer.await.unwrap().status(), 405, "RFC 8441 5: a 2xx would be a tunnel");
        call.headers_mut().insert("content-type", "application/grpc".parse().unwrap());
        let mut ready = sender.clone().ready().await.unwrap();
        let (answer, _up) = ready.send_request(call, false).unwrap();
        assert_eq!(answer.await.unwrap().status(), 405, "nor is a status of gRPC one");
    });
}

#[test]
fn overlong_rewritten_path_returns_414() {
    let long = format!("/{}", "b".repeat(4_000));
    let rewrite = Rewrite { path: Some(PathRewrite::Prefix(long)), ..Rewrite::default() };
    let mut rule = forward(&["127.0.0.1:1".parse().unwrap()]);
    rule.filters = vec![Filter::Rewrite(rewrite)];
    rule.alternatives =
        vec![Alternative { path: Some(PathMatch::Prefix("/a".into())), ..Alternative::default() }];
    let proxy = TestProxy::start(rule);
    let path = format!("/a/{}", "c".repeat(63_000));
    let answer = proxy.raw(&format!("GET {path} HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n"));
    assert_eq!(status(&answer), 414, "RFC 9112 3: {answer}");
}
