//! Which requests share an entry.

use serde_json::{Value, json};
use tradewind_model::network::Network;

use super::scripted::{CachingProxy, FRESH, Target};
use crate::tests::test_proxy::{Origin, Setup, field};

/// Asserts that each of these requests has an entry of its own.
fn assert_apart(proxy: &CachingProxy, fields: &str, requests: &[(&str, &str)]) {
    for (number, (request, headers)) in requests.iter().enumerate() {
        assert_eq!(
            proxy.miss(request, headers, fields, &number.to_string()).text(),
            number.to_string()
        );
    }
    for (number, (request, headers)) in requests.iter().enumerate() {
        assert_eq!(proxy.hit(request, headers).text(), number.to_string(), "{request} {headers}");
    }
}

fn with_filter(filter: &Value) -> CachingProxy {
    CachingProxy::with(&json!({ "filters": [{ "cache": {} }, filter] }))
}

#[test]
fn cache_key_includes_exact_url_and_origin() {
    let proxy = CachingProxy::start();
    let requests = [
        ("GET /a", ""),
        ("GET /%61", ""),
        ("GET /a?", ""),
        ("GET /a?x=1&y=2", ""),
        ("GET /a?y=2&x=1", ""),
        ("GET /a", "host: other\r\n"),
        ("GET /a", "host: shop:81\r\n"),
        ("GET /a", "origin: https://app\r\n"),
    ];
    assert_apart(&proxy, FRESH, &requests);
    let unsent = "x-forwarded-host: other\r\norigin: https://new\r\nconnection: origin\r\n";
    assert_eq!(proxy.hit("GET /a", unsent).text(), "0", "the target would receive neither");
}

#[test]
fn cache_key_omits_origin_when_cors_is_configured() {
    let proxy =
        with_filter(&json!({ "cors": { "origins": ["https://a.example", "https://b.example"] } }));
    proxy.miss("GET /", "origin: https://a.example\r\n", FRESH, "page");
    let hit = proxy.hit("GET /", "origin: https://b.example\r\n");
    assert_eq!(hit.field("access-control-allow-origin"), Some("https://b.example"));
}

#[test]
fn ignored_query_parameters_are_stripped_before_caching() {
    let proxy =
        CachingProxy::with(&json!({ "filters": [{ "cache": { "ignoreQuery": ["utm_*"] } }] }));
    for (sent, received) in [("/?utm_a=1&id=7", "/?id=7"), ("/?utm_a=1", "/")] {
        let client = proxy.send(&format!("GET {sent}"), "");
        let pending = proxy.target.next();
        assert!(pending.head.starts_with(&format!("GET {received} ")), "{}", pending.head);
        pending.respond(200, FRESH, received);
        client.reply();
    }
    assert_eq!(proxy.hit("GET /?id=7&utm_b=2", "").text(), "/?id=7");
    assert_eq!(proxy.hit("GET /", "").text(), "/");
}

#[test]
fn cache_key_includes_forwarded_headers_except_client_address() {
    let trusted_proxies = vec![Network::parse("127.0.0.0/8").unwrap()];
    let proxy = CachingProxy::set_up(&json!({}), Setup { trusted_proxies, ..Setup::default() });
    let requests = [
        ("GET /", "x-forwarded-for: 192.0.2.1\r\n"),
        ("GET /", "x-forwarded-host: other\r\n"),
        ("GET /", "x-forwarded-proto: https\r\n"),
        ("GET /", "x-forwarded-prefix: /app\r\n"),
        ("GET /", "forwarded: for=192.0.2.1;host=other\r\n"),
    ];
    assert_apart(&proxy, FRESH, &requests);
    assert_eq!(proxy.hit("GET /", "x-forwarded-for: 192.0.2.2\r\n").text(), "0");
}

