//! Templates with a request header or a query parameter, whose values the client chooses.

use serde_json::{Value, json};
use tradewind_rules::documents::document::rule_data_from_json;

use crate::tests::access::auth_proxy::{ANNA, AuthProxy, basic_auth, protected};
use crate::tests::test_proxy::{Origin, TestProxy, field, ok, status};

/// A filter of this kind that sets `x-made`.
fn setting(kind: &str, template: &str) -> Value {
    json!({ kind: { "set": [{ "name": "x-made", "template": template }] } })
}

fn rewrite(template: &str) -> Value {
    json!({ "rewrite": { "pathTemplate": template } })
}

fn get(proxy: &TestProxy, path: &str, more: &str) -> String {
    proxy.raw(&format!("GET {path} HTTP/1.0\r\nhost: shop\r\n{more}\r\n"))
}

fn path_of(head: &str) -> &str {
    head.split(' ').nth(1).unwrap()
}

#[test]
fn header_template_expands_header_and_query_values() {
    let proxy = AuthProxy::start(&[setting("requestHeaders", "{header.X-Org} {query.q}")]);
    for (request, headers, expected) in [
        ("GET /?a=1&q=b+c%21&q=d", "x-org: Müller\r\nx-org: other\r\n", "Müller b c!"),
        ("GET /?%71=a%0D%0Ax-admin:+1%00", "", "a%0D%0Ax-admin: 1%00"),
        ("GET /", "x-made: forged\r\n", ""),
    ] {
        let head = proxy.forwarded(request, headers);
        assert_eq!(field(&head, "x-made"), Some(expected), "{head}");
        assert_eq!(field(&head, "x-admin"), None, "{head}");
    }
}

#[test]
fn template_value_cannot_escape_path_segment_or_parameter() {
    let proxy = AuthProxy::start(&[rewrite("/files/{query.id}/public?org={header.x-org}")]);
    for (id, expected) in [("a.b", "a.b"), ("a%3Fb%23+c", "a%3Fb%23%20c"), ("%252e", "%252e")] {
        let head = proxy.forwarded(&format!("GET /?id={id}"), "x-org: a&admin=1#\r\n");
        assert_eq!(path_of(&head), format!("/files/{expected}/public?org=a%26admin%3D1%23"));
    }
    assert_eq!(path_of(&proxy.forwarded("GET /?id=1", "")), "/files/1/public?org=");
    for id in ["", ".", "..", "%2e%2E", "../admin", "a/b", "a%2Fb", "a%5Cb", "..;", ";", "a%00"] {
        assert_eq!(proxy.status(&format!("GET /?id={id}"), ""), 400, "{id}");
    }
    assert!(proxy.target.is_left_alone());
}

#[test]
fn template_value_cannot_rewrite_to_protected_path() {
    let below = |path: &str| json!([{ "path": { "prefix": path } }]);
    let mut proxy = AuthProxy::start(&[rewrite("/{query.page}?")]);
    let mut password = basic_auth(json!({}));
    password["when"] = below("/staff");
    let limit = json!({ "rateLimit": { "rate": "1000/s" } });
    proxy.set_site(&[json!({ "access": { "deny": below("/internal") } }), password, limit]);
    let filters = [basic_auth(json!({}))];
    let admin = json!({ "match": { "any": below("/admin") }, "filters": filters, "respond": {} });
    assert!(
        proxy.inner.put("admin", rule_data_from_json("admin", &admin).unwrap().rule).is_empty()
    );
    for page in ["internal", "INTERNAL", "staff", "admin", "%61dmin"] {
        assert_eq!(proxy.status(&format!("GET /?page={page}"), ""), 403, "{page}");
    }
    assert!(proxy.target.is_left_alone());
    assert_eq!(path_of(&proxy.forwarded("GET /?page=about", "")), "/about");
    assert_eq!(path_of(&proxy.forwarded("GET /staff?page=staff", ANNA)), "/staff");

    proxy.set_filters(&[rewrite("/internal/{query.page}?")]);
    assert_eq!(path_of(&proxy.forwarded("GET /?page=about", "")), "/internal/about");
}

#[test]
fn template_value_cannot_change_redirect_host() {
    let data = json!({ "redirect": { "pathTemplate": "/{header.x-to}?" } });
    let proxy = TestProxy::start(rule_data_from_json("one", &data).unwrap().rule);
    let answer = get(&proxy, "/", "x-to: @evil.example\r\n");
    assert_eq!(field(&answer, "location"), Some("http://shop/%40evil.example"));
    assert_eq!(field(&answer, "vary"), Some("x-to"));
    for value in ["/evil.example", "\\evil.example", "https://evil.example"] {
        assert_eq!(status(&get(&proxy, "/", &format!("x-to: {value}\r\n"))), 400, "{value}");
    }
    for template in ["{header.x-to}", "{query.to}.shop.example"] {
        let data = json!({ "redirect": { "hostTemplate": template } });
        assert!(rule_data_from_json("one", &data).is_err(), "{template}");
    }
}

