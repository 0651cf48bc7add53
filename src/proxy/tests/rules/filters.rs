//! Filters that allow requests, respond directly, or change responses, as clients and targets see
//! them.

use std::io::Write;
use std::net::{SocketAddr, TcpStream};

use serde_json::{Value, json};
use tradewind_model::network::Network;
use tradewind_model::rule::Rule;
use tradewind_rules::documents::document::rule_data_from_json;

use crate::tests::downstream::http2::{ask, connect, get};
use crate::tests::test_proxy::{
    Origin, Setup, TestProxy, closed_port, field, ok, status, with_runtime as run,
};

/// A rule with these filters for a target at this address.
fn rule(filters: Value, target: SocketAddr) -> Rule {
    let data = json!({ "filters": filters, "targets": [{ "url": format!("http://{target}") }] });
    rule_data_from_json("one", &data).unwrap_or_else(|problems| panic!("{problems}")).rule
}

/// A request with these lines behind its Host.
fn request(proxy: &TestProxy, line: &str, more: &str) -> String {
    proxy.raw(&format!("{line} HTTP/1.1\r\nhost: shop\r\nconnection: close\r\n{more}\r\n"))
}

fn body(answer: &str) -> &str {
    answer.split_once("\r\n\r\n").map_or("", |(_, body)| body)
}

fn missing(_: &str, stream: &mut TcpStream) -> bool {
    let answer = b"HTTP/1.1 404 Not Found\r\ncontent-length: 4\r\netag: \"1\"\r\n\r\nnone";
    stream.write_all(answer).is_ok()
}

#[test]
fn access_filter_applies_allow_and_deny_lists() {
    let origin = Origin::start(ok);
    let filters = json!([{ "access": {
        "allow": [{ "clientAddress": ["10.0.0.0/8"] }, { "path": { "exact": "/healthz" } }],
        "deny": [{ "headerText": [{ "name": "user-agent", "contains": "bot", "ignoreCase": true }] }],
    } }]);
    let trusted_proxies = vec![Network::parse("127.0.0.1").unwrap()];
    let setup = Setup { trusted_proxies, ..Setup::default() };
    let proxy = TestProxy::set_up(rule(filters, origin.address), setup);
    for (path, from, agent, expected) in [
        ("/", "10.1.2.3", "curl", 200),
        ("/", "10.1.2.3", "SomeBot/1", 403),
        ("/", "203.0.113.9", "curl", 403),
        ("/healthz", "203.0.113.9", "curl", 200),
    ] {
        let more = format!("x-forwarded-for: {from}\r\nuser-agent: {agent}\r\n");
        let answer = request(&proxy, &format!("GET {path}"), &more);
        assert_eq!(status(&answer), expected, "{path} {from} {agent}: {answer}");
        assert_eq!(expected == 200, origin.soon().is_ok(), "{path} {from} {agent}");
    }
}

#[test]
fn access_filter_can_close_connection_without_response() {
    let origin = Origin::start(ok);
    let deny = json!([{ "path": { "prefix": "/.git" } }]);
    let filters = json!([{ "access": { "deny": deny, "close": true } }]);
    let proxy = TestProxy::start(rule(filters, origin.address));
    assert_eq!(request(&proxy, "GET /.git/config", ""), "");
    assert_eq!(status(&request(&proxy, "GET /", "")), 200);
    run(async {
        let sender = connect(&proxy, &h2::client::Builder::new()).await;
        let error = ask(&sender, get("http://shop/.git/config")).await.unwrap_err();
        assert_eq!(error.reason(), Some(h2::Reason::CANCEL));
        assert_eq!(ask(&sender, get("http://shop/")).await.unwrap().status(), 200);
    });
}

