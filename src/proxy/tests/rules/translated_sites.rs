//! Complete sites, translated from configurations of other proxies, in front of a small application.

use tradewind_model::network::Network;
use tradewind_rules::documents::document::rules_from_yaml_or_json;
use tradewind_test_support::repository_path;

use crate::tests::test_proxy::{Origin, Setup, TestProxy, field, ok, status};

/// The rules of a site, with the application as their target. Its clients state their address and scheme.
fn proxy(site: &str, origin: &Origin) -> TestProxy {
    let path = repository_path(format!("tests/data/sites/{site}.yaml"));
    let text = std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{site}: {error}"));
    let text = text.replace("TARGET", &origin.address.to_string());
    let rules = rules_from_yaml_or_json(&text).unwrap_or_else(|why| panic!("{site}: {why}"));
    let trusted_proxies = vec![Network::parse("127.0.0.1").unwrap()];
    let mut rules = rules.into_iter();
    let first = rules.next().unwrap();
    let mut proxy =
        TestProxy::set_up(first.rule.clone(), Setup { trusted_proxies, ..Setup::default() });
    // The proxy knows its first rule as `one`, in the place of which the same one may stand.
    assert!(proxy.put(first.id.as_str(), first.rule).is_empty());
    rules.for_each(|rule| assert!(proxy.put(rule.id.as_str(), rule.rule).is_empty()));
    proxy
}

/// What a client gets: the status, 0 for none; and what the application saw: its request line.
fn ask(proxy: &TestProxy, origin: &Origin, request: &str, more: &str) -> (String, u16, String) {
    let (method, url) = request.split_once(' ').unwrap();
    let (scheme, rest) = url.split_once("://").unwrap();
    let (host, path) = rest.split_at(rest.find('/').unwrap());
    let answer = proxy.raw(&format!(
        "{method} {path} HTTP/1.1\r\nhost: {host}\r\nx-forwarded-proto: {scheme}\r\n{more}\
         connection: close\r\n\r\n"
    ));
    let seen = origin.soon().map(|(_, head)| head).unwrap_or_default();
    (answer.clone(), status(&answer), seen)
}