#[test]
fn template_uses_authenticated_user_instead_of_spoofed_header() {
    let mut auth = basic_auth(json!({ "userHeader": "remote-user" }));
    auth["when"] = json!([{ "path": { "prefix": "/private" } }]);
    let mut redirect = json!({ "redirect": { "pathTemplate": "/new?user={header.remote-user}" } });
    redirect["when"] = json!([{ "path": { "exact": "/old" } }]);
    let made = "{header.remote-user},{header.remote_user},{header.authorization}";
    let url = rewrite("/?user={header.remote-user}");
    let proxy = AuthProxy::start(&[auth, redirect, url, setting("requestHeaders", made)]);
    let forged = "remote-user: root\r\nremote_user: root\r\n";

    let head = proxy.forwarded("GET /private", &format!("{forged}{ANNA}"));
    assert_eq!((path_of(&head), field(&head, "x-made")), ("/?user=anna", Some("anna,anna,")));
    let head = proxy.forwarded("GET /public", forged);
    assert_eq!((path_of(&head), field(&head, "x-made")), ("/?user=", Some(",,")));
    let answer = get(&proxy.inner, "/old", forged);
    assert_eq!(field(&answer, "location"), Some("http://shop/new?user="), "before authentication");
}

#[test]
fn stripped_header_expands_to_empty_string() {
    let filters = [setting("requestHeaders", "{header.x-forwarded-user},{header.x-org}")];
    let sent = "x-forwarded-user: root\r\nx-org: a\r\n";
    let trusting = AuthProxy::start(&filters);
    assert_eq!(field(&trusting.forwarded("GET /", sent), "x-made"), Some("root,a"));

    let target = Origin::start(ok);
    let proxy = TestProxy::start(protected(&filters, &format!("http://{}", target.address)));
    get(&proxy, "/", &format!("{sent}connection: x-org\r\n"));
    assert_eq!(field(&target.next().1, "x-made"), Some(","));
}

#[test]
fn header_template_adds_vary_when_response_depends_on_it() {
    let mut proxy = AuthProxy::start(&[]);
    for (filter, vary) in [
        (setting("responseHeaders", "{header.x-org}"), Some("x-org")),
        (rewrite("/{header.x-org}{path}"), Some("x-org")),
        (json!({ "redirect": { "pathTemplate": "/{header.x-org}" } }), Some("x-org")),
        (setting("responseHeaders", "{query.org}"), None),
        (setting("requestHeaders", "{header.x-org}"), None),
    ] {
        proxy.set_filters(std::slice::from_ref(&filter));
        assert_eq!(field(&get(&proxy.inner, "/", "x-org: a\r\n"), "vary"), vary, "{filter}");
    }
}

#[test]
fn rate_limit_key_decodes_query_parameter() {
    let limit = json!({ "rateLimit": { "rate": "1/h", "key": { "template": "{query.key}" } } });
    let proxy = AuthProxy::start(&[limit]);
    for (query, expected) in [("key=a", 200), ("x=1&k%65y=%61", 429), ("key=b", 200)] {
        assert_eq!(proxy.status(&format!("GET /?{query}"), ""), expected, "{query}");
    }
}

#[test]
fn capture_groups_are_scoped_to_their_filter() {
    let when = |mut filter: Value, expressions: &[&str]| {
        filter["when"] = expressions.iter().map(|it| json!({ "path": { "regex": it } })).collect();
        filter
    };
    let proxy = AuthProxy::start(&[
        when(rewrite("/api/{part}"), &["/v1/(?<part>[^/]*)/.*", "/v2/[^/]*/(?<part>.*)"]),
        when(setting("requestHeaders", "{part}"), &["/(?<part>v[0-9])/.*"]),
    ]);

    for (path, sent, made) in
        [("/v1/a/b", "/api/a", Some("v1")), ("/v2/a/b", "/api/b", Some("v2")), ("/c", "/c", None)]
    {
        let head = proxy.forwarded(&format!("GET {path}"), "");
        assert_eq!((path_of(&head), field(&head, "x-made")), (sent, made), "{head}");
    }

    let of_other = [when(rewrite("/"), &["/(?<part>.*)"]), setting("requestHeaders", "{part}")];
    let in_one_alternative = [when(rewrite("/{part}"), &["/a/(?<part>.*)", "/b"])];
    for filters in [&of_other[..], &in_one_alternative] {
        let data = json!({ "filters": filters, "targets": [{ "url": "http://a" }] });
        assert!(rule_data_from_json("a", &data).unwrap_err().to_string().contains("named group"));
    }
}

#[test]
fn rate_limit_can_be_keyed_by_capture_group() {
    let paths = json!([{ "path": { "regex": "/(?<team>[a-z]+)/.*" } }]);
    let limit = json!({ "rate": "1/h", "key": { "template": "{team}" } });
    for data in [
        json!({ "match": { "any": paths }, "filters": [{ "rateLimit": limit }], "respond": {} }),
        json!({ "filters": [{ "rateLimit": limit, "when": paths }], "respond": {} }),
    ] {
        let proxy =
            TestProxy::set_up(rule_data_from_json("one", &data).unwrap().rule, Default::default());
        let statuses = ["/a/1", "/b/1", "/a/2"].map(|path| status(&get(&proxy, path, "")));
        assert_eq!(statuses, [200, 200, 429], "{data}");
    }
}
