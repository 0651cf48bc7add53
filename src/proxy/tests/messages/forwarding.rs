//! Requests are passed on unchanged, except for what a rule changes.

use serde_json::{Value, json};
use tradewind_model::network::Network;
use tradewind_model::rule::Rule;
use tradewind_rules::documents::document::rule_data_from_json;

use crate::tests::test_proxy::{Origin, Setup, TestProxy, field, ok, status};

/// A rule with one target.
fn rule(origin: &Origin, mut data: Value) -> Rule {
    data["targets"] = json!([{ "url": format!("http://{}", origin.address) }]);
    rule_data_from_json("one", &data).unwrap().rule
}

fn trusting() -> Setup {
    Setup { trusted_proxies: vec![Network::parse("127.0.0.1").unwrap()], ..Setup::default() }
}

/// The response to a GET with these fields besides Host.
fn get(proxy: &TestProxy, path: &str, fields: &str) -> String {
    proxy.raw(&format!("GET {path} HTTP/1.1\r\nhost: shop:81\r\nconnection: close\r\n{fields}\r\n"))
}

/// The head that the target had of it.
fn sent(proxy: &TestProxy, origin: &Origin, path: &str, fields: &str) -> String {
    let answer = get(proxy, path, fields);
    assert_eq!(status(&answer), 200, "{path}: {answer}");
    origin.next().1
}

fn path(head: &str) -> &str {
    head.split(' ').nth(1).unwrap()
}

/// `/api` in place of which the target sees `new`.
fn replacing(new: &str) -> Value {
    json!({
        "match": { "any": [{ "path": { "prefix": "/api/v1" } }] },
        "filters": [{ "rewrite": { "prefix": new } }],
    })
}

#[test]
fn prefix_rewrite_preserves_rest_of_path() {
    let origin = Origin::start(ok);
    let proxy = TestProxy::start(rule(&origin, replacing("/new")));
    for (asked, expected) in [
        ("/api/v1/a%3ab%2fc//%41?x=%3a", "/new/a%3ab%2fc//%41?x=%3a"),
        ("/%61pi/v%31/%61", "/new/%61"),
        ("/./api/%2E/v1/./x", "/new/./x"),
        ("/api/v1/", "/new/"),
        ("/api/v1?x", "/new?x"),
    ] {
        let head = sent(&proxy, &origin, asked, "");
        assert_eq!(path(&head), expected, "{asked}");
        assert_eq!(field(&head, "x-forwarded-prefix"), Some("/api/v1"), "{asked}");
    }
}

#[test]
fn dot_segments_cannot_bypass_rules() {
    let origin = Origin::start(ok);
    let mut proxy = TestProxy::start(rule(&origin, json!({})));
    let denied = json!({
        "match": { "any": [{ "path": { "prefix": "/admin" } }] },
        "respond": { "status": 403 },
    });
    assert!(proxy.put("denied", rule_data_from_json("denied", &denied).unwrap().rule).is_empty());
    for asked in
        ["/./admin", "/admin/.", "/%2e/admin", "/././%61dmin/./x", "/admin/%2E/", "/.//./admin/."]
    {
        let expected = if asked.contains("//") { 200 } else { 403 };
        assert_eq!(status(&get(&proxy, asked, "")), expected, "{asked}");
    }
    assert_eq!(path(&origin.next().1), "/.//./admin/.", "an empty segment is one");
    for asked in ["/x/../admin", "/%2e%2E/admin", "/x%2F../admin", "/x/.%2e%2fadmin", "/.%2Fadmin"]
    {
        assert_eq!(status(&get(&proxy, asked, "")), 400, "{asked}");
    }
    for asked in ["/./Packages", "/bucket/a/./b", "/a/%2e"] {
        assert_eq!(path(&sent(&proxy, &origin, asked, "")), asked);
    }
}

