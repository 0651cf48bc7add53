//! The choice of the key exchange with clients, targets and other nodes, and its round trips.

use std::assert_matches;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use quinn::crypto::rustls::QuicClientConfig;
use rustls::HandshakeKind::{Full, FullWithHelloRetryRequest, Resumed};
use rustls::NamedGroup::{X25519, X25519MLKEM768, secp256r1, secp384r1};
use rustls::client::{
    ClientSessionMemoryCache, ClientSessionStore, KeyShareSelection, KeyShareSelector, Resumption,
    WebPkiServerVerifier,
};
use rustls::crypto::{CryptoProvider, SupportedKxGroup, aws_lc_rs};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::version::{TLS12, TLS13};
use rustls::{
    ClientConfig, ClientConnection, CommonState, Connection, HandshakeKind, NamedGroup,
    RootCertStore, ServerConfig, ServerConnection, StreamOwned, SupportedProtocolVersion,
};
use tempfile::TempDir;
use tokio::net::{TcpListener, UdpSocket};
use tokio::time::timeout;
use tradewind_identity::stream::{ControlPortTls, accept};
use tradewind_platform::tls::client::KeyExchange;
use tradewind_platform::tls::client_files::ClientFiles;
use tradewind_platform::tls::store::Certificates;

use super::tls::write;
use crate::exchange::bounds::Bounds;
use crate::tests::relays::requests::node;
use crate::tests::test_proxy::{
    Http3Setup, Setup, TEST_TIMEOUT, TestProxy, closed_port, eventually, forward, with_runtime,
};
use crate::transport::node_identity::{RELAY_ALPN, client_config, server_config};

const NAME: &str = "shop.example";
/// The groups of a current browser, in its order.
const CURRENT: &[NamedGroup] = &[X25519MLKEM768, X25519, secp256r1, secp384r1];
/// The groups of a browser without post-quantum keys, in its order.
const CLASSIC: &[NamedGroup] = &[X25519, secp256r1, secp384r1];
/// The groups of a target without post-quantum keys that accepts a client's key for X25519. A rustls
/// server that has P-384 would ask for that instead.
const CLASSIC_TARGET: &[NamedGroup] = &[X25519, secp256r1];
/// The groups of TLS 1.3 clients, each with the group that a server must choose.
const CHOICES: [(&[NamedGroup], NamedGroup); 6] = [
    (CURRENT, X25519MLKEM768),
    (CLASSIC, X25519),
    (&[secp256r1, secp384r1], secp256r1),
    (&[secp384r1], secp384r1),
    (&[secp384r1, X25519], secp384r1),
    (&[X25519MLKEM768, secp384r1, X25519], X25519MLKEM768),
];

fn provider(groups: &[NamedGroup]) -> Arc<CryptoProvider> {
    let mut provider = aws_lc_rs::default_provider();
    provider.kx_groups.retain(|group| groups.contains(&group.name()));
    provider.kx_groups.sort_by_key(|group| groups.iter().position(|name| *name == group.name()));
    Arc::new(provider)
}

/// A file with a certificate for `NAME` and its key.
fn certificate() -> (TempDir, PathBuf) {
    let directory = tempfile::tempdir().unwrap();
    write(directory.path(), "shop.pem", &[NAME], false);
    let file = directory.path().join("shop.pem");
    (directory, file)
}

fn roots(file: &Path) -> RootCertStore {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(file).unwrap()).unwrap();
    roots
}

fn client(
    file: &Path,
    version: &'static SupportedProtocolVersion,
    groups: &[NamedGroup],
) -> ClientConfig {
    let builder = ClientConfig::builder_with_provider(provider(groups));
    let builder = builder.with_protocol_versions(&[version]).unwrap();
    builder.with_root_certificates(roots(file)).with_no_client_auth()
}

fn server(
    file: &Path,
    version: &'static SupportedProtocolVersion,
    groups: &[NamedGroup],
) -> Arc<ServerConfig> {
    server_with(file, version, provider(groups))
}

fn server_with(
    file: &Path,
    version: &'static SupportedProtocolVersion,
    provider: Arc<CryptoProvider>,
) -> Arc<ServerConfig> {
    let chain = vec![CertificateDer::from_pem_file(file).unwrap()];
    let key = PrivateKeyDer::from_pem_file(file).unwrap();
    let builder = ServerConfig::builder_with_provider(provider);
    let builder = builder.with_protocol_versions(&[version]).unwrap();
    Arc::new(builder.with_no_client_auth().with_single_cert(chain, key).unwrap())
}

