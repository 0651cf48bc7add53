//! TCP at a named port, and behind TLS that the node terminates.

use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use rustls::{ClientConnection, StreamOwned};
use serde_json::{Value, json};
use tradewind_model::network::Network;
use tradewind_model::reports::responses::Responses;
use tradewind_model::rule::Rule;
use tradewind_platform::auth_failure::AuthFailure;
use tradewind_telemetry::request_record::RequestRecord;

use super::passthrough::{SSL_REQUEST, reset, rule};
use super::tls::TestCertificates;
use crate::tests::relays::health::checks;
use crate::tests::relays::requests::{address, knowing, relay};
use crate::tests::test_proxy::{
    Setup, TEST_TIMEOUT, TestProxy, closed_port, eventually, forward, read_all, read_until, status,
};
use crate::tests::upstream::roles::{DEAD, PRIMARY, REPLICA, exclusive, observe};

const BROKER: &str = "mqtt.shop.example";

/// A node with the port `ssh` and one TCP rule.
struct Node {
    proxy: TestProxy,
    target: TcpListener,
    tls_files: TestCertificates,
    relay: Option<TestProxy>,
}

impl Node {
    fn start(is_relayed: bool, change: impl FnOnce(&mut Value, &mut Setup)) -> Node {
        let (target, tls_files) =
            (TcpListener::bind("127.0.0.1:0").unwrap(), TestCertificates::new());
        // The timeout for reads also ends the wait for a connection.
        socket2::SockRef::from(&target).set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
        let mut data = json!({
            "match": { "ports": ["ssh"] },
            "filters": [{ "tcp": {} }],
            "balance": { "policy": "first" },
            "targets": [{ "url": format!("tcp://{}", target.local_addr().unwrap()) }],
        });
        let certificates = Some(tls_files.certificates.clone());
        let mut setup = Setup { ports: &["ssh=127.0.0.1:0"], certificates, ..Setup::default() };
        change(&mut data, &mut setup);
        let mut sin = None;
        if is_relayed {
            for target in data["targets"].as_array_mut().unwrap() {
                target["region"] = json!("sin");
                target["via"] = json!("region");
            }
            let proxy = sin.insert(relay(rule(&data), &Arc::default()));
            setup.relaying = knowing(&[address(proxy)], &Arc::default());
        }
        Node { proxy: TestProxy::set_up(rule(&data), setup), target, tls_files, relay: sin }
    }

    fn accept(&self) -> TcpStream {
        let (server, _) = self.target.accept().unwrap();
        server.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
        server
    }

    /// The two ends of a connection on which only the server has spoken.
    fn establish(&self) -> (TcpStream, TcpStream) {
        let (mut client, mut server) = (self.proxy.client_at("ssh"), self.accept());
        server.write_all(b"SSH-2.0\n").unwrap();
        assert_eq!(read_until(&mut client, "\n").unwrap(), "SSH-2.0\n");
        (client, server)
    }

    fn secured(
        &self,
        port: &str,
        name: &str,
        alpn: &[&str],
    ) -> StreamOwned<ClientConnection, TcpStream> {
        let connection =
            ClientConnection::new(self.tls_files.client(alpn), name.to_owned().try_into().unwrap());
        StreamOwned::new(connection.unwrap(), self.proxy.client_at(port))
    }

    /// The status in the record of a connection that is closed without a byte.
    fn refused(&self) -> u16 {
        assert_eq!(read_all(&mut self.proxy.client_at("ssh")), "");
        self.record().status
    }

    fn record(&self) -> RequestRecord {
        self.proxy.records.lock().unwrap().recv_timeout(TEST_TIMEOUT).unwrap()
    }
}