fn assert_keyed_by_x_from_and_not_by_address(set: &serde_json::Value) {
    let filters = json!([{ "cache": {} }, { "requestHeaders": { "set": set } }]);
    let trusted_proxies = vec![Network::parse("127.0.0.0/8").unwrap()];
    let setup = Setup { trusted_proxies, ..Setup::default() };
    let proxy = CachingProxy::set_up(&json!({ "filters": filters }), setup);
    assert_apart(&proxy, FRESH, &[("GET /", "x-from: a\r\n"), ("GET /", "x-from: b\r\n")]);
    assert_eq!(proxy.hit("GET /", "x-from: a\r\nx-forwarded-for: 192.0.2.2\r\n").text(), "0");
}

#[test]
fn cache_key_includes_added_headers_except_client_address() {
    let set = json!([{ "name": "x-tenant", "template": "{header.x-from}" },
                     { "name": "x-client", "template": "{clientAddress}" }]);
    assert_keyed_by_x_from_and_not_by_address(&set);
}

#[test]
fn cache_key_omits_client_address_from_mixed_template() {
    let set = json!([{ "name": "x-tenant", "template": "{header.x-from}@{clientAddress}" }]);
    assert_keyed_by_x_from_and_not_by_address(&set);
}

#[test]
fn conditional_header_edit_changes_cache_key() {
    let address = json!([{ "name": "x-debug", "template": "{clientAddress}" }]);
    for edit in [json!({ "remove": ["x-debug"] }), json!({ "set": address })] {
        let when = json!([{ "headers": { "x-outside": "1" } }]);
        let proxy = with_filter(&json!({ "requestHeaders": edit, "when": when }));
        let requests = [("GET /", "x-debug: 1\r\n"), ("GET /", "x-outside: 1\r\n")];
        assert_apart(&proxy, FRESH, &requests);
        assert_eq!(proxy.hit("GET /", "x-outside: 1\r\nx-debug: 1\r\n").text(), "1");
    }
}

#[test]
fn obfuscated_form_of_excluded_path_is_not_cached() {
    let below = |prefix: &str| json!([{ "path": { "prefix": prefix } }]);
    let except = json!([{ "cache": { "off": true }, "when": below("/admin") }, { "cache": {} }]);
    let only = json!([{ "cache": {}, "when": below("/static") }]);
    for filters in [except, only] {
        let proxy = CachingProxy::with(&json!({ "filters": filters }));
        for path in ["/admin", "//admin", "/admin;x", "/Admin/a", "/static/..;/admin"] {
            for body in ["first", "second"] {
                assert_eq!(proxy.miss(&format!("GET {path}"), "", FRESH, body).text(), body);
            }
        }
        let cached = ["GET /static/a", "GET /static//a;v=1", "GET /static/a%20b"];
        assert_apart(&proxy, FRESH, &cached.map(|request| (request, "")));
    }
}

#[test]
fn cached_gzip_body_requires_matching_accept_encoding() {
    let proxy = CachingProxy::start();
    let gzip = "accept-encoding: gzip\r\n";
    proxy.miss("GET /", gzip, &format!("{FRESH}content-encoding: gzip\r\n"), "coded");
    assert_eq!(proxy.hit("GET /", gzip).text(), "coded");
    assert_eq!(proxy.miss("GET /", "", FRESH, "plain").text(), "plain");
    assert_eq!(proxy.hit("GET /", "").text(), "plain");
}

#[test]
fn urls_rewritten_to_same_path_are_cached_separately() {
    let proxy = with_filter(&json!({ "rewrite": { "pathTemplate": "/{header.x-page}" } }));
    let requests =
        [("GET /a", "x-page: 1\r\n"), ("GET /a", "x-page: 2\r\n"), ("GET /b", "x-page: 1\r\n")];
    assert_apart(&proxy, FRESH, &requests);
}

#[test]
fn rules_with_same_target_do_not_share_cache_entries() {
    let mut proxy = CachingProxy::start();
    let matching = json!({ "match": { "any": [{ "headers": { "x-beta": "1" } }] } });
    assert!(proxy.inner.put("beta", proxy.target.rule(&matching)).is_empty());
    assert_apart(&proxy, FRESH, &[("GET /", "x-beta: 1\r\n"), ("GET /", "")]);
    assert_eq!(proxy.hit("GET /", "x-beta: 0\r\n").text(), "1");
}