fn proxy(file: &Path, threads: usize) -> TestProxy {
    let certificates = Some(Arc::new(Certificates::read(vec![file.to_path_buf()]).unwrap()));
    let http3 = Some(Http3Setup { threads, before: None });
    let bounds = Bounds { handshake: TEST_TIMEOUT * 6, ..Bounds::default() };
    let setup = Setup { certificates, http3, bounds, ..Setup::default() };
    TestProxy::set_up(forward(&[closed_port()]), setup)
}

fn outcome(connection: &CommonState) -> (NamedGroup, HandshakeKind) {
    let group = connection.negotiated_key_exchange_group().unwrap();
    (group.name(), connection.handshake_kind().unwrap())
}

/// Performs a handshake in memory.
fn handshake(client: Arc<ClientConfig>, server: Arc<ServerConfig>) -> (NamedGroup, HandshakeKind) {
    let client = ClientConnection::new(client, NAME.try_into().unwrap()).unwrap();
    let mut from = Connection::from(client);
    let mut to = Connection::from(ServerConnection::new(server).unwrap());
    while from.wants_write() {
        let mut flight = Vec::new();
        while from.wants_write() {
            from.write_tls(&mut flight).unwrap();
        }
        let mut unread = &flight[..];
        while !unread.is_empty() {
            to.read_tls(&mut unread).unwrap();
            to.process_new_packets().unwrap();
        }
        std::mem::swap(&mut from, &mut to);
    }
    assert!(!from.is_handshaking() && !to.is_handshaking());
    outcome(&from)
}

/// Performs a handshake over a socket.
fn handshake_over(mut socket: TcpStream, client: ClientConfig) -> (NamedGroup, HandshakeKind) {
    let mut connection = ClientConnection::new(Arc::new(client), NAME.try_into().unwrap()).unwrap();
    connection.complete_io(&mut socket).unwrap();
    outcome(&connection)
}

#[test]
fn client_negotiates_best_key_exchange_without_hello_retry() {
    let (_directory, file) = certificate();
    let proxy = proxy(&file, 1);
    for (groups, expected) in CHOICES {
        let outcome = handshake_over(proxy.client(), client(&file, &TLS13, groups));
        assert_eq!(outcome, (expected, Full), "{groups:?}");
    }
    for (groups, expected) in [(CURRENT, X25519), (&[X25519MLKEM768, secp384r1], secp384r1)] {
        let outcome = handshake_over(proxy.client(), client(&file, &TLS12, groups));
        assert_eq!(outcome, (expected, Full), "TLS 1.2 with {groups:?}");
    }
}

#[test]
fn control_port_negotiates_best_key_exchange_without_hello_retry() {
    let (_directory, file) = certificate();
    let files = Some(Arc::new(Certificates::read(vec![file.clone()]).unwrap()));
    let tls = ControlPortTls { cluster: None, files };
    with_runtime(async {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        for (groups, expected) in CHOICES {
            let socket = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
            let config = client(&file, &TLS13, groups);
            let client = std::thread::spawn(move || handshake_over(socket, config));

            // The client may close the connection before the server has sent its tickets.
            let _connection = accept(listener.accept().await.unwrap().0, &tls).await;
            assert_eq!(client.join().unwrap(), (expected, Full), "{groups:?}");
        }
    });
}

#[test]
fn session_is_resumed_after_client_changes_its_groups() {
    let (_directory, file) = certificate();
    let proxy = proxy(&file, 1);
    let verifier =
        WebPkiServerVerifier::builder_with_provider(roots(&file).into(), provider(CURRENT));
    let verifier = verifier.build().unwrap();

    for version in [&TLS12, &TLS13] {
        let first = client(&file, version, CURRENT);
        for (group, expected) in [(X25519, Full), (secp384r1, Resumed), (X25519, Resumed)] {
            // rustls offers a session only to a configuration with the same verifier and resolver.
            let mut config = client(&file, version, &[group]);
            config.dangerous().set_certificate_verifier(verifier.clone());
            config.client_auth_cert_resolver = first.client_auth_cert_resolver.clone();
            config.resumption = first.resumption.clone();

            // The tickets arrive before the response.
            let connection = ClientConnection::new(Arc::new(config), NAME.try_into().unwrap());
            let mut stream = StreamOwned::new(connection.unwrap(), proxy.client());
            stream.write_all(b"GET / HTTP/1.1\r\nhost: shop.example\r\n\r\n").unwrap();
            stream.read_exact(&mut [0]).unwrap();
            assert_eq!(stream.conn.handshake_kind(), Some(expected), "{version:?} with {group:?}");
        }
    }
}