/// A request, headers, the status, and the beginning of what the application saw; empty where it saw none.
type Case = (&'static str, &'static str, u16, &'static str);

fn check(site: &str, cases: &[Case]) -> (TestProxy, Origin) {
    let origin = Origin::start(ok);
    let proxy = proxy(site, &origin);
    for (request, more, expected, line) in cases {
        let (answer, status, seen) = ask(&proxy, &origin, request, more);
        assert_eq!(status, *expected, "{site}: {request} {more}: {answer}");
        assert!(seen.starts_with(line), "{site}: {request} {more}: {seen}");
        assert_eq!(seen.is_empty(), line.is_empty(), "{site}: {request} {more}: {seen}");
    }
    (proxy, origin)
}

const CURL: &str = "user-agent: curl/8\r\n";

#[test]
fn translated_nginx_config_routes_correctly() {
    let (proxy, origin) = check(
        "nginx",
        &[
            ("GET http://app.example.com/a?b", "", 200, "GET /a?b "),
            ("GET http://app.example.com/.git/config", "", 404, ""),
            ("GET http://app.example.com/x/.htpasswd", "", 404, ""),
            ("GET http://other.example/", "", 0, ""),
        ],
    );
    let from = "x-forwarded-for: 203.0.113.9\r\n";
    let (_, _, seen) = ask(&proxy, &origin, "GET http://app.example.com/", from);
    assert_eq!(field(&seen, "x-real-ip"), Some("203.0.113.9"));
    let (answer, ..) = ask(&proxy, &origin, "GET http://app.example.com/.svn/", "");
    assert!(answer.ends_with("<h1>There is no such page</h1>"), "{answer}");
}

#[test]
fn translated_caddy_config_routes_correctly() {
    let (proxy, origin) = check(
        "caddy",
        &[
            ("GET https://example.org/page", "", 200, "GET /page "),
            ("GET https://example.org/api/users", "", 200, "GET /users "),
            ("GET https://example.org/proxy-health", "", 200, ""),
            ("GET https://www.example.org/page?a=b", "", 301, ""),
        ],
    );
    let (answer, ..) = ask(&proxy, &origin, "GET https://www.example.org/page?a=b", "");
    assert_eq!(field(&answer, "location"), Some("https://example.org/page?a=b"));
    let (answer, ..) = ask(&proxy, &origin, "GET https://example.org/proxy-health", "");
    assert_eq!(field(&answer, "strict-transport-security"), Some("max-age=31536000"));
}

#[test]
fn translated_haproxy_config_routes_correctly() {
    check(
        "haproxy",
        &[
            ("GET http://tools.example.net/grafana/d/1", CURL, 200, "GET /d/1 "),
            ("GET http://tools.example.net/other", CURL, 200, "GET /other "),
            ("GET http://tools.example.net/stats", CURL, 200, "GET /stats "),
            (
                "GET http://tools.example.net/stats",
                "user-agent: curl/8\r\nx-forwarded-for: 10.1.82.7\r\n",
                403,
                "",
            ),
            ("GET http://tools.example.net/other", "user-agent: SQLMap/1.7\r\n", 403, ""),
            ("GET http://tools.example.net/other", "", 403, ""),
        ],
    );
}

#[test]
fn translated_traefik_config_routes_correctly() {
    let inside = "x-forwarded-for: 192.168.0.7\r\n";
    let (proxy, origin) = check(
        "traefik",
        &[
            ("GET http://gate.example.com/", inside, 200, "GET / "),
            ("GET http://gate.example.com/", "x-forwarded-for: 203.0.113.9\r\n", 403, ""),
            ("GET http://a.example.com/whoami/x", inside, 200, "GET /v1/whoami/x "),
            ("POST http://a.example.com/whoami", inside, 404, ""),
            ("GET https://www.shop.example/p?q=1", "", 308, ""),
        ],
    );
    let (answer, ..) = ask(&proxy, &origin, "GET https://www.shop.example/p?q=1", "");
    assert_eq!(field(&answer, "location"), Some("https://shop.example/p?q=1"));
    let (_, _, seen) = ask(&proxy, &origin, "GET http://a.b.example.com/whoami", "");
    assert_eq!(field(&seen, "x-tenant"), Some("a.b"));
}

#[test]
fn translated_kubernetes_ingress_routes_correctly() {
    let preflight =
        "origin: https://frontend.example.com\r\naccess-control-request-method: PUT\r\n";
    let (proxy, origin) = check(
        "ingress",
        &[
            ("GET https://shop.example.com/api/orders/7?x=1", "", 200, "GET /orders/7?x=1 "),
            ("GET https://shop.example.com/api", "", 200, "GET / "),
            (
                "GET https://shop.example.com/api/orders",
                "x-canary: always\r\n",
                200,
                "GET /canary/orders ",
            ),
            ("GET http://shop.example.com/api/orders", "", 308, ""),
            ("OPTIONS https://shop.example.com/api/orders", preflight, 204, ""),
        ],
    );

    let page = "origin: https://frontend.example.com\r\n";
    let (answer, ..) = ask(&proxy, &origin, "GET https://shop.example.com/api/a", page);
    let allowed = field(&answer, "access-control-allow-origin");
    assert_eq!(allowed, Some("https://frontend.example.com"), "{answer}");
}

#[test]
fn translated_envoy_config_routes_correctly() {
    let (proxy, origin) = check(
        "envoy",
        &[
            ("GET http://edge.example.net/a", "", 200, "GET /a "),
            ("GET http://edge.example.net/redirect?a", "", 302, ""),
            ("GET http://edge.example.net/direct", "", 201, ""),
            ("GET http://edge.example.net/service/shop/items/7", "", 200, "GET /lookup?id=7 "),
        ],
    );
    let (_, _, seen) = ask(&proxy, &origin, "GET http://edge.example.net/service/shop/items/7", "");
    assert_eq!(field(&seen, "host"), Some("shop.internal.example"));
    let (answer, _, seen) =
        ask(&proxy, &origin, "GET http://edge.example.net/a", "origin: http://x\r\n");
    assert_eq!(field(&seen, "host"), Some("www.internal.example"));
    assert_eq!(field(&answer, "access-control-expose-headers"), Some("grpc-status, grpc-message"));
}