#[test]
fn tcp_proxy_propagates_fin_and_reset() {
    for is_relayed in [false, true] {
        let node = Node::start(is_relayed, |_, _| ());
        let (mut client, mut server) = node.establish();
        server.shutdown(Shutdown::Write).unwrap();
        assert_eq!(client.read(&mut [0]).unwrap(), 0);
        client.write_all(b"last").unwrap();
        drop(client);
        assert_eq!(read_all(&mut server), "last");

        let record = node.record();
        assert_eq!(
            (record.is_tcp, record.port, record.received, record.sent),
            (true, Some("ssh"), 4, 8)
        );

        let (one, other) = (node.establish(), node.establish());
        for (resetting, mut peer) in [(one.0, one.1), (other.1, other.0)] {
            reset(resetting);
            assert_eq!(peer.read(&mut [0]).unwrap_err().kind(), ErrorKind::ConnectionReset);
        }

        eventually("nothing is open", || node.proxy.metrics.in_flight.get() == 0);
        let shown = node.proxy.shown();
        assert!(
            shown.contains("protocol=\"tcp\"} 3") && shown.contains("target=\"tcp://127."),
            "{shown}"
        );
    }
}

#[test]
fn large_tcp_transfer_is_spliced_when_pipe_is_available() {
    let data: Vec<u8> = (0..1_000_000_u32).flat_map(u32::to_be_bytes).collect();
    for pipes in [0, 1] {
        let node = Node::start(false, |_, setup| setup.bounds.pipes = pipes);
        let (one, other) = (node.establish(), node.establish());
        for (mut sender, mut receiver) in [(one.0, one.1), (other.1, other.0)] {
            let (before, mut received) =
                (node.proxy.metrics.spliced_bytes.load(Relaxed), vec![0; data.len()]);
            std::thread::scope(|scope| {
                scope.spawn(|| sender.write_all(&data).unwrap());
                receiver.read_exact(&mut received).unwrap();
            });
            assert!(received == data);
            reset(sender);
            assert_eq!(receiver.read(&mut [0]).unwrap_err().kind(), ErrorKind::ConnectionReset);
            let record = node.record();
            assert_eq!(record.received + record.sent, 4_000_008);
            let is_spliced = node.proxy.metrics.spliced_bytes.load(Relaxed) > before;
            assert_eq!(is_spliced, pipes > 0 && cfg!(target_os = "linux"));
        }
    }
}

#[test]
fn tcp_response_is_empty_only_if_target_closes_without_data() {
    for is_relayed in [false, true] {
        let node = Node::start(is_relayed, |_, _| ());
        let is_empty = |closing: TcpStream, mut other: TcpStream| {
            drop(closing);
            assert_eq!(read_all(&mut other), "");
            drop(other);
            node.record().response_class() == Some(Responses::place(200, 0, true))
        };
        let client = node.proxy.client_at("ssh");
        assert!(is_empty(node.accept(), client));
        assert!(!is_empty(node.proxy.client_at("ssh"), node.accept()));
        let (client, server) = node.establish();
        assert!(!is_empty(server, client));
    }
}

#[test]
fn half_closed_tcp_client_gets_response_after_failover() {
    for is_relayed in [false, true] {
        let node = Node::start(is_relayed, |data, _| {
            let dead = json!({ "url": format!("tcp://{}", closed_port()) });
            data["targets"].as_array_mut().unwrap().insert(0, dead);
        });
        let mut client = node.proxy.client_at("ssh");
        client.write_all(b"GET / HTTP/1.0\r\n\r\n").unwrap();
        client.shutdown(Shutdown::Write).unwrap();
        let mut server = node.accept();
        assert_eq!(read_all(&mut server), "GET / HTTP/1.0\r\n\r\n");
        server.write_all(b"answer").unwrap();
        drop(server);
        assert_eq!(read_all(&mut client), "answer");
        assert_eq!(node.record().attempts, 2);
    }
}

#[test]
fn tcp_target_that_closes_silently_is_not_ejected() {
    let standby = TcpListener::bind("127.0.0.1:0").unwrap();
    let node = Node::start(false, |data, _| {
        let url = format!("tcp://{}", standby.local_addr().unwrap());
        data["targets"].as_array_mut().unwrap().push(json!({ "url": url }));
        data["health"] = json!({ "outlier": { "consecutive": 1 } });
    });
    for _ in 0..3 {
        let mut client = node.proxy.client_at("ssh");
        client.write_all(b"event\n").unwrap();
        assert_eq!(read_until(&mut node.accept(), "\n").unwrap(), "event\n");
        assert_eq!(read_all(&mut client), "");
        drop(client);
        assert_eq!(node.record().attempts, 1);
    }
}