/// Makes every server send a HelloRetryRequest.
#[derive(Debug)]
struct NoKeyShares;

impl KeyShareSelector for NoKeyShares {
    fn select_key_shares(
        &self,
        _: Option<usize>,
        _: &[&'static dyn SupportedKxGroup],
    ) -> KeyShareSelection {
        KeyShareSelection::new()
    }
}

#[test]
fn client_may_withdraw_ticket_of_another_server_after_hello_retry() {
    let (_directory, file) = certificate();
    let mut config = client(&file, &TLS13, &[X25519]);
    config.kx_selector = &NoKeyShares;

    // Get a ticket for a cipher suite with SHA-256.
    let cipher_suites = vec![aws_lc_rs::cipher_suite::TLS13_AES_128_GCM_SHA256];
    let provider = CryptoProvider { cipher_suites, ..aws_lc_rs::default_provider() };
    let previous = server_with(&file, &TLS13, Arc::new(provider));
    for kind in [FullWithHelloRetryRequest, Resumed] {
        assert_eq!(handshake(Arc::new(config.clone()), previous.clone()), (X25519, kind));
    }

    // The node chooses the client's first suite, which has SHA-384, so the second ClientHello has no
    // ticket.
    let proxy = proxy(&file, 1);
    assert_eq!(handshake_over(proxy.client(), config), (X25519, FullWithHelloRetryRequest));
}

#[test]
fn targets_negotiate_best_key_exchange_without_hello_retry() {
    let (_directory, file) = certificate();
    let tls = ClientFiles::new(std::slice::from_ref(&file), None).unwrap();
    for (version, groups, expected) in [
        (&TLS13, CURRENT, X25519MLKEM768),
        (&TLS13, CLASSIC_TARGET, X25519),
        (&TLS13, CURRENT, X25519MLKEM768),
        (&TLS12, CLASSIC_TARGET, X25519),
    ] {
        let outcome = handshake(tls.current().any.clone(), server(&file, version, groups));
        assert_eq!(outcome, (expected, Full), "{version:?} with {groups:?}");
    }
}

#[test]
fn classic_client_hello_fits_in_one_packet() {
    let (_directory, file) = certificate();
    let tls =
        ClientFiles::offering(KeyExchange::Classic, std::slice::from_ref(&file), None).unwrap();
    let config = tls.current().any.clone();
    let mut client =
        rustls::ClientConnection::new(config.clone(), "shop.example".try_into().unwrap()).unwrap();
    assert!(client.write_tls(&mut Vec::new()).unwrap() < 1_200);
    let target = server(&file, &TLS13, &[X25519MLKEM768, X25519, secp256r1]);
    assert_eq!(handshake(config, target), (X25519, Full));
}

#[test]
fn p256_only_target_needs_hello_retry_only_once() {
    let (_directory, file) = certificate();
    let tls = ClientFiles::new(std::slice::from_ref(&file), None).unwrap();
    for kind in [FullWithHelloRetryRequest, Full] {
        let outcome = handshake(tls.current().any.clone(), server(&file, &TLS13, &[secp256r1]));
        assert_eq!(outcome, (secp256r1, kind));
    }
}

#[test]
fn control_ports_and_relays_use_post_quantum_key_exchange() {
    let [near, far] = ["fra", "sin"].map(|region| node(region, &Arc::default()).identity.unwrap());
    assert_eq!(handshake(near.client(), far.server().unwrap()), (X25519MLKEM768, Full));
    let to_relay = Arc::new(client_config(&*far, RELAY_ALPN));
    assert_eq!(handshake(to_relay, server_config(&*near).unwrap()), (X25519MLKEM768, Full));
}

/// What the network does to the datagrams of a QUIC connection.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    None,
    /// The client's first datagram arrives after its second one.
    Reordered,
    /// The client's datagram with this number is lost.
    Lost(usize),
    /// Nothing reaches the client.
    OneWay,
}