#[test]
fn prefix_rewrite_sets_x_forwarded_prefix() {
    let origin = Origin::start(ok);
    let before = "x-forwarded-prefix: /shop/\r\n";
    let proxy = TestProxy::start(rule(&origin, replacing("/")));
    let head = sent(&proxy, &origin, "/api/v1/x", before);
    assert_eq!(field(&head, "x-forwarded-prefix"), Some("/api/v1"), "nobody is believed");
    let proxy = TestProxy::set_up(rule(&origin, replacing("/")), trusting());
    let head = sent(&proxy, &origin, "/api/v1/x", before);
    assert_eq!(field(&head, "x-forwarded-prefix"), Some("/shop/api/v1"), "{head}");
    assert_eq!(head.matches("x-forwarded-prefix").count(), 1, "{head}");

    let everything = json!({
        "match": { "any": [{ "path": { "prefix": "/" } }] },
        "filters": [{ "rewrite": { "prefix": "/new" } }],
    });
    let proxy = TestProxy::start(rule(&origin, everything));
    let head = sent(&proxy, &origin, "/x", "");
    assert_eq!((path(&head), field(&head, "x-forwarded-prefix")), ("/new/x", None));
}

#[test]
fn header_templates_expand_request_values() {
    let origin = Origin::start(ok);
    let template = |name: &str, template: &str| json!({ "name": name, "template": template });
    let whole = "{method} {scheme}://{host}{path}?{query}";
    let edits = json!({
        "set": [
            template("x-real-ip", "{clientAddress}"),
            template("x-url", whole),
            { "name": "x-forwarded-port", "value": "8443" },
        ],
        "add": [template("x-query", "all: {query}")],
    });
    let data = json!({
        "filters": [
            { "requestHeaders": edits },
            { "responseHeaders": { "set": [template("x-url", whole)] } },
            { "rewrite": { "host": "inside", "path": "/inside" } },
        ],
    });
    let proxy = TestProxy::set_up(rule(&origin, data.clone()), trusting());
    let fields = "x-forwarded-for: 203.0.113.9\r\nx-forwarded-proto: https\r\n\
                  x-real-ip: 6.6.6.6\r\nx-forwarded-port: 1\r\n";
    let answer = get(&proxy, "/caf\u{e9}/%41?x={1}", fields);
    let url = "GET https://shop:81/caf%C3%A9/%41?x={1}";
    assert_eq!(field(&answer, "x-url"), Some(url), "{answer}");
    let (_, head) = origin.next();
    for (name, value) in [
        ("x-real-ip", "203.0.113.9"),
        ("x-url", url),
        ("x-forwarded-port", "8443"),
        ("x-query", "all: x={1}"),
        ("host", "inside"),
    ] {
        assert_eq!(field(&head, name), Some(value), "{name}: {head}");
        assert_eq!(head.matches(&format!("\r\n{name}: ")).count(), 1, "{name}: {head}");
    }
    let head = sent(&proxy, &origin, "/", "");
    assert!(head.contains("\r\nx-query: all:\r\n"), "no blank at its end: {head}");

    let mut own = data;
    own["filters"].as_array_mut().unwrap().retain(|filter| !filter["responseHeaders"].is_null());
    own["respond"] = json!({ "status": 204 });
    let proxy = TestProxy::start(rule_data_from_json("one", &own).unwrap().rule);
    let answer = get(&proxy, "/x", "");
    assert_eq!(field(&answer, "x-url"), Some("GET http://shop:81/x?"), "{answer}");
}

#[test]
fn lookalikes_of_proxy_headers_are_dropped() {
    let origin = Origin::start(ok);
    let proxy = TestProxy::start(rule(&origin, json!({})));
    let dropped = [
        "Transfer_Encoding",
        "Content_Length",
        "Content.Length",
        "X_Forwarded_For",
        "X.Forwarded-Proto",
        "X_Request-Id",
        "CDN_Loop",
    ];
    let kept = ["X_User", "Api_Key", "Content_Type", "Transfer_Encoding_2", "Request_Id"];
    let fields: String = dropped.iter().chain(&kept).map(|it| format!("{it}: 7\r\n")).collect();
    let head = sent(&proxy, &origin, "/", &fields);
    for name in dropped {
        assert_eq!(field(&head, name), None, "RFC 3875 4.1.18: {head}");
    }
    for name in kept {
        assert_eq!(field(&head, name), Some("7"), "{head}");
    }
}
