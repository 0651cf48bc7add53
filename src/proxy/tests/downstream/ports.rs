//! Named ports: a request gets only the rules of its own port.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::Arc;

use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use rustls::{ClientConnection, StreamOwned};
use serde_json::{Value, json};
use tradewind_model::ids::RuleId;
use tradewind_model::moment::WallTime;
use tradewind_rules::documents::document::rule_data_from_json;
use tradewind_rules::documents::readable_part::ReadablePart;
use tradewind_test_support::seeds;

use super::http3;
use super::passthrough::rule;
use super::tls::TestCertificates;
use crate::routes::protection::RejectedVersion;
use crate::tests::relays::requests::{address, knowing, relay};
use crate::tests::test_proxy::{
    Http3Setup, Origin, Setup, TEST_TIMEOUT, TestProxy, field, read_all, read_until, status,
    with_runtime,
};

const PORTS: [&str; 3] = ["default", "internal", "partner"];
const HOSTS: [&str; 2] = ["a.shop.example", "b.shop.example"];
const RULES: usize = 4;

/// What a drawn rule or site matches.
#[derive(Debug)]
struct RandomMatch {
    host: Option<&'static str>,
    ports: Vec<&'static str>,
}

impl RandomMatch {
    fn new(rng: &mut ChaCha8Rng) -> RandomMatch {
        let host =
            *[Some(HOSTS[0]), Some(HOSTS[1]), Some("*.shop.example"), None].choose(rng).unwrap();
        RandomMatch { host, ports: PORTS.into_iter().filter(|_| rng.random_bool(0.35)).collect() }
    }

    fn matching(&self) -> Value {
        let mut matching = self.host.map_or(json!({}), |host| json!({ "hosts": [host] }));
        if !self.ports.is_empty() {
            matching["ports"] = json!(self.ports);
        }
        matching
    }

    fn applies(&self, port: &str, host: &str, is_site: bool) -> bool {
        let by_default = self.ports.is_empty() && (is_site || port == "default");
        (by_default || self.ports.contains(&port))
            && self.host.is_none_or(|own| own == host || own.starts_with('*'))
    }
}

/// Names the rule that has sent the request, in a response that caches keep.
fn name_rule(head: &str, stream: &mut TcpStream) -> bool {
    let rule = field(head, "x-rule").unwrap_or_default();
    let fields = format!("x-rule: {rule}\r\ncache-control: max-age=600\r\ncontent-length: 0");
    stream.write_all(format!("HTTP/1.1 200 OK\r\n{fields}\r\n\r\n").as_bytes()).is_ok()
}

fn ask(mut stream: impl Read + Write, target: &str, host: &str) -> String {
    stream.write_all(format!("GET {target} HTTP/1.1\r\nhost: {host}\r\n\r\n").as_bytes()).unwrap();
    read_until(&mut stream, "\r\n\r\n").unwrap()
}

fn secured(tls_files: &TestCertificates, name: &str, stream: TcpStream) -> impl Read + Write {
    let connection =
        ClientConnection::new(tls_files.client(&[]), name.to_owned().try_into().unwrap());
    StreamOwned::new(connection.unwrap(), stream)
}

/// Asks in a random way, and returns the head of the response.
fn ask_somehow(
    proxy: &TestProxy,
    tls_files: &TestCertificates,
    port: &str,
    host: &str,
    rng: &mut ChaCha8Rng,
) -> String {
    let other_port = proxy.handle.named_ports().choose(rng).unwrap().address.port();
    let spellings =
        [host.to_owned(), host.to_uppercase(), format!("{host}."), format!("{host}:{other_port}")];
    let spelling = spellings.choose(rng).unwrap();
    let server_name = [HOSTS[0], HOSTS[1], "A.Shop.example."].choose(rng).unwrap();
    let is_usual = rng.random_bool(0.7);
    if port == "default" && !is_usual {
        return with_runtime(async {
            let quic =
                http3::Client::try_connect(tls_files, address(proxy), server_name).await.unwrap();
            let (response, ..) =
                quic.ask(http3::get(&format!("https://{spelling}/")), b"").await.unwrap();
            let rule = response.headers().get("x-rule").map_or("", |it| it.to_str().unwrap());
            format!("HTTP/3.0 {}\r\nx-rule: {rule}\r\n\r\n", response.status())
        });
    }
    let (target, host) = if rng.random() {
        ("/".to_owned(), spelling.as_str())
    } else {
        (format!("https://{spelling}/"), *server_name)
    };
    if is_usual {
        ask(secured(tls_files, server_name, proxy.client_at(port)), &target, host)
    } else {
        ask(proxy.client_at(port), &target, host)
    }
}

