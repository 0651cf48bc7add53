//! TLS passthrough. The targets here are plain sockets, so the tests see every byte.

use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use rustls::{ClientConnection, StreamOwned};
use serde_json::{Value, json};
use tradewind_model::network::Network;
use tradewind_model::rule::Rule;
use tradewind_rules::documents::document::rule_data_from_json;
use tradewind_telemetry::request_record::{PASSED_TLS, RecordedOutcome, RequestRecord};
use tradewind_test_support::repository_path;

use super::tls::TestCertificates;
use super::{http2, http3};
use crate::exchange::bounds::Bounds;
use crate::tests::relays::health::start_prober;
use crate::tests::relays::requests::{address, knowing, relay};
use crate::tests::test_proxy::{
    Http3Setup, Origin, Setup, TEST_TIMEOUT, TestProxy, closed_port, eventually, field, forward,
    ok, read_all, read_until, status, with_runtime,
};
use crate::transport::proxy_header;
use crate::upstream::relays::Relaying;

const DB: &str = "db.shop.example";
const WWW: &str = "www.shop.example";

/// A proxy that serves all hosts, but passes `DB` through.
struct PassthroughNode {
    proxy: TestProxy,
    origin: Origin,
    target: TcpListener,
    tls_files: TestCertificates,
}

pub(crate) fn rule(data: &Value) -> Rule {
    rule_data_from_json("rule", data).unwrap().rule
}

fn passing(target: SocketAddr) -> Value {
    json!({
        "match": { "hosts": [DB] },
        "filters": [{ "passthrough": {} }],
        "targets": [{ "url": format!("https://{target}") }],
    })
}

impl PassthroughNode {
    fn start(change: impl FnOnce(&mut Value, &mut Setup)) -> PassthroughNode {
        let (origin, tls_files) = (Origin::start(ok), TestCertificates::new());
        let target = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut data = passing(target.local_addr().unwrap());
        let certificates = Some(tls_files.certificates.clone());
        let mut setup = Setup { certificates, ..Setup::default() };
        change(&mut data, &mut setup);
        let mut proxy = TestProxy::set_up(forward(&[origin.address]), setup);
        proxy.put("db", rule(&data));
        PassthroughNode { proxy, origin, target, tls_files }
    }

    fn connection(&self, name: &str) -> ClientConnection {
        ClientConnection::new(self.tls_files.client(&[]), name.to_owned().try_into().unwrap())
            .unwrap()
    }

    fn hello(&self, name: &str) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.connection(name).write_tls(&mut bytes).unwrap();
        bytes
    }

    /// The two ends of a connection whose hello has arrived as it was sent.
    fn open(&self, hello: &[u8]) -> (TcpStream, TcpStream) {
        let mut client = self.proxy.client();
        client.write_all(hello).unwrap();
        (client, self.accept(hello))
    }

    /// The same after the first byte of the target's answer.
    fn establish(&self, hello: &[u8]) -> (TcpStream, TcpStream) {
        let (mut client, mut server) = self.open(hello);
        answer(&mut client, &mut server);
        (client, server)
    }

    fn accept(&self, expected: &[u8]) -> TcpStream {
        // The timeout for reads also ends the wait for a connection.
        socket2::SockRef::from(&self.target).set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
        let (mut server, _) = self.target.accept().unwrap();
        server.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
        if server.peek(&mut [0]).unwrap() == 0 {
            // The node has only measured the round trip to a target that it had not used.
            return self.accept(expected);
        }
        let mut received = vec![0; expected.len()];
        server.read_exact(&mut received).unwrap();
        assert_eq!(received, expected);
        server
    }

    /// The record of a connection that is closed without a byte.
    fn refused(&self) -> RequestRecord {
        let mut client = self.proxy.client();
        client.write_all(&self.hello(DB)).unwrap();
        assert_eq!(read_all(&mut client), "");
        self.record()
    }

    fn record(&self) -> RequestRecord {
        self.proxy.records.lock().unwrap().recv_timeout(TEST_TIMEOUT).unwrap()
    }

    /// The head of the response to a request over a connection for `name`.
    fn get(&self, name: &str, host: &str) -> String {
        let mut stream = StreamOwned::new(self.connection(name), self.proxy.client());
        write!(stream, "GET / HTTP/1.1\r\nhost: {host}\r\n\r\n").unwrap();
        read_until(&mut stream, "\r\n\r\n").unwrap()
    }
}

