//! TLS with clients: choice of the certificate, hosts that a connection may be used for, renewal.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, UNIX_EPOCH};

use rcgen::{CertificateParams, KeyPair};
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{
    ClientConfig, ClientConnection, RootCertStore, StreamOwned, SupportedProtocolVersion,
};
use tempfile::TempDir;
use tradewind_model::network::Network;
use tradewind_model::rule::{Action, PathRewrite, Redirect};
use tradewind_platform::tls::client as tls_client;
use tradewind_platform::tls::store::Certificates;

use super::http2::{ask, get, whole};
use crate::exchange::bounds::Bounds;
use crate::tests::test_proxy::{
    Origin, Setup, TEST_TIMEOUT, TestProxy, block_on, eventually, field, forward, ok, read_all,
    read_until, redirect, status, with_runtime,
};

/// Writes a new certificate with its key; the key stands in the same file or beside it.
pub(crate) fn write(
    directory: &Path,
    file: &str,
    names: &[&str],
    beside: bool,
) -> CertificateDer<'static> {
    let names: Vec<String> = names.iter().map(ToString::to_string).collect();
    let made = rcgen::generate_simple_self_signed(names).unwrap();
    let (chain, key) = (made.cert.pem(), made.signing_key.serialize_pem());
    let path = directory.join(file);
    if beside {
        std::fs::write(path.with_extension("key"), key).unwrap();
        std::fs::write(path, chain).unwrap();
    } else {
        std::fs::write(path, format!("{key}{chain}")).unwrap();
    }
    made.cert.der().clone()
}

/// Three certificates in a directory, in the order of their files.
pub(crate) struct TestCertificates {
    directory: TempDir,
    shown: [CertificateDer<'static>; 3],
    pub(crate) certificates: Arc<Certificates>,
}

impl TestCertificates {
    pub(crate) fn new() -> TestCertificates {
        let directory = tempfile::tempdir().unwrap();
        let at = directory.path();
        let shown = [
            write(at, "0-first.pem", &["first.example"], false),
            write(at, "1-shop.crt", &["Shop.example", "*.shop.example"], true),
            write(at, "2-blog.pem", &["blog.example"], false),
        ];
        let certificates = Certificates::read(vec![at.to_path_buf()]).unwrap();
        TestCertificates { directory, shown, certificates: Arc::new(certificates) }
    }

    fn proxy(&self, origin: &Origin) -> TestProxy {
        self.proxy_within(origin, Bounds::default())
    }

    fn proxy_within(&self, origin: &Origin, bounds: Bounds) -> TestProxy {
        let certificates = Some(self.certificates.clone());
        let setup = Setup { bounds, certificates, ..Setup::default() };
        TestProxy::set_up(forward(&[origin.address]), setup)
    }

    /// Replaces the certificate of shop.example.
    pub(crate) fn renew(&self) {
        write(self.directory.path(), "1-shop.crt", &["shop.example"], true);
        assert!(self.certificates.reload().unwrap());
    }

    pub(crate) fn client(&self, alpn: &[&str]) -> Arc<ClientConfig> {
        client(&self.shown, alpn)
    }