#[test]
#[ignore = "slow"]
fn requests_match_only_rules_and_sites_of_their_port() {
    let (origin, tls_files) = (Origin::start(name_rule), TestCertificates::new());
    let nothing = || rule(&json!({ "site": {} }));
    let mut sin = relay(nothing(), &Arc::default());
    let setup = Setup {
        ports: &["internal=127.0.0.1:0", "partner=127.0.0.1:0"],
        certificates: Some(tls_files.certificates.clone()),
        http3: Some(Http3Setup { threads: 1, before: None }),
        relaying: knowing(&[address(&sin)], &Arc::default()),
        ..Setup::default()
    };

    // All seeds share the node, so rules move between ports while their responses are cached.
    let mut proxy = TestProxy::set_up(nothing(), setup);
    let (mut statuses, mut hits) = (BTreeSet::new(), 0);
    for seed in seeds(40, 1_000) {
        let rng = &mut ChaCha8Rng::seed_from_u64(seed);

        let rules: [RandomMatch; RULES] = std::array::from_fn(|_| RandomMatch::new(rng));
        for (index, drawn) in rules.iter().enumerate() {
            let mut target =
                json!({ "url": format!("http://{}", origin.address), "region": "sin" });
            let mut filters = vec![
                json!({ "requestHeaders": { "set": [{ "name": "x-rule", "value": index.to_string() }] } }),
            ];
            if rng.random() {
                target["via"] = json!("region");
            }
            if rng.random() {
                filters.push(json!({ "cache": {} }));
            }
            let data =
                json!({ "match": drawn.matching(), "filters": filters, "targets": [target] });
            sin.put(&index.to_string(), rule(&data));
            proxy.put(&index.to_string(), rule(&data));
        }

        let site = RandomMatch::new(rng);
        let filters = json!([{ "access": { "allow": [{ "clientAddress": ["10.0.0.0/8"] }] } }]);
        proxy.put(
            "lock",
            rule(&json!({ "site": {}, "match": site.matching(), "filters": filters })),
        );

        for (port, host) in PORTS.into_iter().flat_map(|port| HOSTS.map(|host| (port, host))) {
            let head = ask_somehow(&proxy, &tls_files, port, host, rng);
            let case = format!("seed {seed}: {host} at {port}, {rules:?}, {site:?}: {head}");
            if site.applies(port, host, true) {
                assert_eq!(status(&head), 403, "{case}");
            } else if rules.iter().any(|it| it.applies(port, host, false)) {
                let taker: usize = field(&head, "x-rule").expect(&case).parse().expect(&case);
                assert!(rules[taker].applies(port, host, false), "{case}");
            } else {
                assert_eq!(status(&head), 404, "{case}");
            }
            assert!(port == "default" || field(&head, "alt-svc").is_none(), "{case}");
            statuses.insert(status(&head));
            hits += usize::from(field(&head, "cache-status").is_some_and(|it| it.contains("hit")));
        }
    }

    assert!(statuses.len() == 3 && hits > 0, "{statuses:?}, {hits} hits");
}

fn with_internal_port(data: &Value) -> TestProxy {
    TestProxy::set_up(rule(data), Setup { ports: &["internal=127.0.0.1:0"], ..Setup::default() })
}

fn statuses(proxy: &TestProxy) -> [u16; 2] {
    ["default", "internal"].map(|port| status(&ask(proxy.client_at(port), "/admin", HOSTS[0])))
}

#[test]
fn rule_on_two_ports_has_separate_cache_for_each() {
    let origin = Origin::start(name_rule);
    let mut proxy = with_internal_port(&json!({
        "match": { "ports": ["default", "internal"] },
        "filters": [{ "cache": {} }],
        "targets": [format!("http://{}", origin.address)],
    }));
    for (id, matching) in [("all", json!({})), ("inner", json!({ "ports": ["internal"] }))] {
        let filters = json!([{ "requestHeaders": { "set": [{ "name": "x-rule", "value": id }] } }]);
        proxy.put(id, rule(&json!({ "site": {}, "match": matching, "filters": filters })));
    }
    for (port, site) in [("internal", "inner"), ("default", "all")] {
        assert_eq!(field(&ask(proxy.client_at(port), "/", HOSTS[0]), "x-rule"), Some(site));
    }
}