/// The same hello in records of this size.
fn split(hello: &[u8], size: usize) -> Vec<u8> {
    let record = |part: &[u8]| [&hello[..3], &(part.len() as u16).to_be_bytes(), part].concat();
    hello[5..].chunks(size).flat_map(record).collect()
}

fn answer(client: &mut TcpStream, server: &mut TcpStream) {
    server.write_all(b"\x16").unwrap();
    assert_eq!(read_until(client, "\x16").unwrap(), "\x16");
}

pub(super) fn reset(stream: TcpStream) {
    rustix::net::sockopt::set_socket_linger(&stream, Some(Duration::ZERO)).unwrap();
}

/// Checks that each direction closes independently, and that a reset arrives as a reset.
fn assert_fin_and_reset_propagate(node: &PassthroughNode) {
    let hello = node.hello(DB);
    let (mut client, mut server) = node.establish(&hello);
    client.write_all(b"question").unwrap();
    client.shutdown(Shutdown::Write).unwrap();
    assert_eq!(read_all(&mut server), "question");
    server.write_all(b"answer").unwrap();
    drop(server);
    let mut answer = String::new();
    client.read_to_string(&mut answer).unwrap();
    assert_eq!(answer, "answer");

    let record = node.record();
    assert_eq!((record.protocol, record.outcome), (PASSED_TLS, RecordedOutcome::Tunnelled));
    assert_eq!((record.received, record.sent), (hello.len() as u64 + 8, 7));

    let ((client, server), (other_client, other_server)) =
        (node.establish(&hello), node.establish(&hello));
    for (resetting, mut other) in [(client, server), (other_server, other_client)] {
        reset(resetting);
        assert_eq!(other.read(&mut [0]).unwrap_err().kind(), ErrorKind::ConnectionReset);
    }
    eventually("nothing is open", || node.proxy.metrics.in_flight.get() == 0);
}

#[test]
fn passthrough_propagates_fin_and_reset() {
    let node = PassthroughNode::start(|_, _| ());
    assert_fin_and_reset_propagate(&node);
    assert!(node.proxy.shown().contains("protocol=\"tls\"} 3"), "{}", node.proxy.shown());
}

#[test]
fn passthrough_over_relay_propagates_fin_and_reset() {
    let mut sin = None;
    let node = PassthroughNode::start(|data, setup| {
        data["targets"][0]["region"] = json!("sin");
        data["targets"][0]["via"] = json!("region");
        let proxy = sin.insert(relay(forward(&[closed_port()]), &Arc::default()));
        proxy.put("db", rule(data));
        setup.relaying = knowing(&[address(proxy)], &Arc::default());
    });

    assert_fin_and_reset_propagate(&node);
}

#[test]
fn relay_refuses_passthrough_for_http_rule() {
    let target = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("https://{}", target.local_addr().unwrap());
    let for_requests = json!({ "targets": [{ "url": url, "region": "sin", "via": "region" }] });
    let mut other = relay(forward(&[closed_port()]), &Arc::default());
    other.put("db", rule(&for_requests));
    let node = PassthroughNode::start(|data, setup| {
        data["targets"] = for_requests["targets"].clone();
        setup.relaying = knowing(&[address(&other)], &Arc::default());
    });

    assert_eq!(node.refused().status, 502);
}

#[test]
fn passthrough_forwards_fragmented_client_hello_unchanged() {
    let node = PassthroughNode::start(|_, _| ());
    for (name, size) in [(DB, 1), ("DB.Shop.example", 100), (DB, 16_000)] {
        let hello = split(&node.hello(name), size);
        let sent = [&hello[..], b"early data"].concat();
        for piece in [3, sent.len()] {
            let mut client = node.proxy.client();
            client.set_nodelay(true).unwrap();
            sent.chunks(piece).for_each(|part| client.write_all(part).unwrap());
            let mut server = node.accept(&hello);
            answer(&mut client, &mut server);
            assert_eq!(read_until(&mut server, "data").unwrap(), "early data");
        }
    }
}

