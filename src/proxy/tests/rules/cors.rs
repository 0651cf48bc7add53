//! The CORS headers that caches and browsers see, and which rule responds to a preflight.

use std::io::Write;
use std::net::TcpStream;

use serde_json::{Value, json};
use tradewind_model::rule::Rule;
use tradewind_rules::documents::document::rule_data_from_json;

use crate::tests::test_proxy::{Origin, TestProxy, field, status};

const ALLOW_ORIGIN: &str = "access-control-allow-origin";

/// A proxy without a rule for the host `api`, and a target that sends CORS headers itself.
struct Api {
    proxy: TestProxy,
    target: Origin,
}

impl Api {
    fn start() -> Api {
        let elsewhere = rule(&json!({ "match": { "hosts": ["elsewhere"] }, "respond": {} }));
        Api { proxy: TestProxy::start(elsewhere), target: Origin::start(with_own_headers) }
    }

    fn put(&mut self, id: &str, alternative: Value, filters: Value) {
        let data = json!({
            "match": { "any": [alternative] },
            "filters": filters,
            "targets": [{ "url": format!("http://{}", self.target.address) }],
        });
        assert!(self.proxy.put(id, rule(&data)).is_empty());
    }

    fn put_site(&mut self, filters: Value) {
        assert!(
            self.proxy.put("site", rule(&json!({ "site": {}, "filters": filters }))).is_empty()
        );
    }

    fn request(&self, method: &str, more: &str) -> String {
        self.proxy.raw(&format!("{method} / HTTP/1.0\r\nhost: api\r\n{more}\r\n"))
    }

    /// The response to a preflight for a PUT with these headers.
    fn preflight(&self, origin: &str, headers: &str) -> String {
        let announced = format!("access-control-request-headers: {headers}\r\n");
        let more = format!("origin: {origin}\r\naccess-control-request-method: PUT\r\n{announced}");
        self.request("OPTIONS", &more)
    }

    /// Whether the proxy itself allows that PUT.
    fn allows(&self, origin: &str, headers: &str) -> bool {
        let answer = self.preflight(origin, headers);
        status(&answer) == 204 && field(&answer, ALLOW_ORIGIN) == Some(origin)
    }
}

fn rule(data: &Value) -> Rule {
    rule_data_from_json("one", data).unwrap_or_else(|problems| panic!("{problems}")).rule
}

fn cors(origin: &str) -> Value {
    json!({ "cors": { "origins": [origin] } })
}

fn with_own_headers(_: &str, stream: &mut TcpStream) -> bool {
    let fields = "access-control-allow-origin: https://own\r\naccess-control-expose-headers: x-own";
    let answer = format!("HTTP/1.1 200 OK\r\n{fields}\r\ncontent-length: 0\r\n\r\n");
    stream.write_all(answer.as_bytes()).is_ok()
}

#[test]
fn cors_response_without_origin_is_safe_to_cache() {
    let mut api = Api::start();
    for (origin, allowed, vary) in [("*", Some("*"), None), ("https://a", None, Some("origin"))] {
        api.put("api", json!({}), json!([cors(origin)]));
        let answer = api.request("GET", "");
        assert_eq!((field(&answer, ALLOW_ORIGIN), field(&answer, "vary")), (allowed, vary));
    }
}

#[test]
fn cors_filter_conditional_on_origin_adds_vary() {
    let mut api = Api::start();
    for (when, vary) in [
        (json!({ "headers": { "origin": "https://a" } }), Some("origin")),
        (
            json!({ "not": [{ "headerText": [{ "name": "origin", "exact": "b" }] }] }),
            Some("origin"),
        ),
        (json!({ "path": { "prefix": "/fonts" } }), None),
    ] {
        api.put_site(json!([{ "cors": { "origins": ["*"] }, "when": [when] }]));
        api.put("api", json!({}), json!([]));
        assert_eq!(field(&api.request("GET", ""), "vary"), vary, "{when}");
    }
}

#[test]
fn configured_exposed_headers_override_those_from_target() {
    let mut api = Api::start();
    let exposing = |name| json!({ "cors": { "origins": ["app://a"], "exposedHeaders": [name] } });
    api.put_site(json!([exposing("x-site")]));
    for (filters, expected) in [
        (json!([cors("app://a")]), "x-own"),
        (json!([exposing("x-rule")]), "x-rule"),
        (json!([]), "x-site"),
    ] {
        api.put("api", json!({}), filters);
        let answer = api.request("GET", "origin: app://a\r\n");
        assert_eq!(field(&answer, ALLOW_ORIGIN), Some("app://a"), "{answer}");
        assert_eq!(field(&answer, "access-control-expose-headers"), Some(expected), "{answer}");
        assert_eq!(answer.matches("expose-headers").count(), 1, "{answer}");
    }
}