#[test]
fn tcp_target_gets_proxy_header_before_client_sends_data() {
    let node = Node::start(false, |data, setup| {
        data["filters"][0]["tcp"]["proxyProtocol"] = json!(true);
        setup.proxy_protocol_peers = vec![Network::parse("127.0.0.1/32").unwrap()];
    });
    let mut client = node.proxy.client_at("ssh");
    client.write_all(b"PROXY TCP4 192.0.2.7 192.0.2.1 4660 22\r\n").unwrap();
    let mut header = [0; 28];
    node.accept().read_exact(&mut header).unwrap();
    assert_eq!(
        &header,
        b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c\xc0\0\x02\x07\xc0\0\x02\x01\x12\x34\0\x16"
    );
}

#[test]
fn tcp_rule_applies_filters_of_sites_without_hosts() {
    let mut node = Node::start(false, |_, _| ());
    let password = json!([{ "basicAuth": { "usersFile": "staff" } }]);

    for filters in
        [json!([{ "access": { "deny": [{ "clientAddress": ["127.0.0.1"] }] } }]), password.clone()]
    {
        node.proxy.put("site", rule(&json!({ "site": {}, "filters": filters })));
        assert_eq!(node.refused(), 403);
    }

    for matching in [json!({ "hosts": [BROKER] }), json!({ "ports": ["default"] })] {
        node.proxy
            .put("site", rule(&json!({ "site": {}, "match": matching, "filters": password })));
        node.establish();
        assert_eq!(node.record().status, 101);
    }
}

#[test]
fn tcp_rule_refuses_to_connect_to_own_node() {
    let mut node = Node::start(false, |_, _| ());

    for own in [node.proxy.handle.named_ports()[0].address, address(&node.proxy)] {
        let mut node_itself = json!({ "match": { "ports": ["ssh"] }, "filters": [{ "tcp": {} }] });
        node_itself["targets"] = json!([format!("tcp://{own}")]);
        node.proxy.put("one", rule(&node_itself));
        assert_eq!(node.refused(), 502);
    }
    assert!(node.proxy.records.lock().unwrap().try_recv().is_err(), "none came back");
}

#[test]
fn tcp_rule_terminates_tls_by_sni_or_port() {
    for (port, is_relayed) in [("default", false), ("ssh", false), ("default", true)] {
        let node = Node::start(is_relayed, |data, _| {
            data["filters"][0]["tcp"] = json!({ "terminateTls": true, "alpn": ["mqtt"] });
            if port == "default" {
                data["match"] = json!({ "hosts": [BROKER] });
            }
        });

        let mut client = node.secured(port, BROKER, &["h2", "mqtt"]);
        client.write_all(b"publish").unwrap();
        assert_eq!(client.conn.alpn_protocol(), Some(&b"mqtt"[..]));
        client.sock.shutdown(Shutdown::Write).unwrap();
        let (mut server, mut received) = (node.accept(), String::new());
        server.read_to_string(&mut received).unwrap();
        assert_eq!(received, "publish");
        server.write_all(b"done\n").unwrap();
        assert_eq!(read_until(&mut client, "\n").unwrap(), "done\n");

        let mut browser = node.secured("default", "www.shop.example", &[]);
        write!(browser, "GET / HTTP/1.1\r\nhost: {BROKER}\r\n\r\n").unwrap();
        let expected = if port == "default" { 421 } else { 404 };
        assert_eq!(status(&read_until(&mut browser, "\r\n\r\n").unwrap()), expected);
    }
}