#[test]
fn incomplete_or_invalid_client_hello_is_not_forwarded() {
    let node = PassthroughNode::start(|_, setup| {
        setup.bounds = Bounds { handshake: Duration::from_millis(200), ..Bounds::default() };
    });
    let hello = node.hello(DB);
    let oversized = [&hello[..5], &[1, 0, 0xff, 0], &[0; 60_000]].concat();
    for sent in [&hello[..hello.len() - 1], &split(&oversized, 1), b"\0\0\0\x08\x04\xd2\x16\x2f"] {
        let mut client = node.proxy.client();
        // The node may close the connection before all is written.
        let _ = client.write_all(sent);
        let ended = client.read_to_end(&mut Vec::new());
        assert!(!ended.is_err_and(|error| error.kind() == ErrorKind::WouldBlock));
    }
    node.target.set_nonblocking(true).unwrap();
    assert!(node.target.accept().is_err());
}

#[test]
fn https_request_for_passthrough_host_returns_421() {
    let node = PassthroughNode::start(|_, setup| {
        setup.http3 = Some(Http3Setup { threads: 1, before: None })
    });
    let head = node.get(WWW, DB);
    assert_eq!((status(&head), field(&head, "alt-svc")), (421, Some("clear")));

    with_runtime(async {
        let at = node.proxy.handle.addresses()[0];
        let quic = http3::Client::try_connect(&node.tls_files, at, DB).await.unwrap();
        let (response, ..) = quic.ask(http2::get(&format!("https://{DB}/")), b"").await.unwrap();
        assert_eq!(response.status(), 421);
    });

    assert!(node.origin.is_left_alone());
    assert_eq!(status(&node.get(WWW, WWW)), 200);
}

#[test]
fn cleartext_request_ignores_passthrough_rule() {
    let plain = PassthroughNode::start(|data, setup| {
        data["filters"] = json!([{ "passthrough": {} }, { "access": { "deny": [{ "clientAddress": ["127.0.0.1"] }] } }]);
        setup.certificates = None;
    });

    let upgrade = "connection: upgrade, close\r\nupgrade: tradewind-tcp";
    assert_eq!(
        status(&plain.proxy.raw(&format!("GET / HTTP/1.1\r\nhost: {DB}\r\n{upgrade}\r\n\r\n"))),
        200
    );
    assert!(!plain.origin.next().1.contains("tradewind-tcp"));
}

#[test]
fn most_specific_host_decides_between_passthrough_and_termination() {
    let mut node =
        PassthroughNode::start(|data, _| data["match"]["hosts"] = json!(["*.shop.example"]));
    let (mut client, mut server) = node.open(&node.hello(WWW));

    let serving =
        |host: &str| rule(&json!({ "match": { "hosts": [host] }, "respond": { "status": 204 } }));
    for alternative in [
        json!({ "scheme": "http" }),
        json!({ "path": { "exact": "/.well-known/acme-challenge/a" } }),
    ] {
        let plain = json!({ "match": { "hosts": [WWW], "any": [alternative] }, "respond": {} });
        node.proxy.put("www", rule(&plain));
        node.open(&node.hello(WWW));
    }

    node.proxy.put("www", serving(WWW));
    assert_eq!(status(&node.get(WWW, WWW)), 204);

    node.proxy.put("www", serving("*.shop.example"));
    node.open(&node.hello(WWW));

    node.proxy.put("db", serving(DB));
    assert_eq!(status(&node.get(DB, DB)), 204);

    server.write_all(b"still here\n").unwrap();
    assert!(read_until(&mut client, "here\n").is_some());
}

#[test]
fn acme_challenge_for_passthrough_host_is_not_redirected() {
    let node = PassthroughNode::start(|_, setup| setup.redirect_port = Some(443));
    for (host, token, expected) in [(DB, "a-1", 200), (WWW, "a-1", 308), (DB, "..;/admin", 308)] {
        let line = format!("GET /.well-known/acme-challenge/{token} HTTP/1.1");
        let response =
            node.proxy.raw(&format!("{line}\r\nhost: {host}\r\nconnection: close\r\n\r\n"));
        assert_eq!(status(&response), expected, "{host} {token}");
    }
}