#[test]
fn first_matching_cors_filter_wins() {
    let mut api = Api::start();
    let mut first = cors("https://a");
    first["when"] = json!([{ "path": { "exact": "/" } }]);
    api.put("api", json!({}), json!([first, cors("https://b")]));
    assert!(api.allows("https://a", "x-a") && !api.allows("https://b", "x-a"));
    assert_eq!(field(&api.request("GET", "origin: https://b\r\n"), ALLOW_ORIGIN), None);
}

#[test]
fn preflight_matches_rule_by_announced_header_name() {
    let mut api = Api::start();
    for alternative in [
        json!({ "headers": { "x-version": "2" }, "methods": ["PUT"] }),
        json!({ "headerText": [{ "name": "X-Version", "regex": "^2" }] }),
        json!({ "headerText": [{ "name": "x-version", "present": true }] }),
        json!({ "not": [{ "headerText": [{ "name": "x-version", "present": false }] }] }),
    ] {
        api.put("api", alternative.clone(), json!([cors("https://a")]));
        assert!(api.allows("https://a", "content-type, X-Version"), "{alternative}");
        assert_eq!(field(&api.preflight("https://b", "x-version"), ALLOW_ORIGIN), None);
        assert_eq!(status(&api.preflight("https://a", "x-other")), 404, "{alternative}");
        let announced = "origin: https://a\r\naccess-control-request-headers: x-version\r\n";
        assert_eq!(status(&api.request("OPTIONS", announced)), 404, "no preflight");
        let both = format!("{announced}access-control-request-method: PUT\r\n");
        assert_eq!(status(&api.request("PUT", &both)), 404, "{alternative}");
        assert!(api.target.is_left_alone(), "{alternative}");
    }
}

#[test]
fn unmatched_preflight_never_reaches_target() {
    let mut api = Api::start();
    let mut elsewhere = cors("https://a");
    elsewhere["when"] = json!([{ "path": { "prefix": "/public" } }]);
    for alternative in [json!({ "headers": { "x-key": "1" } }), json!({ "methods": ["PUT"] })] {
        for filters in [json!([]), json!([elsewhere])] {
            api.put("api", alternative.clone(), filters);
            assert_eq!(status(&api.preflight("https://a", "x-key")), 404, "{alternative}");
        }
    }
    assert!(api.target.is_left_alone());
}

#[test]
fn client_address_restrictions_apply_to_preflight() {
    let mut api = Api::start();
    let private = json!({ "headers": { "x-key": "1" }, "clientAddress": ["10.0.0.0/8"] });
    api.put("api", private.clone(), json!([cors("https://a")]));
    assert_eq!(status(&api.preflight("https://a", "x-key")), 404);

    let access = json!({ "access": { "allow": [{ "clientAddress": private["clientAddress"] }] } });
    api.put("api", json!({ "headers": private["headers"] }), json!([cors("https://a"), access]));
    assert_eq!(status(&api.preflight("https://a", "x-key")), 403);
}

#[test]
fn preflight_prefers_rule_that_allows_request() {
    let mut api = Api::start();
    for tenant in ["a", "b"] {
        let filters = json!([cors(&format!("https://{tenant}"))]);
        api.put(tenant, json!({ "headers": { "x-tenant": tenant } }), filters);
    }
    api.put("rest", json!({}), json!([cors("https://rest")]));
    for origin in ["https://a", "https://b", "https://rest"] {
        assert!(api.allows(origin, "x-tenant"), "{origin}");
    }
    assert!(!api.allows("https://c", "x-tenant") && !api.allows("https://a", "x-other"));

    let only_get = json!({ "cors": { "origins": ["https://rest"], "methods": ["GET"] } });
    api.put("a", json!({ "headers": { "x-tenant": "a" } }), json!([only_get]));
    let answer = api.preflight("https://rest", "x-tenant");
    assert_eq!(field(&answer, "access-control-allow-methods"), Some("PUT"), "{answer}");

    // This rule takes every such request, and its target responds to preflights.
    api.put("exact", json!({ "path": { "exact": "/" } }), json!([]));
    assert_eq!(field(&api.preflight("https://b", "x-tenant"), ALLOW_ORIGIN), Some("https://own"));
}

#[test]
fn preflight_matches_cookie_rule_only_as_last_resort() {
    let mut api = Api::start();
    let beta = json!({ "headerText": [{ "name": "cookie", "contains": "beta=1" }] });
    api.put("beta", beta, json!([cors("https://a")]));
    assert!(api.allows("https://a", "x-a"));
    api.put("rest", json!({}), json!([cors("https://b")]));
    assert!(!api.allows("https://a", "x-a") && api.allows("https://b", "x-a"));
}