#[test]
fn access_filter_is_per_port_but_maintenance_defaults_to_all() {
    let origin = Origin::start(name_rule);
    let targets = json!([format!("http://{}", origin.address)]);
    let mut proxy =
        with_internal_port(&json!({ "match": { "ports": ["internal"] }, "targets": targets }));
    let admin = json!([{ "path": { "prefix": "/admin" } }]);
    proxy.put("public", rule(&json!({ "match": { "any": admin }, "filters": [{ "access": { "deny": admin } }], "targets": targets })));
    assert_eq!(statuses(&proxy), [403, 200]);
    proxy.put("pause", rule(&json!({ "maintenance": {} })));
    assert_eq!(statuses(&proxy), [503, 503]);
    proxy.put("pause", rule(&json!({ "match": { "ports": ["default"] }, "maintenance": {} })));
    assert_eq!(statuses(&proxy), [503, 200]);
}

#[test]
fn rejected_rule_blocks_only_its_old_and_new_ports() {
    let mut proxy = with_internal_port(&json!({ "respond": {} }));
    let filters = json!([{ "basicAuth": { "usersFile": "staff" } }]);
    let moved = json!({ "match": { "ports": ["internal"] }, "filters": filters, "respond": {} });
    for (id, expected) in [("new", [200, 503]), ("one", [503, 503])] {
        let readable = ReadablePart::read(&rule_data_from_json(id, &moved).unwrap().data);
        let newest = RejectedVersion { readable, created: WallTime(2), is_exposed: false };
        proxy.state.set_rejected(&RuleId::parse(id).unwrap(), newest);
        proxy.state.publish();
        assert_eq!(statuses(&proxy), expected);
    }
}

#[test]
fn named_port_can_be_restricted_to_one_protocol() {
    let tls_files = TestCertificates::new();
    let setup = Setup {
        ports: &["plain=127.0.0.1:0/http", "secure=127.0.0.1:0/tls"],
        certificates: Some(tls_files.certificates.clone()),
        redirect_port: Some(443),
        ..Setup::default()
    };
    let data = json!({ "match": { "ports": ["default", "plain", "secure"] }, "respond": {} });
    let proxy = TestProxy::set_up(rule(&data), setup);

    let in_clear = ["plain", "secure", "default"]
        .map(|port| status(&ask(proxy.client_at(port), "/", HOSTS[0])));
    assert_eq!(in_clear, [200, 400, 308]);
    assert_eq!(
        proxy.records.lock().unwrap().recv_timeout(TEST_TIMEOUT).unwrap().port,
        Some("plain")
    );

    assert_eq!(
        status(&ask(secured(&tls_files, HOSTS[0], proxy.client_at("secure")), "/", HOSTS[0])),
        200
    );

    let mut plain = proxy.client_at("plain");
    plain.write_all(b"\x16\x03\x01\0\0").unwrap();
    assert_eq!(status(&read_all(&mut plain)), 400);
}

#[test]
fn https_redirect_keeps_port_number_on_named_port() {
    let data = json!({
        "match": { "ports": ["default", "internal"] },
        "filters": [{ "redirect": { "scheme": "https" } }],
        "respond": {},
    });
    let proxy = TestProxy::set_up(
        rule(&data),
        Setup { ports: &["internal=127.0.0.1:0"], ..Setup::default() },
    );
    for (port, host, expected) in [
        ("internal", "a.example:8443", "https://a.example:8443/"),
        ("internal", "a.example", "https://a.example/"),
        ("default", "a.example:8080", "https://a.example/"),
    ] {
        assert_eq!(field(&ask(proxy.client_at(port), "/", host), "location").unwrap(), expected);
    }
}

#[test]
fn port_without_rules_disables_keep_alive() {
    let matching = json!({ "ports": ["used"], "hosts": [HOSTS[0]] });
    let setup = Setup { ports: &["used=127.0.0.1:0", "vacant=127.0.0.1:0"], ..Setup::default() };
    let proxy = TestProxy::set_up(rule(&json!({ "match": matching, "respond": {} })), setup);
    for (port, connection) in [("vacant", Some("close")), ("used", None), ("default", None)] {
        let head = ask(proxy.client_at(port), "/", HOSTS[1]);
        assert_eq!((status(&head), field(&head, "connection")), (404, connection), "{port}");
    }
}