#[test]
fn passthrough_cannot_bypass_site_filters_or_maintenance() {
    let mut node = PassthroughNode::start(|_, _| ());
    let site =
        |filters: Value| json!({ "site": {}, "timeouts": { "total": "1ms" }, "filters": filters });
    let local = json!([{ "clientAddress": ["127.0.0.0/8"] }]);
    let admin = json!([{ "path": { "prefix": "/admin" } }]);
    for (data, expected) in [
        (site(json!([{ "access": { "deny": local } }])), 403),
        (site(json!([{ "access": { "deny": admin } }])), 403),
        (site(json!([{ "basicAuth": { "usersFile": "staff" }, "when": admin }])), 403),
        (json!({ "match": { "hosts": [DB] }, "maintenance": {} }), 503),
    ] {
        node.proxy.put("other", rule(&data));
        assert_eq!(node.refused().status, expected, "{data}");
    }

    let redirect = json!({ "redirect": { "host": WWW } });
    let filters =
        json!([{ "access": { "allow": local } }, { "rateLimit": { "rate": "1/h" } }, redirect]);
    node.proxy.put("other", rule(&site(filters)));
    let _open = node.open(&node.hello(DB));
    assert_eq!(node.refused().status, 429);
}

#[test]
fn failed_over_passthrough_connection_counts_towards_limit() {
    let node = PassthroughNode::start(|data, _| {
        let dead = json!({ "url": format!("https://{}", closed_port()) });
        data["targets"].as_array_mut().unwrap().insert(0, dead);
        data["balance"] = json!({ "policy": "first" });
        data["limits"] = json!({ "maxInFlight": 1 });
    });
    let open = node.establish(&node.hello(DB));
    assert_eq!(node.refused().status, 503);
    drop(open);
    assert_eq!(node.record().attempts, 2);
}

#[test]
fn passthrough_ejects_non_tls_target_but_tolerates_alerts() {
    for (answer, client_leaves, status) in
        [("HTTP/1.1 400", false, 502), ("\x15", false, 101), ("", true, 0)]
    {
        let standby = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut node = PassthroughNode::start(|data, _| {
            let url = format!("https://{}", standby.local_addr().unwrap());
            data["targets"].as_array_mut().unwrap().push(json!({ "url": url, "priority": 1 }));
            data["health"] = json!({ "outlier": { "consecutive": 1 } });
        });

        let hello = node.hello(DB);
        let (mut client, mut server) = node.open(&hello);
        if client_leaves {
            client.shutdown(Shutdown::Write).unwrap();
            read_all(&mut server);
        }

        server.write_all(answer.as_bytes()).unwrap();
        drop(server);
        assert_eq!(read_all(&mut client), answer);
        drop(client);

        assert_eq!(node.record().status, status, "{answer:?}");
        if status == 502 {
            node.target = standby;
        }
        node.open(&hello);
    }
}

#[test]
fn passthrough_connections_do_not_count_towards_site_request_limit() {
    let mut node = PassthroughNode::start(|_, _| ());
    node.proxy.put("site", rule(&json!({ "site": {}, "limits": { "maxInFlight": 1 } })));
    let _open = [node.open(&node.hello(DB)), node.open(&node.hello(DB))];
    assert_eq!(status(&node.get(WWW, WWW)), 200);
}

#[test]
fn passthrough_and_its_health_checks_send_proxy_header() {
    let mut node = PassthroughNode::start(|data, setup| {
        data["filters"][0]["passthrough"]["proxyProtocol"] = json!(true);
        setup.proxy_protocol_peers = vec![Network::parse("127.0.0.1/32").unwrap()];
    });
    let hello = node.hello(DB);
    let mut client = node.proxy.client();
    client
        .write_all(&[b"PROXY TCP4 192.0.2.7 192.0.2.1 4660 443\r\n", &hello[..]].concat())
        .unwrap();
    let port = 443_u16.to_be_bytes();
    let header = b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c\xc0\0\x02\x07\xc0\0\x02\x01\x12\x34";
    node.accept(&[&header[..], &port, &hello].concat());

    let mut data = passing(node.target.local_addr().unwrap());
    data["filters"][0]["passthrough"]["proxyProtocol"] = json!(true);
    data["health"] = json!({ "active": { "tcp": true } });
    node.proxy.put("db", rule(&data));
    let _prober = start_prober(&mut node.proxy, Relaying::default());
    node.accept(&proxy_header::of_node());
}

