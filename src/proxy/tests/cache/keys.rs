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
fn the_url_counts_byte_for_byte_and_so_does_the_origin() {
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
fn the_origin_is_no_part_of_the_key_if_the_rule_has_cors() {
    let proxy =
        with_filter(&json!({ "cors": { "origins": ["https://a.example", "https://b.example"] } }));
    proxy.miss("GET /", "origin: https://a.example\r\n", FRESH, "page");
    let hit = proxy.hit("GET /", "origin: https://b.example\r\n");
    assert_eq!(hit.field("access-control-allow-origin"), Some("https://b.example"));
}

#[test]
fn ignored_parameters_reach_neither_the_key_nor_the_target() {
    let proxy =
        CachingProxy::with(&json!({ "filters": [{ "cache": { "ignoreQuery": ["utm_*"] } }] }));
    for (sent, received) in [("/?utm_a=1&id=7", "/?id=7"), ("/?utm_a=1", "/")] {
        let client = proxy.send(&format!("GET {sent}"), "");
        let asked = proxy.target.next();
        assert!(asked.head.starts_with(&format!("GET {received} ")), "{}", asked.head);
        asked.respond(200, FRESH, received);
        client.reply();
    }
    assert_eq!(proxy.hit("GET /?id=7&utm_b=2", "").text(), "/?id=7");
    assert_eq!(proxy.hit("GET /", "").text(), "/");
}

#[test]
fn what_a_trusted_proxy_states_counts_except_for_the_address() {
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
fn fields_that_the_rule_sets_count_except_for_the_address_of_the_client() {
    let set = json!([{ "name": "x-tenant", "template": "{header.x-from}" },
                     { "name": "x-client", "template": "{clientAddress}" }]);
    assert_keyed_by_x_from_and_not_by_address(&set);
}

#[test]
fn only_the_address_is_left_out_of_a_template() {
    let set = json!([{ "name": "x-tenant", "template": "{header.x-from}@{clientAddress}" }]);
    assert_keyed_by_x_from_and_not_by_address(&set);
}

#[test]
fn requests_share_no_entry_if_a_conditional_edit_applies_to_only_one() {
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
fn a_path_that_a_target_may_read_as_an_uncached_one_is_not_stored() {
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
fn a_compressed_body_without_vary_reaches_only_clients_that_accept_it() {
    let proxy = CachingProxy::start();
    let gzip = "accept-encoding: gzip\r\n";
    proxy.miss("GET /", gzip, &format!("{FRESH}content-encoding: gzip\r\n"), "coded");
    assert_eq!(proxy.hit("GET /", gzip).text(), "coded");
    assert_eq!(proxy.miss("GET /", "", FRESH, "plain").text(), "plain");
    assert_eq!(proxy.hit("GET /", "").text(), "plain");
}

#[test]
fn urls_that_are_rewritten_to_the_same_one_stay_apart_for_their_purges() {
    let proxy = with_filter(&json!({ "rewrite": { "pathTemplate": "/{header.x-page}" } }));
    let requests =
        [("GET /a", "x-page: 1\r\n"), ("GET /a", "x-page: 2\r\n"), ("GET /b", "x-page: 1\r\n")];
    assert_apart(&proxy, FRESH, &requests);
}

#[test]
fn rules_that_match_on_a_header_share_no_entry_even_with_one_target() {
    let mut proxy = CachingProxy::start();
    let matching = json!({ "match": { "any": [{ "headers": { "x-beta": "1" } }] } });
    assert!(proxy.inner.put("beta", proxy.target.rule(&matching)).is_empty());
    assert_apart(&proxy, FRESH, &[("GET /", "x-beta: 1\r\n"), ("GET /", "")]);
    assert_eq!(proxy.hit("GET /", "x-beta: 0\r\n").text(), "1");
}

#[test]
fn vary_compares_what_the_target_receives() {
    let proxy = CachingProxy::start();
    let by_language = format!("{FRESH}vary: accept-language\r\n");
    let hidden = "accept-language: de\r\nconnection: accept-language\r\n";
    assert_apart(&proxy, &by_language, &[("GET /", hidden), ("GET /", "accept-language: de\r\n")]);
    assert_eq!(proxy.hit("GET /", "").text(), "0");

    proxy.miss("GET /address", "", &format!("{FRESH}vary: x-forwarded-for\r\n"), "loopback");
    assert_eq!(proxy.hit("GET /address", "x-forwarded-for: 192.0.2.1\r\n").text(), "loopback");
}

#[test]
fn a_client_cannot_select_the_variant_of_another_address() {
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
fn accept_encoding_is_reduced_for_the_target_and_for_vary() {
    let proxy = CachingProxy::start();
    let client = proxy.send("GET /", "accept-encoding: gzip, deflate, br;q=0.9\r\n");
    let asked = proxy.target.next();
    assert_eq!(asked.field("accept-encoding"), Some("br, gzip"));
    asked.respond(200, &format!("{FRESH}vary: accept-encoding\r\n"), "coded");
    client.reply();
    assert_eq!(proxy.hit("GET /", "accept-encoding: br,gzip,sdch\r\n").text(), "coded");
    let other = proxy.miss("GET /", "accept-encoding: gzip\r\n", FRESH, "other");
    assert_eq!(other.cache_status(), "fwd=vary-miss; stored");
}

#[test]
fn an_added_target_costs_no_entry_and_one_without_weight_serves_none() {
    let mut proxy = CachingProxy::start();
    let new = Target::start();
    proxy.miss("GET /", "", "cache-control: max-age=60\r\netag: \"1\"\r\n", "old");
    let targets = |weight: u32| json!({ "targets": [{ "url": proxy.target.url(), "weight": weight }, { "url": new.url(), "weight": 1 }] });
    let (added, moved) = (new.rule(&targets(1)), new.rule(&targets(0)));
    assert!(proxy.inner.put("one", added).is_empty());
    assert_eq!(proxy.hit("GET /", "").text(), "old");

    assert!(proxy.inner.put("one", moved).is_empty());
    let client = proxy.send("GET /", "");
    let asked = new.next();
    assert_eq!(asked.field("if-none-match"), None);
    asked.respond(200, FRESH, "new");
    assert_eq!(client.reply().text(), "new");
}

#[test]
fn a_canary_keeps_its_share_of_the_hits() {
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