    pub(crate) fn client_of(&self, versions: &[&'static SupportedProtocolVersion]) -> ClientConfig {
        client_of(&self.shown, versions)
    }
}

pub(crate) fn client(roots: &[CertificateDer<'static>], alpn: &[&str]) -> Arc<ClientConfig> {
    let mut config = client_of(roots, rustls::DEFAULT_VERSIONS);
    config.alpn_protocols = alpn.iter().map(|protocol| protocol.as_bytes().to_vec()).collect();
    Arc::new(config)
}

fn client_of(
    roots: &[CertificateDer<'static>],
    versions: &[&'static SupportedProtocolVersion],
) -> ClientConfig {
    let mut store = RootCertStore::empty();
    for root in roots {
        store.add(root.clone()).unwrap();
    }
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let builder = ClientConfig::builder_with_provider(provider);
    let builder = builder.with_protocol_versions(versions).unwrap();
    builder.with_root_certificates(store).with_no_client_auth()
}

pub(crate) type Stream = StreamOwned<ClientConnection, TcpStream>;

fn connect(proxy: &TestProxy, config: Arc<ClientConfig>, name: &str) -> Stream {
    let name = ServerName::try_from(name.to_string()).unwrap();
    let mut stream = StreamOwned::new(ClientConnection::new(config, name).unwrap(), proxy.client());
    stream.conn.complete_io(&mut stream.sock).unwrap();
    stream
}

/// One exchange on a connection that stays.
fn exchange(stream: &mut Stream, host: &str) -> String {
    stream.write_all(format!("GET / HTTP/1.1\r\nhost: {host}\r\n\r\n").as_bytes()).unwrap();
    let head = read_until(stream, "\r\n\r\n").unwrap();
    let length = field(&head, "content-length").map_or(0, |length| length.parse().unwrap());
    let mut body = vec![0; length];
    stream.read_exact(&mut body).unwrap();
    head
}

fn shown(stream: &Stream) -> CertificateDer<'static> {
    stream.conn.peer_certificates().unwrap()[0].clone()
}

#[test]
fn https_request_is_forwarded_with_https_scheme() {
    let origin = Origin::start(ok);
    let tls_files = TestCertificates::new();
    let proxy = tls_files.proxy(&origin);
    for alpn in [&[][..], &["http/1.1"], &["http/1.1", "h2"]] {
        // The server's preference applies, so a client that offers h2 gets it.
        let mut stream = connect(&proxy, tls_files.client(alpn), "shop.example");
        if alpn.contains(&"h2") {
            assert_eq!(stream.conn.alpn_protocol(), Some(&b"h2"[..]));
            continue;
        }
        for _ in 0..2 {
            assert_eq!(status(&exchange(&mut stream, "shop.example")), 200);
            let (_, head) = origin.next();
            assert_eq!(field(&head, "x-forwarded-proto"), Some("https"), "{head}");
        }
    }
}

#[test]
fn alt_svc_advertises_only_http3_of_proxy() {
    fn announcing(_: &str, stream: &mut TcpStream) -> bool {
        let fields = "Alt-Svc: h3=\":9443\"\r\nalt-svc: h2=\":9443\"\r\ncontent-length: 0";
        write!(stream, "HTTP/1.1 200 OK\r\n{fields}\r\n\r\n").is_ok()
    }
    let origin = Origin::start(announcing);
    let tls_files = TestCertificates::new();
    let with = super::http3::proxy(&origin, &tls_files, 1);
    for (proxy, offered) in [(&with, true), (&tls_files.proxy(&origin), false)] {
        let mut stream = connect(proxy, tls_files.client(&[]), "shop.example");
        for (host, port) in [("shop.example", 443), ("shop.example:8443", 8443)] {
            let head = exchange(&mut stream, host);
            let said = format!("h3=\":{port}\"; ma=3600");
            assert_eq!(field(&head, "alt-svc"), offered.then_some(&*said), "{head}");
            assert!(!head.contains("9443"), "{head}");
        }
    }
}

#[test]
fn negotiates_http2_with_client_via_alpn() {
    let origin = Origin::start(ok);
    let tls_files = TestCertificates::new();
    let proxy = tls_files.proxy(&origin);
    with_runtime(async {
        let stream = tokio::net::TcpStream::connect(proxy.handle.addresses()[0]).await.unwrap();
        let name = ServerName::try_from("shop.example").unwrap();
        let connector = tokio_rustls::TlsConnector::from(tls_files.client(&["h2", "http/1.1"]));
        let stream = connector.connect(name, stream).await.unwrap();
        assert_eq!(stream.get_ref().1.alpn_protocol(), Some(&b"h2"[..]));
        let (sender, connection) = h2::client::handshake(stream).await.unwrap();
        tokio::spawn(connection);
        let answer = ask(&sender, get("https://a.shop.example/")).await.unwrap();
        assert_eq!(whole(answer.into_body()).await.unwrap().0, "ok");
        let answer = ask(&sender, get("https://blog.example/")).await.unwrap();
        assert_eq!(answer.status(), 421, "RFC 9110 15.5.20");
    });
    assert_eq!(field(&origin.next().1, "x-forwarded-proto"), Some("https"));
    assert!(origin.is_left_alone());
}

#[test]
fn http2_over_tls_is_rejected_without_alpn() {
    let origin = Origin::start(ok);
    let tls_files = TestCertificates::new();
    let proxy = tls_files.proxy(&origin);
    for alpn in [&[][..], &["http/1.1"]] {
        let mut stream = connect(&proxy, tls_files.client(alpn), "shop.example");
        stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").unwrap();
        assert_eq!(read_all(&mut stream), "", "RFC 9113 3.3");
    }
    assert!(origin.is_left_alone());
}

#[test]
fn sni_selects_certificate() {
    let origin = Origin::start(ok);
    let tls_files = TestCertificates::new();
    let proxy = tls_files.proxy(&origin);
    for (name, index) in
        [("first.example", 0), ("shop.example", 1), ("a.SHOP.example", 1), ("blog.example", 2)]
    {
        let stream = connect(&proxy, tls_files.client(&[]), name);
        assert_eq!(shown(&stream), tls_files.shown[index], "{name}");
    }
    // For other names, the client rejects the certificate that it gets.
    for name in ["other.example", "a.b.shop.example", "127.0.0.1"] {
        let name = ServerName::try_from(name.to_string()).unwrap();
        let connection = ClientConnection::new(tls_files.client(&[]), name.clone()).unwrap();
        let mut stream = StreamOwned::new(connection, proxy.client());
        let refused = stream.conn.complete_io(&mut stream.sock).unwrap_err();
        assert!(refused.to_string().contains("not valid for name"), "{name:?}: {refused}");
    }
}

#[test]
fn request_for_host_of_other_certificate_returns_421() {
    let origin = Origin::start(ok);
    let tls_files = TestCertificates::new();
    let proxy = tls_files.proxy(&origin);

    let mut shop = connect(&proxy, tls_files.client(&[]), "shop.example");
    for (host, code) in [
        ("shop.example", 200),
        ("A.Shop.Example:443", 200),
        ("a.b.shop.example", 421),
        ("blog.example", 421),
        ("elsewhere.example", 421),
        ("shop.example", 200),
    ] {
        assert_eq!(status(&exchange(&mut shop, host)), code, "RFC 9110 15.5.20: {host}");
    }
    for _ in 0..3 {
        origin.next();
    }
    assert!(origin.is_left_alone());

    // Without SNI, a client gets the first certificate and may request hosts that no other covers.
    let mut config = Arc::unwrap_or_clone(tls_files.client(&[]));
    config.enable_sni = false;
    let mut nameless = connect(&proxy, Arc::new(config), "first.example");
    for (host, code) in [("first.example", 200), ("elsewhere.example", 200), ("blog.example", 421)]
    {
        assert_eq!(status(&exchange(&mut nameless, host)), code, "{host}");
    }
}

#[test]
fn trusted_proxy_may_request_any_host_on_one_connection() {
    let origin = Origin::start(ok);
    let tls_files = TestCertificates::new();
    for (network, code) in [("127.0.0.0/8", 200), ("192.0.2.0/24", 421)] {
        let trusted_proxies = vec![Network::parse(network).unwrap()];
        let certificates = Some(tls_files.certificates.clone());
        let setup = Setup { trusted_proxies, certificates, ..Setup::default() };
        let proxy = TestProxy::set_up(forward(&[origin.address]), setup);
        let mut shop = connect(&proxy, tls_files.client(&[]), "shop.example");
        assert_eq!(status(&exchange(&mut shop, "shop.example")), 200);
        assert_eq!(status(&exchange(&mut shop, "blog.example")), code, "{network}");
    }
}

#[test]
fn certificates_reload_without_dropping_connections() {
    let origin = Origin::start(ok);
    let mut tls_files = TestCertificates::new();
    let proxy = tls_files.proxy(&origin);
    let mut before = connect(&proxy, tls_files.client(&[]), "shop.example");

    let directory = tls_files.directory.path();
    assert!(!tls_files.certificates.reload().unwrap(), "nothing has changed");

    // A partial renewal: the chain is new, but the key is not.
    let old = std::fs::read(directory.join("1-shop.key")).unwrap();
    let new = write(directory, "1-shop.crt", &["shop.example"], true);
    let key = std::fs::read(directory.join("1-shop.key")).unwrap();
    std::fs::write(directory.join("1-shop.key"), old).unwrap();
    let refused = tls_files.certificates.reload().unwrap_err().to_string();
    assert!(refused.contains("1-shop.crt"), "{refused}");
    let still = connect(&proxy, tls_files.client(&[]), "shop.example");
    assert_eq!(shown(&still), tls_files.shown[1], "the last good ones stay");

    tls_files.shown[2] = write(directory, "2-blog.pem", &["blog.example"], false);
    assert!(tls_files.certificates.reload().is_err());
    let blog = connect(&proxy, tls_files.client(&[]), "blog.example");
    assert_eq!(shown(&blog), tls_files.shown[2], "others are renewed meanwhile");

    // Complete the renewal.
    std::fs::write(directory.join("1-shop.key"), key).unwrap();
    assert!(tls_files.certificates.reload().unwrap());
    tls_files.shown[1] = new;
    let mut after = connect(&proxy, tls_files.client(&[]), "shop.example");
    assert_eq!(shown(&after), tls_files.shown[1]);
    assert_eq!(status(&exchange(&mut after, "shop.example")), 200);
    assert_eq!(status(&exchange(&mut before, "a.shop.example")), 200, "as it was shown");

    std::fs::remove_dir_all(directory).unwrap();
    for _ in 0..2 {
        assert!(tls_files.certificates.reload().is_err());
    }
    assert_eq!(shown(&connect(&proxy, tls_files.client(&[]), "blog.example")), tls_files.shown[2]);
    assert_eq!(status(&exchange(&mut after, "shop.example")), 200);
}

#[test]
fn failed_tls_handshakes_are_closed_and_counted() {
    let origin = Origin::start(ok);
    let tls_files = TestCertificates::new();
    let bounds = Bounds { handshake: Duration::from_millis(200), ..Bounds::default() };
    let proxy = tls_files.proxy_within(&origin, bounds);

    let mut silent = proxy.client();
    let mut slow = proxy.client();
    slow.write_all(&[22, 3, 1, 1, 0]).unwrap();
    let stranger = connect(&proxy, tls_files.client(&["h2"]), "shop.example");
    assert!(read_all(&mut silent).is_empty());
    assert!(!read_all(&mut slow).contains("HTTP"));

    let answer = proxy.raw("GET / HTTP/1.1\r\nhost: shop.example\r\n\r\n");
    assert_eq!(status(&answer), 400, "clear text is not served here");
    assert!(answer.contains("https://"), "{answer}");

    stranger.sock.shutdown(std::net::Shutdown::Both).unwrap();
    let name = ServerName::try_from("shop.example").unwrap();
    let connection = ClientConnection::new(tls_files.client(&["spdy/3"]), name).unwrap();
    let mut odd = StreamOwned::new(connection, proxy.client());
    assert!(odd.conn.complete_io(&mut odd.sock).is_err(), "RFC 7301 3.2: nothing in common");

    eventually("nothing is left of them", || proxy.metrics.connections.get() == 0);
    assert_eq!(proxy.metrics.failed_handshakes.load(Relaxed), 4, "all but the stranger");
    assert!(origin.is_left_alone());
}

#[test]
fn websocket_works_over_tls() {
    fn agree(_: &str, stream: &mut TcpStream) -> bool {
        let agreed = "HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\n\
                      upgrade: websocket\r\n\r\nhello";
        let _ = stream.write_all(agreed.as_bytes());
        let heard = read_until(stream, "there");
        let _ = stream.write_all(b" bye");
        assert_eq!(heard.as_deref(), Some("you there"));
        false
    }

    let origin = Origin::start(agree);
    let tls_files = TestCertificates::new();
    let proxy = tls_files.proxy(&origin);

    let mut stream = connect(&proxy, tls_files.client(&["http/1.1"]), "shop.example");
    let ask = "GET / HTTP/1.1\r\nhost: shop.example\r\nconnection: upgrade\r\n\
               upgrade: websocket\r\n\r\nyou ";
    stream.write_all(ask.as_bytes()).unwrap();
    let head = read_until(&mut stream, "hello").unwrap();
    assert_eq!(status(&head), 101, "{head}");

    stream.write_all(b"there").unwrap();
    assert_eq!(read_all(&mut stream), " bye");
}

#[test]
fn redirect_preserves_https_scheme() {
    let origin = Origin::start(ok);
    let tls_files = TestCertificates::new();
    let mut proxy = tls_files.proxy(&origin);
    let mut rule = forward(&[origin.address]);
    let path = Some(PathRewrite::Whole("/there".to_string()));
    rule.action = Action::Redirect(Redirect { path, ..redirect() });
    assert!(proxy.put("one", rule).is_empty());
    let mut stream = connect(&proxy, tls_files.client(&[]), "shop.example");
    let answer = exchange(&mut stream, "shop.example:8443");
    assert_eq!(field(&answer, "location"), Some("https://shop.example:8443/there"));
}

#[test]
fn invalid_certificate_file_is_reported_by_name() {
    let directory = tempfile::tempdir().unwrap();
    let at = |file: &str| directory.path().join(file);
    write(directory.path(), "good.pem", &["a.example"], false);
    std::fs::write(at("empty.pem"), "").unwrap();
    let good = std::fs::read_to_string(at("good.pem")).unwrap();
    let chain = good.find("-----BEGIN CERTIFICATE").unwrap();
    std::fs::write(at("keyless.pem"), &good[chain..]).unwrap();
    std::fs::write(at("garbled.pem"), good.replace("MII", "MJJ")).unwrap();

    for file in ["empty.pem", "keyless.pem", "garbled.pem", "absent.pem"] {
        let refused = Certificates::read(vec![at(file)]).map(|_| ()).unwrap_err();
        assert!(refused.to_string().contains(file), "{refused}");
        // If another file is usable, this is only a warning until the file is repaired.
        let certificates = Certificates::read(vec![at(file), at("good.pem")]).unwrap();
        assert_eq!(certificates.choose(Some("a.example")).unwrap().file(), at("good.pem"));
        assert_eq!(certificates.warnings(std::time::SystemTime::now()), [refused.to_string()]);
        assert!(certificates.reload_if_changed().is_err());
        write(directory.path(), file, &["b.example"], false);
        assert!(certificates.reload_if_changed().unwrap());
        assert_eq!(certificates.choose(Some("b.example")).unwrap().file(), at(file));
        assert_eq!(certificates.warnings(std::time::SystemTime::now()), [""; 0]);
    }

    let none = tempfile::tempdir().unwrap();
    assert!(Certificates::read(vec![none.path().to_path_buf()]).is_err());
}

/// Writes a certificate that is valid from the beginning of one year to that of another.
fn write_valid(directory: &TempDir, file: &str, name: &str, years: [i32; 2]) -> PathBuf {
    let mut parameters = CertificateParams::new(vec![name.to_string()]).unwrap();
    parameters.not_before = rcgen::date_time_ymd(years[0], 1, 1);
    parameters.not_after = rcgen::date_time_ymd(years[1], 1, 1);
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let pem = parameters.self_signed(&key).unwrap().pem() + &key.serialize_pem();
    let path = directory.path().join(file);
    std::fs::write(&path, pem).unwrap();
    path
}

#[test]
fn prefers_valid_certificate_with_latest_expiry() {
    let directory = tempfile::tempdir().unwrap();
    let all = [
        ("expired", "a.example", [2000, 2001]),
        ("short", "a.example", [2000, 2098]),
        ("long", "a.example", [2000, 2099]),
        ("future", "a.example", [2097, 2100]),
        ("hidden", "b.example", [2000, 2001]),
        ("wildcard", "*.example", [2000, 2099]),
        ("alone", "c.test", [2000, 2001]),
    ];
    let files = all.map(|(file, name, years)| write_valid(&directory, file, name, years));
    let certificates = Certificates::read(files.to_vec()).unwrap();
    let chosen = |name| {
        let identity = certificates.choose(name).unwrap();
        identity.file().file_name().unwrap().to_str().unwrap().to_string()
    };
    assert_eq!(chosen(Some("a.example")), "long");
    assert_eq!(chosen(Some("b.example")), "wildcard", "an expired exact name hides no wildcard");
    assert_eq!(chosen(Some("c.test")), "alone", "there is no other one");
    assert_eq!([chosen(None), chosen(Some("d.test"))], ["long", "long"]);

    let now = UNIX_EPOCH + Duration::from_hours(500000);
    let warnings = certificates.warnings(now).join("\n");
    let at = |file: &str| directory.path().join(file).display().to_string();
    let [long, wildcard] = ["long", "wildcard"].map(at);
    let year_2001 = "expired on Mon, 01 Jan 2001 00:00:00 GMT";
    let expected = [
        format!("{} {year_2001}; serving {long} instead", at("expired")),
        format!("{} is not used; serving {long} instead", at("short")),
        format!(
            "{} is not valid before Tue, 01 Jan 2097 00:00:00 GMT; serving {long} instead",
            at("future")
        ),
        format!("{} {year_2001}; serving {wildcard} instead", at("hidden")),
        format!("{} {year_2001}, but is still being served", at("alone")),
    ];
    assert_eq!(warnings, expected.join("\n"));
}

#[test]
fn reports_expiry_time_of_each_certificate() {
    let directory = tempfile::tempdir().unwrap();
    let files = [2001, 2049, 2050]
        .map(|year| write_valid(&directory, &format!("{year}.pem"), "a.example", [2000, year]));
    let certificates = Certificates::read(files.to_vec()).unwrap();
    let expiries: Vec<u64> = certificates.expiries().into_values().collect();
    // From 2050 on, certificates encode their times in another format.
    assert_eq!(expiries, [978_307_200, 2_493_072_000, 2_524_608_000]);
}

#[test]
fn idle_timeout_sends_tls_close_notify() {
    let (tls_files, origin) = (TestCertificates::new(), Origin::start(ok));
    let bounds = Bounds { head: Duration::from_millis(200), ..Bounds::default() };
    let proxy = tls_files.proxy_within(&origin, bounds);
    let mut client = connect(&proxy, tls_files.client(&[]), "blog.example");
    client
        .write_all(b"POST / HTTP/1.1\r\nhost: blog.example\r\ncontent-length: 4\r\n\r\nbody")
        .unwrap();
    let mut answer = String::new();
    client.read_to_string(&mut answer).expect("RFC 9112 9.8: closure is announced");
    assert_eq!(status(&answer), 200, "{answer}");
}

#[test]
fn idle_tls_connection_is_reusable_after_freeing_its_buffers() {
    let (tls_files, origin) = (TestCertificates::new(), Origin::start(ok));
    let bounds = Bounds { rest: Duration::from_millis(50), ..Bounds::default() };
    let proxy = tls_files.proxy_within(&origin, bounds);
    let mut stream = connect(&proxy, tls_files.client(&["http/1.1"]), "shop.example");
    for _ in 0..2 {
        stream.write_all(b"GET / HTTP/1.1\r\nhost: shop.example\r\n\r\n").unwrap();
        assert!(read_until(&mut stream, "\r\n\r\nok").is_some());
        eventually("it rests", || proxy.metrics.idle_connections.get() == 1);
    }
    block_on(proxy.drain(TEST_TIMEOUT));
    assert_eq!(stream.read(&mut [0; 1]).unwrap(), 0, "an end that was said, not a cut");
}

#[test]
fn self_signed_certificate_is_served_only_while_fleet_has_none() {
    let (origin, certificates) = (Origin::start(ok), Arc::new(Certificates::of_fleet()));
    let setup = Setup { certificates: Some(certificates.clone()), ..Setup::default() };
    let proxy = TestProxy::set_up(forward(&[origin.address]), setup);
    let careless = Arc::new(tls_client::config(tls_client::ServerTrust::Any, None).unwrap());
    let is_refused = || {
        let connection =
            ClientConnection::new(careless.clone(), "shop.example".try_into().unwrap());
        connection.unwrap().complete_io(&mut proxy.client()).is_err()
    };

    assert!(is_refused());
    certificates.set_fleet_has_none(true);
    let mut stream = connect(&proxy, careless.clone(), "shop.example");
    assert_eq!(status(&exchange(&mut stream, "shop.example")), 200);
    assert!(
        certificates.expiries().is_empty() && !certificates.covers("fallback.tradewind.invalid")
    );

    certificates.set_fleet_has_none(false);
    assert!(is_refused());
}