#[test]
fn passthrough_refuses_to_connect_to_itself() {
    let mut node = PassthroughNode::start(|_, _| ());
    let own = node.proxy.handle.addresses()[0];
    node.proxy.put("db", rule(&passing(own)));
    assert_eq!(node.refused().status, 502);
    assert!(node.proxy.records.lock().unwrap().try_recv().is_err(), "it came only once");
}

#[test]
fn unanswered_client_hello_fails_over_to_standby() {
    for (is_frozen, is_relayed) in [(true, false), (false, false), (true, true), (false, true)] {
        let (standby, mut sin) = (TcpListener::bind("127.0.0.1:0").unwrap(), None);
        let mut node = PassthroughNode::start(|data, setup| {
            let url = format!("https://{}", standby.local_addr().unwrap());
            data["targets"].as_array_mut().unwrap().push(json!({ "url": url, "priority": 1 }));
            data["health"] = json!({ "outlier": { "consecutive": 1 } });
            if is_relayed {
                data["targets"][0]["region"] = json!("sin");
                data["targets"][0]["via"] = json!("region");
                let proxy = sin.insert(relay(forward(&[closed_port()]), &Arc::default()));
                proxy.put("db", rule(data));
                setup.relaying = knowing(&[address(proxy)], &Arc::default());
            }
        });

        let (hello, mut client) = (node.hello(DB), node.proxy.client());
        client.write_all(&[&hello[..], b"early data"].concat()).unwrap();
        let mut primary = node.accept(&hello);
        if !is_frozen {
            primary.shutdown(Shutdown::Write).unwrap();
        }
        assert_eq!(read_all(&mut primary), "");

        let _listening = std::mem::replace(&mut node.target, standby);
        let mut server = node.accept(&hello);
        answer(&mut client, &mut server);
        assert_eq!(read_until(&mut server, "data").unwrap(), "early data");

        node.establish(&hello);
        assert_eq!(node.record().attempts, 1, "the primary is ejected");
    }
}

#[test]
fn passthrough_waits_full_request_timeout_for_only_target() {
    let node = PassthroughNode::start(|data, _| {
        data["timeouts"] = json!({ "connect": "1s", "request": "3s" })
    });
    let record = node.refused();
    assert_eq!((record.status, record.attempts), (504, 1));
    assert!(record.duration >= Duration::from_secs(3));
}

#[test]
fn passthrough_does_not_abandon_slow_target_for_failed_standby() {
    let node = PassthroughNode::start(|data, _| {
        let standby = json!({ "url": format!("https://{}", closed_port()), "priority": 1 });
        data["targets"].as_array_mut().unwrap().push(standby);
        data["timeouts"] = json!({ "connect": "1s", "request": "5s" });
    });
    assert_eq!([(); 2].map(|()| node.refused().attempts), [2, 1]);
}

#[test]
fn tls_1_0_is_accepted_only_for_passthrough_hosts() {
    let hello = std::fs::read(repository_path("fuzz/seeds/hello/tls-1.0.bin")).unwrap();
    let node = PassthroughNode::start(|_, _| ());
    node.establish(&hello);
    node.establish(&split(&hello, 7));
    let other = PassthroughNode::start(|data, _| data["match"]["hosts"] = json!([WWW]));
    let mut client = other.proxy.client();
    client.write_all(&hello).unwrap();
    assert!(read_all(&mut client).starts_with('\x15'));
}