#[test]
fn cors_headers_are_added_to_preflights_and_responses() {
    let origin = Origin::start(ok);
    let cors = json!({ "cors": {
        "origins": ["https://*.shop.example"], "credentials": true, "maxAge": "1h",
        "exposedHeaders": ["x-total"],
    } });
    let mut data = json!({
        "match": { "any": [{ "methods": ["GET", "HEAD"] }] },
        "filters": [cors],
        "targets": [{ "url": format!("http://{}", origin.address) }],
    });
    let mut proxy = TestProxy::start(rule_data_from_json("one", &data).unwrap().rule);
    let page = "origin: https://www.shop.example\r\n";
    let preflight = format!("{page}access-control-request-method: GET\r\n");
    let answer = request(
        &proxy,
        "OPTIONS /",
        &format!("{preflight}access-control-request-headers: x-a\r\n"),
    );
    assert_eq!(status(&answer), 204, "{answer}");
    for (name, value) in [
        ("access-control-allow-origin", "https://www.shop.example"),
        ("access-control-allow-methods", "GET"),
        ("access-control-allow-headers", "x-a"),
        ("access-control-allow-credentials", "true"),
        ("access-control-max-age", "3600"),
        ("vary", "origin"),
    ] {
        assert_eq!(field(&answer, name), Some(value), "{answer}");
    }
    assert!(origin.is_left_alone());
    let of_post = preflight.replace("GET", "POST");
    assert_eq!(status(&request(&proxy, "OPTIONS /", &of_post)), 404, "no rule takes a POST");

    let answer = request(&proxy, "GET /", page);
    assert_eq!(field(&answer, "access-control-expose-headers"), Some("x-total"), "{answer}");
    let answer = request(&proxy, "GET /", "origin: https://evil.example\r\n");
    assert_eq!((status(&answer), field(&answer, "vary")), (200, Some("origin")));
    assert_eq!(field(&answer, "access-control-allow-origin"), None, "{answer}");

    data["targets"][0]["url"] = json!(format!("http://{}", closed_port()));
    assert!(proxy.put("one", rule_data_from_json("one", &data).unwrap().rule).is_empty());
    let answer = request(&proxy, "GET /", page);
    assert_eq!(status(&answer), 502, "{answer}");
    let allowed = field(&answer, "access-control-allow-origin");
    assert_eq!(allowed, Some("https://www.shop.example"), "or the page does not learn of the 502");
}

#[test]
fn custom_error_pages_replace_error_bodies() {
    let pages = json!([
        { "statuses": ["404"], "html": "<p>{status} {requestId}", "replaceTargets": true },
        { "statuses": ["5xx"], "html": "<p>soon" },
    ]);
    let filters = json!([{ "errors": { "pages": pages } }]);
    let origin = Origin::start(missing);
    let mut proxy = TestProxy::start(rule(filters.clone(), origin.address));
    let answer = request(&proxy, "GET /", "x-request-id: 7\r\n");
    assert_eq!((status(&answer), body(&answer)), (404, "<p>404 7"), "{answer}");
    assert_eq!(field(&answer, "content-type"), Some("text/html; charset=utf-8"));
    assert_eq!(field(&answer, "etag"), None, "that was another body's");
    let answer = request(&proxy, "HEAD /", "x-request-id: 7\r\n");
    assert_eq!((field(&answer, "content-length"), body(&answer)), (Some("8"), ""), "{answer}");
    let answer = request(&proxy, "GET /", "x-request-id: 7\r\naccept: application/json\r\n");
    let shown: Value = serde_json::from_str(body(&answer)).unwrap();
    assert_eq!((&shown["status"], &shown["requestId"]), (&json!(404), &json!("7")));

    assert!(proxy.put("one", rule(filters, closed_port())).is_empty());
    let answer = request(&proxy, "GET /", "");
    assert_eq!((status(&answer), body(&answer)), (502, "<p>soon"), "{answer}");
    assert!(field(&answer, "proxy-status").is_some(), "{answer}");
}

/// A 404 whose `Cache-Control` is the path.
fn missing_with_directive(head: &str, stream: &mut TcpStream) -> bool {
    let directive = &head.split(' ').nth(1).unwrap()[1..];
    let fields = format!("content-length: 0\r\ncache-control: {directive}");
    stream.write_all(format!("HTTP/1.1 404 Not Found\r\n{fields}\r\n\r\n").as_bytes()).is_ok()
}