#[test]
fn terminated_tcp_enforces_client_certificate_of_site() {
    let mut node = Node::start(false, |data, _| {
        data["filters"][0]["tcp"]["terminateTls"] = json!(true);
        data["match"]["hosts"] = json!([BROKER]);
    });
    let ca = rcgen::generate_simple_self_signed(["ca".to_owned()]).unwrap().cert.pem();
    for is_optional in [false, true] {
        let filters = json!([{ "clientCertificate": { "ca": ca, "optional": is_optional } }]);
        node.proxy.put(
            "site",
            rule(&json!({ "site": {}, "match": { "hosts": [BROKER] }, "filters": filters })),
        );
        let mut client = node.secured("ssh", BROKER, &[]);
        let written = client.write_all(b"publish\n");
        if is_optional {
            written.unwrap();
            assert_eq!(read_until(&mut node.accept(), "\n").unwrap(), "publish\n");
        } else {
            assert!(node.record().auth_failure.is_some());
        }
    }
}

#[test]
fn tcp_port_requires_client_certificate_with_or_without_sni() {
    let ca = rcgen::generate_simple_self_signed(["ca".to_owned()]).unwrap().cert.pem();
    let node = Node::start(false, |data, _| {
        data["filters"] =
            json!([{ "tcp": { "terminateTls": true } }, { "clientCertificate": { "ca": ca } }]);
    });
    for enable_sni in [true, false] {
        let mut config = node.tls_files.client(&[]);
        Arc::make_mut(&mut config).enable_sni = enable_sni;
        let mut connection =
            ClientConnection::new(config, "first.example".try_into().unwrap()).unwrap();
        let mut stream = node.proxy.client_at("ssh");
        connection.complete_io(&mut stream).unwrap();
        assert_eq!(node.record().auth_failure, Some(AuthFailure::NoCertificate));
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn slow_tcp_reader_receives_all_data_after_half_close() {
    const PART: usize = 4 << 10;
    const PARTS: usize = 100;
    let node = Node::start(false, |data, _| data["timeouts"] = json!({ "idle": "2s" }));
    socket2::SockRef::from(&node.target).set_recv_buffer_size(PART).unwrap();
    let (mut client, mut server) = node.establish();

    std::thread::scope(|scope| {
        scope.spawn(|| {
            client.write_all(&[7; PART * PARTS]).unwrap();
            client.shutdown(Shutdown::Write).unwrap();
        });
        // The pauses are the workload: together they last longer than the timeout.
        for _ in 0..PARTS {
            server.read_exact(&mut [0; PART]).unwrap();
            std::thread::sleep(Duration::from_millis(40));
        }
    });
    server.write_all(b"stored").unwrap();
    drop(server);
    assert_eq!(read_all(&mut client), "stored");
    assert!(!node.record().is_cut_off);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn paused_tcp_reader_gets_complete_upload_despite_idle_timeout() {
    let node = Node::start(false, |data, _| data["timeouts"] = json!({ "idle": "1s" }));
    socket2::SockRef::from(&node.target).set_recv_buffer_size(2 << 10).unwrap();
    let (mut client, mut server) = node.establish();
    client.write_all(&[b'x'; 12_000]).unwrap();
    client.shutdown(Shutdown::Write).unwrap();

    assert!(node.record().is_cut_off);
    assert_eq!(read_all(&mut server).len(), 12_000);
    assert_eq!(client.read(&mut [0]).unwrap_err().kind(), ErrorKind::ConnectionReset);
}

#[test]
fn half_closed_connection_ends_when_peer_resets() {
    let node = Node::start(false, |_, _| ());
    let (client, mut server) = node.establish();
    client.shutdown(Shutdown::Write).unwrap();
    assert_eq!(read_all(&mut server), "");
    // A keep-alive probe gets the same answer once the client's kernel has forgotten the socket.
    reset(client);
    assert!(!node.record().is_cut_off);
}

#[test]
fn connection_limit_evicts_only_half_closed_connections() {
    let node = Node::start(false, |_, setup| {
        setup.bounds.connections = 2;
        setup.bounds.half_closed = Duration::ZERO;
    });
    let (mut client, mut server) = node.establish();
    let (_forgetful, closing) = node.establish();
    closing.shutdown(Shutdown::Write).unwrap();

    std::thread::scope(|scope| {
        scope.spawn(|| node.accept().write_all(b"welcome").unwrap());
        eventually("a new client gets in", || {
            read_all(&mut node.proxy.client_at("ssh")) == "welcome"
        });
    });
    assert!(node.proxy.shown().contains("\"half_closed\"} 1"));
    client.write_all(b"still here\n").unwrap();
    assert_eq!(read_until(&mut server, "\n").unwrap(), "still here\n");
}

#[test]
fn tcp_connection_closes_when_target_is_removed_or_unhealthy() {
    for (is_relayed, fails_check) in [(false, false), (false, true), (true, false), (true, true)] {
        let mut node = Node::start(is_relayed, |data, _| {
            data["connections"] = json!({ "closeWithTarget": true });
            data["health"] = json!({ "active": { "tcp": true } });
        });
        let (mut client, mut server) = node.establish();
        let routes = node.proxy.state.published().load_full();
        let mut edited = Rule::clone(&routes.routes().next().unwrap().rule);
        edited.retry.attempts += 1;
        node.proxy.put("one", edited.clone());
        // The subject is that nothing happens during several looks at the target.
        client.set_read_timeout(Some(Duration::from_millis(400))).unwrap();
        assert_eq!(client.read(&mut [0]).unwrap_err().kind(), ErrorKind::WouldBlock);

        if fails_check {
            checks(node.relay.as_ref().unwrap_or(&node.proxy))[0].record(false);
        } else {
            edited.action = forward(&[closed_port()]).action;
            node.proxy.put("one", edited);
        }
        client.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
        assert_eq!(client.read(&mut [0]).unwrap_err().kind(), ErrorKind::ConnectionReset);
        assert_eq!(server.read(&mut [0]).unwrap_err().kind(), ErrorKind::ConnectionReset);
    }
}

#[test]
fn tcp_connection_stays_until_target_loses_role() {
    for is_relayed in [false, true] {
        let node = Node::start(is_relayed, |data, _| {
            data["health"] = exclusive("1h")["health"].take();
            let other = json!({ "url": format!("tcp://{}", closed_port()) });
            data["targets"].as_array_mut().unwrap().push(other);
        });
        let checking = node.relay.as_ref().unwrap_or(&node.proxy);
        observe(&node.proxy, &[PRIMARY, REPLICA]);
        observe(checking, &[PRIMARY, REPLICA]);
        let (mut client, mut server) = node.establish();

        observe(checking, &[DEAD, REPLICA]);
        // The subject is that nothing happens during several looks at the target.
        client.set_read_timeout(Some(Duration::from_millis(400))).unwrap();
        assert_eq!(client.read(&mut [0]).unwrap_err().kind(), ErrorKind::WouldBlock);

        observe(checking, &[PRIMARY, PRIMARY]);
        client.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
        assert_eq!(client.read(&mut [0]).unwrap_err().kind(), ErrorKind::ConnectionReset);
        assert_eq!(server.read(&mut [0]).unwrap_err().kind(), ErrorKind::ConnectionReset);
    }
}

#[test]
fn terminates_tls_after_postgres_ssl_request() {
    let node = Node::start(false, |data, _| {
        data["match"]["hosts"] = json!([BROKER]);
        data["filters"] = json!([{ "tcp": { "terminateTls": true, "startTls": "postgres" } }]);
    });
    let mut client = node.secured("ssh", BROKER, &["postgresql"]);
    client.sock.write_all(b"\0\0\0\x08\x04\xd2\x16\x30").unwrap();
    assert_eq!(read_until(&mut client.sock, "N").unwrap(), "N", "no GSS encryption");
    client.sock.write_all(SSL_REQUEST).unwrap();
    assert_eq!(read_until(&mut client.sock, "S").unwrap(), "S");

    client.write_all(b"startup").unwrap();
    assert_eq!(client.conn.alpn_protocol(), Some(&b"postgresql"[..]));
    assert_eq!(read_until(&mut node.accept(), "startup").unwrap(), "startup");
}