#[test]
fn site_filter_blocks_passthrough_only_if_it_could_match() {
    let (local, admin) = (json!({ "clientAddress": ["127.0.0.1"] }), json!({ "prefix": "/admin" }));
    let password = |when: Value| json!({ "basicAuth": { "usersFile": "staff" }, "when": [when] });
    for (filter, closes) in [
        (password(json!({ "hostRegex": "staging[.].*" })), false),
        (password(json!({ "hostRegex": "db[.].*", "path": admin })), true),
        (password(json!({ "not": [{ "hostRegex": "db[.].*" }] })), false),
        (password(json!({ "not": [{ "hostRegex": "db[.].*", "methods": ["GET"] }] })), true),
        (password(json!({ "not": [local] })), false),
        (password(json!({ "scheme": "http" })), false),
        (json!({ "access": { "deny": [{ "hostRegex": "www.*", "path": admin }] } }), false),
        (json!({ "access": { "allow": [local, { "path": admin }] } }), false),
        (json!({ "access": { "allow": [{ "methods": ["GET"] }] } }), true),
    ] {
        let mut node = PassthroughNode::start(|_, _| ());
        node.proxy.put("site", rule(&json!({ "site": {}, "filters": [filter] })));
        if closes {
            assert_eq!(node.refused().status, 403, "{filter}");
        } else {
            node.establish(&node.hello(DB));
        }
    }
}

#[test]
fn passthrough_bytes_are_counted_once_while_connection_is_open() {
    let node = PassthroughNode::start(|_, _| ());
    let labels =
        format!("{{rule=\"db\",target=\"https://{}\"}}", node.target.local_addr().unwrap());
    let shows =
        |name: &str, value| node.proxy.shown().contains(&format!("{name}{labels} {value}\n"));
    let reported = || Vec::from_iter(node.proxy.metrics.tunnels.take().iter().map(|it| it.open));

    let hello = node.hello(DB);
    let open = node.establish(&hello);
    eventually("the answer is counted", || shows("response_body_bytes_total", 1));
    assert!(shows("passed_connections", 1) && shows("request_body_bytes_total", hello.len()));
    assert_eq!(node.proxy.metrics.tunnels.take()[0].received, hello.len() as u64);
    assert_eq!(reported(), [1]);

    drop(open);
    node.record();
    assert!(shows("passed_connections", 0) && shows("request_body_bytes_total", hello.len()));
    assert_eq!([reported(), reported()], [vec![0], vec![]]);
}

#[test]
fn passthrough_only_port_closes_unknown_sni_without_alert() {
    let mut node = PassthroughNode::start(|_, _| {});
    let answers = |node: &PassthroughNode| {
        let mut client = node.proxy.client();
        client.write_all(&node.hello("unknown.test")).unwrap();
        client.read(&mut [0]).is_ok_and(|read| read == 1)
    };
    assert!(answers(&node), "a rule for requests may take it");
    let setup =
        Setup { certificates: Some(node.tls_files.certificates.clone()), ..Setup::default() };
    node.proxy = TestProxy::set_up(rule(&passing(closed_port())), setup);
    assert!(!answers(&node));
}

pub(super) const SSL_REQUEST: &[u8] = b"\0\0\0\x08\x04\xd2\x16\x2f";

#[test]
fn postgres_passthrough_requires_tls_on_both_sides() {
    let mut node = PassthroughNode::start(|data, _| {
        data["filters"][0]["passthrough"]["startTls"] = json!("postgres")
    });
    let mut other = passing(node.target.local_addr().unwrap());
    other["match"]["hosts"] = json!(["other.example"]);
    node.proxy.put("other", rule(&other));
    let hello = node.hello(DB);
    let connect = |hello: &[u8]| {
        let mut client = node.proxy.client();
        client.write_all(SSL_REQUEST).unwrap();
        assert_eq!(read_until(&mut client, "S").unwrap(), "S");
        client.write_all(hello).unwrap();
        client
    };

    let mut hasty = node.proxy.client();
    hasty.write_all(&[SSL_REQUEST, b"Q"].concat()).unwrap();
    assert_eq!(read_all(&mut hasty), "");
    assert_eq!(read_all(&mut connect(b"clear text")), "");
    assert_eq!(read_all(&mut connect(&node.hello("other.example"))), "");

    for refusal in ["N", "Sclear text"] {
        let mut client = connect(&hello);
        let mut server = node.accept(SSL_REQUEST);
        server.write_all(refusal.as_bytes()).unwrap();
        assert_eq!(read_all(&mut client) + &read_all(&mut server), "");
    }

    let mut client = connect(&hello);
    let mut server = node.accept(SSL_REQUEST);
    server.write_all(b"S").unwrap();
    let mut received = vec![0; hello.len()];
    server.read_exact(&mut received).unwrap();
    assert_eq!(received, hello);
    answer(&mut client, &mut server);
}
