//! Redirects: their locations, and that none leads to the requested URL.

use http::{Request, Version};
use serde_json::{Value, json};
use tradewind_model::network::Network;
use tradewind_rules::documents::document::rule_data_from_json;

use crate::phases::explain;
use crate::tests::test_proxy::{Setup, TestProxy, field, status};

/// A proxy with this redirect, `one`, and a rule behind it, `rest`, that answers everything. Its
/// clients say themselves which scheme they use.
fn proxy(one: &Value) -> TestProxy {
    let rule = |data: &Value| rule_data_from_json("one", data).unwrap().rule;
    let trusted_proxies = vec![Network::parse("127.0.0.1").unwrap()];
    let mut proxy = TestProxy::set_up(rule(one), Setup { trusted_proxies, ..Setup::default() });
    assert!(proxy.put("rest", rule(&json!({ "respond": { "body": "here" } }))).is_empty());
    proxy
}

/// Where a request for this URL is sent; none where the rule behind answers it. What is explained
/// is the same.
fn location_for(proxy: &TestProxy, url: &str) -> Option<String> {
    let (scheme, rest) = url.split_once("://").unwrap();
    let (host, path) = rest.split_at(rest.find('/').unwrap());
    let answer = proxy.raw(&format!(
        "GET {path} HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n\
         x-forwarded-proto: {scheme}\r\n\r\n"
    ));
    let request = Request::get(url).version(Version::HTTP_10).body(()).unwrap();
    let explained = explain::explain(&proxy.state.published().load(), &request, None);
    let rule = if status(&answer) == 200 { "rest" } else { "one" };
    assert_eq!(explained.rule.unwrap().as_str(), rule, "{url}: {answer}");
    field(&answer, "location").map(str::to_string)
}

#[test]
fn redirect_without_status_keeps_the_method() {
    let moved = json!({ "host": "new" });
    let in_filter = json!({ "respond": {}, "filters": [{ "redirect": moved }] });
    let with_status = json!({ "redirect": { "host": "new", "status": 302 } });

    for (rule, for_writes) in
        [(json!({ "redirect": moved }), 307), (in_filter, 307), (with_status, 302)]
    {
        let proxy = proxy(&rule);
        for (method, expected) in
            [("GET", 302), ("HEAD", 302), ("POST", for_writes), ("DELETE", for_writes)]
        {
            let head = format!("{method} / HTTP/1.1\r\nhost: shop\r\nconnection: close\r\n\r\n");
            let request = Request::builder().method(method).uri("/").header("host", "shop");
            let routes = proxy.state.published().load();

            let response = proxy.raw(&head);
            let explained = explain::explain(&routes, &request.body(()).unwrap(), None);

            assert_eq!(status(&response), expected, "{method} for {rule}");
            assert_eq!(explained.verdict.status_code(), Some(expected), "{method} for {rule}");
        }
    }
}

#[test]
fn redirect_drops_port_when_scheme_or_host_changes() {
    for (redirect, url, location) in [
        // The configured port is used, and omitted if it is the default for the scheme.
        (json!({ "port": 8443 }), "https://shop/x", "https://shop:8443/x"),
        (json!({ "port": 80 }), "http://shop:8080/x", "http://shop/x"),
        (json!({ "scheme": "https", "port": 443 }), "http://shop/x", "https://shop/x"),
        (json!({ "scheme": "https", "port": 8443 }), "http://shop/x", "https://shop:8443/x"),
        (json!({ "host": "new:81" }), "https://shop:8443/x", "https://new:81/x"),
        (json!({ "host": "new:81", "port": 82 }), "http://shop/x", "http://new:82/x"),
        (json!({ "host": "new", "keepPort": true }), "http://shop:81/x", "http://new:81/x"),
        (json!({ "host": "new", "keepPort": true }), "https://shop/x", "https://new/x"),
        // The port is dropped if the scheme or the host changes.
        (json!({ "scheme": "https" }), "http://shop:8080/x", "https://shop/x"),
        (json!({ "scheme": "https", "host": "new" }), "https://shop:8443/x", "https://new/x"),
        (json!({ "host": "new" }), "http://shop:8080/x", "http://new/x"),
        (json!({ "host": "[::1]" }), "http://[::2]:81/x", "http://[::1]/x"),
        // Otherwise, the port of the request is kept.
        (json!({ "path": "/y" }), "https://shop:8443/x", "https://shop:8443/y"),
        (json!({ "scheme": "http", "path": "/y" }), "http://shop:8080/x", "http://shop:8080/y"),
    ] {
        let actual = location_for(&proxy(&json!({ "redirect": redirect })), url);
        assert_eq!(actual.as_deref(), Some(location), "{redirect} from {url}");
    }
}

