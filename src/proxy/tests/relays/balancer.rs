//! Relays behind one address, as with `--relay-advertise`.

use std::io::Write;
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use rustls::ClientConnection;
use tradewind_model::network::Network;

use super::requests::{address, first, node, only_from_sin, post, relay};
use crate::tests::downstream::tls::TestCertificates;
use crate::tests::test_proxy::{Origin, Setup, TestProxy, echo, eventually, status};

/// A TCP load balancer that closes its first `dead` connections, as if their nodes were gone, and passes
/// the others to `backend`, after `header`. Returns its address and the number of its connections.
fn balancer(
    dead: usize,
    backend: SocketAddr,
    header: &'static str,
) -> (SocketAddr, Arc<AtomicUsize>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (address, accepted) = (listener.local_addr().unwrap(), Arc::<AtomicUsize>::default());
    let counter = accepted.clone();
    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            if counter.fetch_add(1, Relaxed) >= dead {
                let mut server = TcpStream::connect(backend).unwrap();
                server.write_all(header.as_bytes()).unwrap();
                copy(client.try_clone().unwrap(), server.try_clone().unwrap());
                copy(server, client);
            }
        }
    });
    (address, accepted)
}

fn copy(mut from: TcpStream, mut to: TcpStream) {
    std::thread::spawn(move || {
        let _ = std::io::copy(&mut from, &mut to);
        let _ = to.shutdown(Shutdown::Both);
    });
}

#[test]
fn retries_load_balanced_relay_address_on_new_connections() {
    let origin = Origin::start(echo);
    let rule = only_from_sin(&[origin.address]);
    let relay = relay(rule.clone(), &Arc::default());
    for (dead, expected) in [(3, 200), (4, 502)] {
        let (balancer, accepted) = balancer(dead, address(&relay), "");
        let mut rule = rule.clone();
        rule.retry.attempts = 1;
        let answer = post(&first(rule, &[balancer]), "whole");
        assert_eq!(status(&answer), expected, "{answer}");
        assert_eq!(answer.ends_with("whole"), expected == 200, "{answer}");
        assert_eq!(accepted.load(Relaxed), 4);
    }
}

#[test]
fn proxy_header_is_optional_for_nodes_but_required_for_clients() {
    let (origin, tls_files) = (Origin::start(echo), TestCertificates::new());
    let rule = only_from_sin(&[origin.address]);
    let mut relaying = node("sin", &Arc::default());
    relaying.listen = vec![SocketAddr::from(([127, 0, 0, 1], 0))];
    let proxy_protocol_peers = vec![Network::parse("127.0.0.0/8").unwrap()];
    let certificates = Some(tls_files.certificates.clone());
    let setup = Setup { relaying, proxy_protocol_peers, certificates, ..Setup::default() };
    let relay = TestProxy::set_up(rule.clone(), setup);

    for header in ["", "PROXY TCP4 203.0.113.9 127.0.0.1 5555 7600\r\n"] {
        let (balancer, _) = balancer(0, address(&relay), header);
        assert_eq!(status(&post(&first(rule.clone(), &[balancer]), "whole")), 200, "{header}");
    }

    let before = relay.metrics.missing_proxy_headers.load(Relaxed);
    let client = ClientConnection::new(tls_files.client(&[]), "shop.example".try_into().unwrap());
    assert!(client.unwrap().complete_io(&mut relay.client()).is_err());
    eventually("the client is counted", || {
        relay.metrics.missing_proxy_headers.load(Relaxed) > before
    });
}