#[test]
fn vary_uses_headers_as_sent_to_target() {
    let proxy = CachingProxy::start();
    let by_language = format!("{FRESH}vary: accept-language\r\n");
    let hidden = "accept-language: de\r\nconnection: accept-language\r\n";
    assert_apart(&proxy, &by_language, &[("GET /", hidden), ("GET /", "accept-language: de\r\n")]);
    assert_eq!(proxy.hit("GET /", "").text(), "0");

    proxy.miss("GET /address", "", &format!("{FRESH}vary: x-forwarded-for\r\n"), "loopback");
    assert_eq!(proxy.hit("GET /address", "x-forwarded-for: 192.0.2.1\r\n").text(), "loopback");
}

#[test]
fn client_cannot_select_cached_variant_of_another_address() {
    let trusted_proxies = vec![Network::parse("127.0.0.0/8").unwrap()];
    let proxy = CachingProxy::set_up(&json!({}), Setup { trusted_proxies, ..Setup::default() });
    // The target receives the first one with the address of the trusted proxy appended.
    let requests = [
        ("GET /", "x-forwarded-for: 192.0.2.1\r\n"),
        ("GET /", "x-forwarded-for: 192.0.2.1, 127.0.0.1\r\n"),
    ];
    assert_apart(&proxy, &format!("{FRESH}vary: x-forwarded-for\r\n"), &requests);
}

#[test]
fn accept_encoding_is_normalised_for_caching() {
    let proxy = CachingProxy::start();
    let client = proxy.send("GET /", "accept-encoding: gzip, deflate, br;q=0.9\r\n");
    let pending = proxy.target.next();
    assert_eq!(pending.field("accept-encoding"), Some("br, gzip"));
    pending.respond(200, &format!("{FRESH}vary: accept-encoding\r\n"), "coded");
    client.reply();
    assert_eq!(proxy.hit("GET /", "accept-encoding: br,gzip,sdch\r\n").text(), "coded");
    let other = proxy.miss("GET /", "accept-encoding: gzip\r\n", FRESH, "other");
    assert_eq!(other.cache_status(), "fwd=vary-miss; stored");
}

#[test]
fn cache_entry_is_served_until_its_target_is_drained() {
    let mut proxy = CachingProxy::start();
    let new = Target::start();
    proxy.miss("GET /", "", "cache-control: max-age=60\r\netag: \"1\"\r\n", "old");
    let targets = |weight: u32| json!({ "targets": [{ "url": proxy.target.url(), "weight": weight }, { "url": new.url(), "weight": 1 }] });
    let (added, moved) = (new.rule(&targets(1)), new.rule(&targets(0)));
    assert!(proxy.inner.put("one", added).is_empty());
    assert_eq!(proxy.hit("GET /", "").text(), "old");

    assert!(proxy.inner.put("one", moved).is_empty());
    let client = proxy.send("GET /", "");
    let pending = new.next();
    assert_eq!(pending.field("if-none-match"), None);
    pending.respond(200, FRESH, "new");
    assert_eq!(client.reply().text(), "new");
}

#[test]
fn canary_keeps_its_share_of_cache_hits() {
    fn name_itself(head: &str, stream: &mut std::net::TcpStream) -> bool {
        let port = stream.local_addr().unwrap().port();
        let answer =
            format!("HTTP/1.1 200 OK\r\n{FRESH}x-port: {port}\r\ncontent-length: 0\r\n\r\n");
        field(head, "host").is_some()
            && std::io::Write::write_all(stream, answer.as_bytes()).is_ok()
    }
    let [stable, canary] = [(); 2].map(|()| Origin::start(name_itself));
    let target = |origin: &Origin, weight: u32| json!({ "url": format!("http://{}", origin.address), "weight": weight });
    let proxy = CachingProxy::with(&json!({ "targets": [target(&stable, 9), target(&canary, 1)] }));
    let port = canary.address.port().to_string();
    let is_canary = |_: &u32| proxy.send("GET /", "").reply().field("x-port") == Some(&port);
    let count = (0..100).filter(is_canary).count();
    assert!((7..=13).contains(&count), "{count} of 100");
    for origin in [stable, canary] {
        origin.next();
        assert!(origin.is_left_alone());
    }
}