#[test]
fn redirect_preserves_query_unless_overridden() {
    let old = json!({ "any": [{ "path": { "prefix": "/old" } }] });
    for (redirect, path, location) in [
        (json!({ "path": "/new" }), "/old?a=b&c", "/new?a=b&c"),
        (json!({ "path": "/new?d" }), "/old?a=b", "/new?d"),
        (json!({ "path": "/new?" }), "/old?a=b", "/new"),
        (json!({ "prefix": "/new" }), "/old?a=b", "/new?a=b"),
        (json!({ "prefix": "/new" }), "/old/%3a/./x?a=b", "/new/%3a/./x?a=b"),
        (json!({ "prefix": "/new" }), "/old/", "/new/"),
        (json!({ "prefix": "/" }), "/%6fld/x", "/x"),
        (json!({ "prefix": "/" }), "/old", "/"),
        (json!({ "host": "shop" }), "/old?a=b", "/old?a=b"),
    ] {
        let proxy = proxy(&json!({ "match": old, "redirect": redirect }));
        let actual = location_for(&proxy, &format!("http://host{path}"));
        let host = if redirect["host"].is_null() { "host" } else { "shop" };
        assert_eq!(actual, Some(format!("http://{host}{location}")), "{redirect} from {path}");
    }
}

#[test]
fn redirect_to_same_url_is_skipped() {
    let https = proxy(&json!({ "redirect": { "scheme": "https", "status": 308 } }));
    assert_eq!(location_for(&https, "http://shop/cart?x").as_deref(), Some("https://shop/cart?x"));
    for url in ["https://shop/cart?x", "https://SHOP:443/cart", "https://shop./"] {
        assert_eq!(location_for(&https, url), None, "{url}");
    }

    let other_port = proxy(&json!({ "redirect": { "scheme": "https", "port": 8443 } }));
    assert!(location_for(&other_port, "https://shop/").is_some());
    assert_eq!(location_for(&other_port, "https://shop:8443/"), None);
    assert_eq!(location_for(&https, "https://shop:8443/cart"), None, "wherever https is served");

    let canonical = proxy(&json!({ "redirect": { "host": "www.shop" } }));
    assert!(location_for(&canonical, "http://shop/x").is_some());
    assert_eq!(location_for(&canonical, "http://WWW.shop/x"), None);

    let one_page = proxy(&json!({ "redirect": { "path": "/caf%c3%a9|~" } }));
    assert_eq!(
        location_for(&one_page, "http://shop/").as_deref(),
        Some("http://shop/caf%c3%a9%7C~")
    );
    for path in ["/caf%C3%A9%7c%7E", "/caf%c3%a9|~", "/./caf%C3%A9%7C~?x=y"] {
        assert_eq!(location_for(&one_page, &format!("http://shop{path}")), None, "{path}");
    }

    let no_query = proxy(&json!({ "redirect": { "path": "/new?" } }));
    assert!(location_for(&no_query, "http://shop/new?x").is_some());
    assert_eq!(location_for(&no_query, "http://shop/new"), None);

    let nowhere = proxy(&json!({ "redirect": { "status": 301 } }));
    assert_eq!(location_for(&nowhere, "http://shop/x?y"), None);
}

#[test]
fn rule_can_match_on_scheme() {
    let rule = json!({
        "match": { "any": [{ "scheme": "http" }] },
        "redirect": { "host": "plain" },
    });
    let proxy = proxy(&rule);
    assert_eq!(location_for(&proxy, "http://shop/").as_deref(), Some("http://plain/"));
    assert_eq!(location_for(&proxy, "https://shop/"), None);
}

#[test]
fn redirect_without_host_header_is_relative() {
    let ask = |proxy: &TestProxy, path: &str| proxy.raw(&format!("GET {path} HTTP/1.0\r\n\r\n"));
    let proxy = proxy(&json!({ "redirect": { "scheme": "https" } }));
    assert_eq!(field(&ask(&proxy, "/x?y"), "location"), Some("/x?y"));
    let answer = ask(&proxy, "//elsewhere.example/x");
    let location = field(&answer, "location");
    assert_eq!(location, Some("/.//elsewhere.example/x"), "RFC 3986 4.2: no host");
}