#[test]
fn custom_error_page_does_not_extend_cache_lifetime() {
    let pages = json!([{ "statuses": ["404", "502"], "html": "<p>sorry", "replaceTargets": true }]);
    let filters = json!([{ "errors": { "pages": pages } }]);
    let origin = Origin::start(missing_with_directive);
    let mut proxy = TestProxy::start(rule(filters.clone(), origin.address));
    for directive in ["no-store", "private", "max-age=5"] {
        let answer = request(&proxy, &format!("GET /{directive}"), "");
        assert_eq!(body(&answer), "<p>sorry");
        assert_eq!(field(&answer, "cache-control"), Some(directive), "{answer}");
        assert_eq!(field(&answer, "vary"), Some("accept"), "other clients get JSON");
    }

    assert!(proxy.put("one", rule(filters, closed_port())).is_empty());
    for (directive, is_kept) in [("private, No-Store", true), ("max-age=3600", false)] {
        let set = json!([{ "name": "cache-control", "value": directive }]);
        let site = json!({ "site": {}, "filters": [{ "responseHeaders": { "set": set } }] });
        assert!(proxy.put("site", rule_data_from_json("site", &site).unwrap().rule).is_empty());
        let answer = request(&proxy, "GET /", "");
        assert_eq!((status(&answer), body(&answer)), (502, "<p>sorry"));
        assert_eq!(field(&answer, "cache-control"), is_kept.then_some(directive), "{answer}");
    }
}

#[test]
fn conditional_filter_applies_only_to_matching_requests() {
    let origin = Origin::start(ok);
    let below = |path: &str| json!([{ "path": { "prefix": path } }]);
    let cached = |age: u32| json!([{ "name": "cache-control", "value": format!("max-age={age}") }]);
    let filters = json!([
        { "responseHeaders": { "set": cached(1), "security": true } },
        { "responseHeaders": { "set": cached(9) }, "when": below("/img") },
        { "requestHeaders": { "set": [{ "name": "x-img", "value": "1" }] }, "when": below("/img") },
        { "rewrite": { "path": "/index.html" }, "when": below("/app") },
        { "redirect": { "path": "/new" }, "when": below("/old") },
    ]);
    let proxy = TestProxy::start(rule(filters, origin.address));

    for (path, age, seen) in
        [("/a", 1, "GET /a "), ("/img/a", 9, "GET /img/a "), ("/app/x", 1, "GET /index.html ")]
    {
        let answer = request(&proxy, &format!("GET {path}"), "");
        assert_eq!(field(&answer, "cache-control"), Some(&*format!("max-age={age}")), "{answer}");
        assert_eq!(field(&answer, "x-content-type-options"), Some("nosniff"), "{answer}");
        assert_eq!(field(&answer, "strict-transport-security"), None, "in clear text");

        let (_, head) = origin.next();
        assert!(head.starts_with(seen), "{head}");
        assert_eq!(field(&head, "x-img").is_some(), path.starts_with("/img"), "{head}");
    }

    let answer = request(&proxy, "GET /old/x", "");
    assert_eq!(field(&answer, "location"), Some("http://shop/new"), "{answer}");
}

#[test]
fn location_rewrite_skips_urls_owned_by_other_rules() {
    let origin = Origin::start(|head, stream| {
        let to = field(head, "x-to").unwrap();
        write!(stream, "HTTP/1.1 302 Found\r\nlocation: {to}\r\ncontent-length: 0\r\n\r\n").is_ok()
    });

    let at = |condition: Value, mut data: Value| {
        data["match"] = json!({ "hosts": ["shop"] });
        data["match"]["any"] = Value::Array(vec![condition]);
        rule_data_from_json("one", &data).unwrap().rule
    };
    let wiki = json!({
        "filters": [{ "rewrite": { "prefix": "/", "mapPaths": true } }],
        "targets": [{ "url": format!("http://{}", origin.address) }],
    });
    let page = |path: Value| at(json!({ "path": path }), json!({ "respond": {} }));

    let mut proxy = TestProxy::start(at(json!({ "path": { "prefix": "/wiki" } }), wiki));
    proxy.put("sso", page(json!({ "prefix": "/sso" })));
    proxy.put("exit", page(json!({ "exact": "/exit" })));

    for catch_all in [json!({ "prefix": "/" }), json!({ "regex": "/.+" })] {
        proxy.put("rest", page(catch_all));
        for (sent, expected) in [
            ("http://shop/sso/login", "http://shop/sso/login"),
            ("http://shop/%65xit?to=a#b", "http://shop/%65xit?to=a#b"),
            ("http://shop/start", "http://shop/wiki/start"),
            ("http://shop/ssot", "http://shop/wiki/ssot"),
            ("/sso/login", "/wiki/sso/login"),
            (&format!("http://{}/sso", origin.address), "http://shop/wiki/sso"),
        ] {
            let response = request(&proxy, "GET /wiki/page", &format!("x-to: {sent}\r\n"));
            assert_eq!(field(&response, "location"), Some(expected));
        }
    }
}