/// An address that leads to the proxy with this fault, and whether the proxy has sent a Retry packet.
async fn network(proxy: &TestProxy, fault: Fault) -> (SocketAddr, Arc<AtomicBool>) {
    /// The first bits of a Retry packet (RFC 9000, section 17.2.5), without the one that may be greased.
    const RETRY: u8 = 0b1011_0000;
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let (address, server) = (socket.local_addr().unwrap(), proxy.handle.addresses()[0]);
    let has_retried = Arc::new(AtomicBool::new(false));
    let retried = has_retried.clone();
    tokio::spawn(async move {
        let (mut buffer, mut first, mut client, mut count) = ([0; 2_048], Vec::new(), None, 0);
        while let Ok((length, from)) = socket.recv_from(&mut buffer).await {
            let datagram = &buffer[..length];
            if from == server {
                retried.fetch_or(datagram[0] & RETRY == RETRY, Relaxed);
                if fault != Fault::OneWay {
                    socket.send_to(datagram, client.unwrap()).await.unwrap();
                }
                continue;
            }
            client = Some(from);
            count += 1;
            if fault == Fault::Reordered && count == 1 {
                first = datagram.to_vec();
            } else if fault != Fault::Lost(count) {
                socket.send_to(datagram, server).await.unwrap();
            }
            if fault == Fault::Reordered && count == 2 {
                socket.send_to(&first, server).await.unwrap();
            }
        }
    });
    (address, has_retried)
}

/// A client of QUIC that has only these groups.
fn quic_client(file: &Path, groups: &[NamedGroup]) -> quinn::Endpoint {
    quic_endpoint(client(file, &TLS13, groups))
}

fn quic_endpoint(mut tls: ClientConfig) -> quinn::Endpoint {
    tls.alpn_protocols = vec![b"h3".to_vec()];
    let tls = Arc::new(QuicClientConfig::try_from(tls).unwrap());
    let mut endpoint = quinn::Endpoint::client(SocketAddr::from(([127, 0, 0, 1], 0))).unwrap();
    endpoint.set_default_client_config(quinn::ClientConfig::new(tls));
    endpoint
}

async fn connect(client: &quinn::Endpoint, to: SocketAddr) -> quinn::Connection {
    let connecting = timeout(TEST_TIMEOUT * 3, client.connect(to, NAME).unwrap());
    connecting.await.expect("a handshake in time").unwrap()
}

#[test]
fn quic_never_uses_p384() {
    let (_directory, file) = certificate();
    let proxy = proxy(&file, 1);
    let address = proxy.handle.addresses()[0];
    with_runtime(async {
        // quinn does not tell the group, but the client remembers it for its next handshake.
        let sessions = Arc::new(ClientSessionMemoryCache::new(256));
        let mut tls = client(&file, &TLS13, CLASSIC);
        tls.resumption = Resumption::store(sessions.clone());
        connect(&quic_endpoint(tls), address).await;
        assert_eq!(sessions.kx_hint(&NAME.try_into().unwrap()), Some(X25519));

        let only_p384 = quic_client(&file, &[secp384r1]);
        let refused = timeout(TEST_TIMEOUT, only_p384.connect(address, NAME).unwrap()).await;
        assert_matches!(refused, Ok(Err(quinn::ConnectionError::ConnectionClosed(_))));
    });
}

#[test]
fn split_quic_client_hello_survives_loss_and_reordering() {
    let (_directory, file) = certificate();
    let proxy = proxy(&file, 4);
    with_runtime(async {
        for fault in [Fault::None, Fault::Reordered, Fault::Lost(1), Fault::Lost(2)] {
            let (address, has_retried) = network(&proxy, fault).await;
            let connection = connect(&quic_client(&file, &[X25519MLKEM768]), address).await;
            assert!(connection.stats().frame_tx.crypto >= 3, "two for the hello: {fault:?}");
            assert!(!has_retried.load(Relaxed), "{fault:?}");
        }
        connect(&quic_client(&file, CLASSIC), proxy.handle.addresses()[0]).await;
    });
}

#[test]
fn split_quic_client_hello_is_accepted_after_retry() {
    let (_directory, file) = certificate();
    let proxy = proxy(&file, 1);
    with_runtime(async {
        let (address, is_busy) = network(&proxy, Fault::OneWay).await;
        let deaf = quic_client(&file, CLASSIC);
        let _handshakes: Vec<_> = (0..300).map(|_| deaf.connect(address, NAME).unwrap()).collect();
        eventually("the node has too many handshakes", || is_busy.load(Relaxed));
        let (address, has_retried) = network(&proxy, Fault::None).await;
        connect(&quic_client(&file, &[X25519MLKEM768]), address).await;
        assert!(has_retried.load(Relaxed));
    });
}
