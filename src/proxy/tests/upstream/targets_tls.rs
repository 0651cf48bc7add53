//! Targets behind TLS: certificates are verified, and the protocol is negotiated.

use std::io::{BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, channel};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::{ClientHello, ResolvesServerCert, WebPkiClientVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{RootCertStore, ServerConfig, ServerConnection, StreamOwned};
use serde_json::json;
use tokio::sync::watch;
use tradewind_model::network::Network;
use tradewind_model::rule::target_trust::TargetTrust;
use tradewind_model::rule::{Action, Filter, Rule, Scheme};
use tradewind_rules::documents::document::rule_data_from_json;
use tradewind_test_support::repository_path;

use crate::routes::prober::Prober;
use crate::tests::downstream::http2::{ask, connect};
use crate::tests::downstream::tls::write;
use crate::tests::messages::tunnels::{agreement, extended};
use crate::tests::test_proxy::{
    Setup, TEST_TIMEOUT, TestProxy, eventually, field, forward_by, read_until, status, with_runtime,
};
use crate::tests::upstream::targets::call;
use crate::upstream::relays::Relaying;
use crate::upstream::resolve::AddressPolicy;
use crate::upstream::tls::TargetTls;

/// An origin behind TLS that reports the request heads it receives. It speaks HTTP/1.1, whichever
/// protocols it offers. Each response contains its sequence number on the connection, and the
/// server name that the connection requested.
struct Origin {
    address: SocketAddr,
    heads: Receiver<String>,
}

impl Origin {
    fn start(config: ServerConfig) -> Origin {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let (said, heads) = channel();
        let config = Arc::new(config);
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let (said, config) = (said.clone(), config.clone());
                std::thread::spawn(move || {
                    stream.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
                    let connection = ServerConnection::new(config).unwrap();
                    let mut stream = StreamOwned::new(connection, stream);
                    let mut answers = 0;
                    while let Some(head) = read_until(&mut stream, "\r\n\r\n") {
                        answers += 1;
                        let name = stream.conn.server_name().unwrap_or("nobody");
                        let answer = if field(&head, "upgrade").is_some() {
                            "HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\n\
                             upgrade: websocket\r\n\r\nhello"
                                .to_string()
                        } else {
                            format!(
                                "HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\
                                 asked: {answers} of {name}\r\n\r\nok"
                            )
                        };
                        let _ = said.send(head);
                        if stream.write_all(answer.as_bytes()).is_err() {
                            return;
                        }
                    }
                });
            }
        });
        Origin { address, heads }
    }

    /// Named, so that there is a name to verify.
    fn rule(&self, host: &str) -> Rule {
        let mut rule = forward_by(Scheme::Https, &[self.address]);
        if let Action::Forward(targets) = &mut rule.action {
            targets[0].address.host = host.to_string();
        }
        rule
    }

    /// As people write it: at its address, by this name; for requests to this host.
    fn known_as(&self, name: &str) -> Rule {
        let url = format!("https://{}", self.address);
        let data = json!({
            "match": { "hosts": [name] },
            "targets": [{ "url": url, "serverName": name }],
            "health": { "active": { "path": "/healthz" } },
        });
        rule_data_from_json("one", &data).unwrap().rule
    }
}

fn serving(certificate: &Path, asking: Option<&Path>, alpn: &[&str]) -> ServerConfig {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let builder = ServerConfig::builder_with_provider(provider.clone());
    let builder = builder.with_safe_default_protocol_versions().unwrap();
    let builder = match asking {
        None => builder.with_no_client_auth(),
        Some(path) => {
            let mut roots = RootCertStore::empty();
            roots.add(CertificateDer::from_pem_file(path).unwrap()).unwrap();
            let verifier = WebPkiClientVerifier::builder_with_provider(roots.into(), provider);
            builder.with_client_cert_verifier(verifier.build().unwrap())
        }
    };
    let chain = vec![CertificateDer::from_pem_file(certificate).unwrap()];
    let key = PrivateKeyDer::from_pem_file(certificate).unwrap();
    let mut config = builder.with_single_cert(chain, key).unwrap();
    config.alpn_protocols = alpn.iter().map(|protocol| protocol.as_bytes().to_vec()).collect();
    config
}

fn proxy(rule: Rule, authorities: &[PathBuf], identity: Option<&Path>) -> TestProxy {
    let target_tls = Arc::new(TargetTls::new(authorities, identity).unwrap());
    TestProxy::set_up(rule, Setup { target_tls, ..Setup::default() })
}

#[test]
fn target_certificate_must_be_trusted_and_match_hostname() {
    let directory = tempfile::tempdir().unwrap();
    let at = |file: &str| directory.path().join(file);
    write(directory.path(), "here.pem", &["localhost", "127.0.0.1"], false);
    write(directory.path(), "other.pem", &["elsewhere.example"], false);
    let here = [at("here.pem")];
    let good = Origin::start(serving(&here[0], None, &["http/1.1"]));

    for host in ["localhost", "127.0.0.1"] {
        let proxy = proxy(good.rule(host), &here, None);
        for _ in 0..2 {
            assert_eq!(status(&proxy.get()), 200, "{host}");
            assert_eq!(field(&good.heads.recv_timeout(TEST_TIMEOUT).unwrap(), "host"), Some("a"));
        }
    }

    // Untrusted certificates, and a trusted one for the wrong name.
    let impostor = Origin::start(serving(&at("other.pem"), None, &[]));
    for (rule, believed) in [
        (good.rule("localhost"), vec![]),
        (good.rule("localhost"), vec![at("other.pem")]),
        (impostor.rule("localhost"), vec![at("other.pem")]),
    ] {
        let answer = proxy(rule, &believed, None).get();
        assert_eq!(status(&answer), 502, "{answer}");
        assert!(answer.contains("error=tls_certificate_error"), "RFC 9209 2.3.16: {answer}");
    }
    assert!(good.heads.try_recv().is_err() && impostor.heads.try_recv().is_err());
}

#[test]
fn pinned_certificate_without_names_requires_matching_key() {
    let directory = tempfile::tempdir().unwrap();
    write(directory.path(), "nameless.pem", &[], false);
    let nameless = directory.path().join("nameless.pem");
    let version1 = repository_path("tests/data/certificates/version1.pem");
    write(directory.path(), "other.pem", &[], false);
    let other = directory.path().join("other.pem");
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());

    for version in [&rustls::version::TLS12, &rustls::version::TLS13] {
        for (configured, shown, key, expected) in [
            (&nameless, &nameless, &nameless, 200),
            (&version1, &version1, &version1, 200),
            (&nameless, &other, &other, 502),
            (&nameless, &nameless, &other, 502),
        ] {
            let key = PrivateKeyDer::from_pem_file(key).unwrap();
            let key = provider.key_provider.load_private_key(key).unwrap();
            let chain = vec![CertificateDer::from_pem_file(shown).unwrap()];
            let resolver = Arc::new(SingleCertAndKey::from(CertifiedKey::new(chain, key)));
            let builder = ServerConfig::builder_with_provider(provider.clone());
            let builder = builder.with_protocol_versions(&[version]).unwrap();
            let origin = Origin::start(builder.with_no_client_auth().with_cert_resolver(resolver));
            let answer =
                proxy(origin.rule("127.0.0.1"), std::slice::from_ref(configured), None).get();
            assert_eq!(status(&answer), expected, "{version:?}, {shown:?}: {answer}");
        }
    }
}

#[test]
fn connections_are_pooled_per_tls_server_name() {
    let directory = tempfile::tempdir().unwrap();
    write(directory.path(), "here.pem", &["shop.internal", "blog.internal"], false);
    let here = [directory.path().join("here.pem")];
    let origin = Origin::start(serving(&here[0], None, &["http/1.1"]));

    let mut proxy = proxy(origin.rule("127.0.0.1"), &here, None);
    let answer = proxy.get();
    assert_eq!(status(&answer), 502, "the certificate has no address: {answer}");

    for name in ["shop.internal", "blog.internal"] {
        assert!(proxy.put(name, origin.known_as(name)).is_empty());
    }
    for number in 1..=3 {
        for name in ["shop.internal", "blog.internal"] {
            let ask = format!("GET / HTTP/1.1\r\nhost: {name}\r\nconnection: close\r\n\r\n");
            let answer = proxy.raw(&ask);
            let asked = format!("{number} of {name}");
            assert_eq!(field(&answer, "asked"), Some(asked.as_str()), "{answer}");
        }
    }

    let rows = proxy.state.latency_rows(proxy.clock.now());
    assert_eq!((rows.len(), rows[0].samples), (1, 3), "one row for the address");
}

/// For which name the target was asked, and the number of the request on its connection.
fn asked_for(proxy: &TestProxy, host: &str) -> String {
    let answer = proxy.raw(&format!("GET / HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n\r\n"));
    field(&answer, "asked").map_or_else(|| status(&answer).to_string(), str::to_owned)
}

fn at_address(origin: &Origin, mut target: serde_json::Value, filters: &serde_json::Value) -> Rule {
    target["url"] = json!(format!("https://{}", origin.address));
    rule_data_from_json("one", &json!({ "targets": [target], "filters": filters })).unwrap().rule
}

#[test]
fn ip_target_gets_sni_only_if_verification_cannot_fail() {
    let directory = tempfile::tempdir().unwrap();
    write(directory.path(), "here.pem", &["shop.example", "127.0.0.1"], false);
    let here = [directory.path().join("here.pem")];
    let origin = Origin::start(serving(&here[0], None, &["http/1.1"]));
    let hosts = ["Shop.example:8443", "blog.example", "shop.example", "192.0.2.1"];
    let asked = |target, filters| {
        let proxy = proxy(at_address(&origin, target, &filters), &here, None);
        hosts.map(|host| asked_for(&proxy, host))
    };
    let unverified = json!([{ "targetTls": { "insecureSkipVerify": true } }]);
    let names = ["1 of shop.example", "1 of blog.example", "2 of shop.example", "1 of nobody"];
    assert_eq!(asked(json!({}), unverified), names);
    assert_eq!(
        asked(json!({}), json!([])),
        [1, 2, 3, 4].map(|number| format!("{number} of nobody"))
    );
    let names = ["1 of shop.example", "1 of nobody", "2 of shop.example", "1 of nobody"];
    assert_eq!(asked(json!({ "serverName": "{host}" }), json!([])), names);
}

#[test]
#[ignore = "slow"]
fn retries_without_sni_when_target_rejects_name() {
    #[derive(Debug)]
    struct RefusingBlog(Arc<dyn ResolvesServerCert>);
    impl ResolvesServerCert for RefusingBlog {
        fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
            (hello.server_name() != Some("blog.example")).then(|| self.0.resolve(hello))?
        }
    }

    let directory = tempfile::tempdir().unwrap();
    write(directory.path(), "here.pem", &["shop.example"], false);
    let mut config = serving(&directory.path().join("here.pem"), None, &["http/1.1"]);
    config.cert_resolver = Arc::new(RefusingBlog(config.cert_resolver));
    let origin = Origin::start(config);
    let unverified = json!([{ "targetTls": { "insecureSkipVerify": true } }]);
    let proxy = proxy(at_address(&origin, json!({}), &unverified), &[], None);

    assert_eq!(asked_for(&proxy, "blog.example"), "1 of nobody");
    assert_eq!(asked_for(&proxy, "blog.example"), "2 of nobody");

    (0..260).for_each(|number| drop(asked_for(&proxy, &format!("n{number}.example"))));
    assert_eq!(asked_for(&proxy, "n259.example"), "2 of n259.example");
    assert_eq!(asked_for(&proxy, "blog.example"), "1 of nobody");
}

#[test]
fn grpc_call_offers_only_http2_unless_target_refuses() {
    #[derive(Debug)]
    struct Noting(Arc<dyn ResolvesServerCert>, Mutex<Vec<String>>);
    impl ResolvesServerCert for Noting {
        fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
            let offered: Vec<_> = hello.alpn()?.map(String::from_utf8_lossy).collect();
            self.1.lock().unwrap().push(offered.join(" "));
            self.0.resolve(hello)
        }
    }

    let directory = tempfile::tempdir().unwrap();
    write(directory.path(), "here.pem", &["localhost"], false);
    let here = [directory.path().join("here.pem")];
    let mut config = serving(&here[0], None, &["http/1.1", "h2"]);
    let noting = Arc::new(Noting(config.cert_resolver, Mutex::default()));
    config.cert_resolver = noting.clone();
    let only_http1 = ServerConfig::clone(&config);

    let call_at = |config| {
        let origin = Origin::start(config);
        let mut rule = origin.rule("localhost");
        rule.retry.attempts = 1;
        // The origin speaks no HTTP/2, whatever it agrees to.
        rule.timeouts.request = TEST_TIMEOUT / 10;
        let proxy = proxy(rule, &here, None);
        assert_eq!(status(&proxy.get()), 200);
        with_runtime(async {
            let client = connect(&proxy, &h2::client::Builder::new()).await;
            !ask(&client, call("/s/M")).await.unwrap().headers().contains_key("asked")
        })
    };

    assert!(call_at(config), "the connection of the page is not used");
    assert_eq!(*noting.1.lock().unwrap(), ["h2 http/1.1", "h2"]);

    let mut config = only_http1;
    config.alpn_protocols.pop();
    assert!(!call_at(config));
}

/// The head of the first health check of the proxy's rules.
fn probed(proxy: TestProxy, believed: &[PathBuf], origin: &Origin) -> String {
    let (_serving, last_served) = watch::channel(());
    let prober = Prober {
        routes: Arc::new(Mutex::new(proxy.state)),
        policy: Arc::new(AddressPolicy {
            loopback: Network::everywhere(),
            ..AddressPolicy::default()
        }),
        distance: None,
        target_tls: Arc::new(TargetTls::new(believed, None).unwrap()),
        clock: proxy.clock,
        relaying: Relaying::default(),
    };
    prober.start(last_served).unwrap();
    origin.heads.recv_timeout(TEST_TIMEOUT).expect("the target is asked")
}

#[test]
fn health_check_uses_server_name_of_target() {
    let directory = tempfile::tempdir().unwrap();
    write(directory.path(), "here.pem", &["shop.internal"], false);
    let here = [directory.path().join("here.pem")];
    let origin = Origin::start(serving(&here[0], None, &["http/1.1"]));
    let head = probed(proxy(origin.known_as("shop.internal"), &here, None), &here, &origin);
    assert_eq!(field(&head, "host"), Some("shop.internal"), "{head}");
}

#[test]
fn http1_only_target_is_not_offered_http2() {
    let directory = tempfile::tempdir().unwrap();
    write(directory.path(), "here.pem", &["shop.internal"], false);
    let here = [directory.path().join("here.pem")];
    // The origin accepts HTTP/2 if it is offered, but cannot speak it.
    let origin = Origin::start(serving(&here[0], None, &["h2", "http/1.1"]));
    let any = origin.known_as("shop.internal");
    let mut kept_to_http1 = any.clone();
    if let Action::Forward(targets) = &mut kept_to_http1.action {
        targets[0].http1_only = true;
    }

    let mut proxy = proxy(kept_to_http1.clone(), &here, None);
    let ask = |proxy: &TestProxy| {
        proxy.raw("GET / HTTP/1.1\r\nhost: shop.internal\r\nconnection: close\r\n\r\n")
    };
    for asked in 1..=3 {
        let answer = ask(&proxy);
        let asked = format!("{asked} of shop.internal");
        assert_eq!(field(&answer, "asked"), Some(asked.as_str()), "one connection: {answer}");
        origin.heads.recv_timeout(TEST_TIMEOUT).unwrap();
    }

    proxy.put("one", any);
    assert_eq!(status(&ask(&proxy)), 502, "another rule does not share its connections");

    proxy.put("one", kept_to_http1);
    assert_eq!(status(&ask(&proxy)), 200);
    origin.heads.recv_timeout(TEST_TIMEOUT).unwrap();
    probed(proxy, &here, &origin);
}

/// Starts a target that accepts one connection and runs the given action once a request head
/// arrives. Also returns the files needed to trust it.
fn once<T: Send + 'static>(
    directory: &Path,
    does: fn(&mut StreamOwned<ServerConnection, TcpStream>, &str) -> T,
) -> (Origin, [PathBuf; 1], JoinHandle<T>) {
    write(directory, "here.pem", &["localhost"], false);
    let here = [directory.join("here.pem")];
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let config = Arc::new(serving(&here[0], None, &["http/1.1"]));
    let origin = Origin { address: listener.local_addr().unwrap(), heads: channel().1 };
    let target = std::thread::spawn(move || {
        let (stream, _) = listener.accept().unwrap();
        stream.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
        let mut stream = StreamOwned::new(ServerConnection::new(config).unwrap(), stream);
        let head = read_until(&mut stream, "\r\n\r\n").unwrap();
        does(&mut stream, &head)
    });
    (origin, here, target)
}

#[test]
fn connection_to_target_ends_with_close_notify() {
    let directory = tempfile::tempdir().unwrap();
    let (origin, here, target) = once(directory.path(), |stream, _| {
        let answer = "HTTP/1.1 200 OK\r\ncontent-length: 2\r\nconnection: close\r\n\r\nok";
        stream.write_all(answer.as_bytes()).unwrap();
        // rustls reports an error if the connection ends without close_notify.
        stream.read(&mut [0])
    });
    let proxy = proxy(origin.rule("localhost"), &here, None);
    assert_eq!(status(&proxy.get()), 200);
    assert_eq!(target.join().unwrap().unwrap(), 0, "RFC 9112 9.8");
}

#[test]
fn cancelled_tunnel_resets_target_without_close_notify() {
    let directory = tempfile::tempdir().unwrap();
    let (origin, here, target) = once(directory.path(), |stream, head| {
        stream.write_all(agreement(head).as_bytes()).unwrap();
        stream.read(&mut [0]).map_err(|error| error.kind())
    });
    let proxy = proxy(origin.rule("localhost"), &here, None);
    with_runtime(async {
        let sender = connect(&proxy, &h2::client::Builder::new()).await;
        let mut sender = sender.ready().await.unwrap();
        while !sender.is_extended_connect_protocol_enabled() {
            tokio::task::yield_now().await;
        }
        let (answer, mut up) = sender.send_request(extended("/", "websocket"), false).unwrap();
        assert_eq!(answer.await.unwrap().status(), 200);
        up.send_reset(h2::Reason::CANCEL);
        let heard = tokio::task::spawn_blocking(|| target.join().unwrap()).await.unwrap();
        assert_eq!(heard, Err(std::io::ErrorKind::ConnectionReset), "no close_notify");
    });
}

#[test]
fn presents_client_certificate_to_target() {
    let directory = tempfile::tempdir().unwrap();
    let at = |file: &str| directory.path().join(file);
    write(directory.path(), "here.pem", &["localhost"], false);
    write(directory.path(), "node.pem", &["node.example"], false);
    let here = [at("here.pem")];
    let node = at("node.pem");
    let origin = Origin::start(serving(&here[0], Some(&node), &[]));
    assert_eq!(status(&proxy(origin.rule("localhost"), &here, Some(&node)).get()), 200);
    let answer = proxy(origin.rule("localhost"), &here, None).get();
    assert_eq!(status(&answer), 502, "{answer}");
}

#[test]
fn plaintext_reply_from_https_target_returns_502() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let proxy = TestProxy::start(forward_by(Scheme::Https, &[listener.local_addr().unwrap()]));
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let _ = stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n");
            let _ = stream.read(&mut [0; 1024]);
        }
    });
    let answer = proxy.get();
    assert_eq!(status(&answer), 502, "{answer}");
    assert!(answer.contains("error=tls_protocol_error"), "RFC 9209 2.3.15: {answer}");
}

#[test]
fn websocket_uses_http1_even_if_target_supports_http2() {
    let directory = tempfile::tempdir().unwrap();
    write(directory.path(), "here.pem", &["localhost"], false);
    let here = [directory.path().join("here.pem")];
    // The origin accepts HTTP/2 if it is offered, but cannot speak it.
    let origin = Origin::start(serving(&here[0], None, &["h2", "http/1.1"]));
    let proxy = proxy(origin.rule("localhost"), &here, None);
    let mut client = proxy.client();
    let ask = "GET / HTTP/1.1\r\nhost: a\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n";
    client.write_all(ask.as_bytes()).unwrap();
    let head = read_until(&mut BufReader::new(&mut client).by_ref(), "hello").unwrap();
    assert_eq!(status(&head), 101, "{head}");
}

#[test]
fn ntlm_uses_http1_even_if_target_supports_http2() {
    let directory = tempfile::tempdir().unwrap();
    write(directory.path(), "here.pem", &["localhost"], false);
    let here = [directory.path().join("here.pem")];
    // The origin accepts HTTP/2 if it is offered, but cannot speak it.
    let origin = Origin::start(serving(&here[0], None, &["h2", "http/1.1"]));
    let proxy = proxy(origin.rule("localhost"), &here, None);
    let mut client = proxy.client();
    for number in ["1", "2"] {
        let ask = b"GET / HTTP/1.1\r\nhost: a\r\nauthorization: NTLM abc\r\n\r\n";
        client.write_all(ask).unwrap();
        let answer = read_until(&mut client, "\r\n\r\nok").unwrap();
        assert!(answer.contains(&format!("asked: {number} of")), "one connection: {answer}");
    }
}

#[test]
fn websocket_failure_is_not_counted_against_http2_only_target() {
    let directory = tempfile::tempdir().unwrap();
    write(directory.path(), "here.pem", &["localhost"], false);
    let here = [directory.path().join("here.pem")];
    let origin = Origin::start(serving(&here[0], None, &["h2"]));
    let proxy = proxy(origin.rule("localhost"), &here, None);
    let ask = "GET / HTTP/1.1\r\nhost: a\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n";
    for _ in 0..6 {
        let mut client = proxy.client();
        client.write_all(ask.as_bytes()).unwrap();
        let answer = read_until(&mut client, "\r\n\r\n").unwrap();
        assert_eq!(status(&answer), 502, "{answer}");
        assert!(answer.contains("error=tls_alert_received"), "RFC 9209 2.3.17: {answer}");
    }
    let rows = proxy.state.latency_rows(proxy.clock.now());
    assert!(rows.iter().all(|row| row.err == 0.0), "RFC 9110 7.8: {rows:?}");
}

#[test]
fn reloaded_ca_file_applies_to_new_connections() {
    let directory = tempfile::tempdir().unwrap();
    let at = |file: &str| directory.path().join(file);
    write(directory.path(), "here.pem", &["localhost"], false);
    write(directory.path(), "believed.pem", &["elsewhere.example"], false);
    let origin = Origin::start(serving(&at("here.pem"), None, &["http/1.1"]));
    let target_tls = Arc::new(TargetTls::new(&[at("believed.pem")], None).unwrap());
    let setup = Setup { target_tls: target_tls.clone(), ..Setup::default() };
    let proxy = TestProxy::set_up(origin.rule("localhost"), setup);
    assert_eq!(status(&proxy.get()), 502);
    assert!(!target_tls.reload().unwrap(), "nothing has changed");
    std::fs::copy(at("here.pem"), at("believed.pem")).unwrap();
    assert!(target_tls.reload().unwrap());
    std::fs::write(at("believed.pem"), "nobody").unwrap();
    assert!(target_tls.reload().unwrap_err().to_string().contains("believed.pem"));
    eventually("the target is asked again", || status(&proxy.get()) == 200);
}

#[test]
fn negotiates_http2_with_target_via_alpn() {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::targets::fine;
    use crate::tests::test_proxy::with_runtime as run;

    let directory = tempfile::tempdir().unwrap();
    write(directory.path(), "here.pem", &["localhost"], false);
    let here = [directory.path().join("here.pem")];
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let address = listener.local_addr().unwrap();
    let acceptor =
        tokio_rustls::TlsAcceptor::from(Arc::new(serving(&here[0], None, &["h2", "http/1.1"])));
    let (said, seen) = channel();

    std::thread::spawn(move || {
        run(async move {
            let listener = tokio::net::TcpListener::from_std(listener).unwrap();
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                let (acceptor, said) = (acceptor.clone(), said.clone());
                tokio::spawn(async move {
                    let mut stream = acceptor.accept(stream).await.unwrap();
                    if stream.get_ref().1.alpn_protocol() == Some(b"http/1.1") {
                        let declined = b"HTTP/1.1 403 No\r\ncontent-length: 2\r\n\r\nno";
                        while stream.read(&mut [0; 1 << 10]).await.is_ok_and(|read| read > 0) {
                            stream.write_all(declined).await.unwrap();
                        }
                        return;
                    }
                    let mut connection = h2::server::handshake(stream).await.unwrap();
                    while let Some(Ok((request, respond))) = connection.accept().await {
                        let _ = said.send(request.uri().to_string());
                        tokio::spawn(fine(0, request, respond));
                    }
                });
            }
        });
    });

    let mut rule = forward_by(Scheme::Https, &[address]);
    if let Action::Forward(targets) = &mut rule.action {
        targets[0].address.host = "localhost".to_string();
    }
    let proxy = proxy(rule, &here, None);

    let mut client = proxy.client();
    let ask = "GET / HTTP/1.1\r\nhost: a\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n";
    client.write_all(ask.as_bytes()).unwrap();
    let declined = read_until(&mut client, "\r\n\r\nno").unwrap();
    assert_eq!(status(&declined), 403, "over a connection that nobody else wants");

    for _ in 0..3 {
        let answer = proxy.raw("GET /x HTTP/1.0\r\n\r\n");
        assert_eq!(status(&answer), 200, "{answer}");
        let uri = seen.recv_timeout(TEST_TIMEOUT).unwrap();
        assert_eq!(uri, format!("https://localhost:{}/x", address.port()), "RFC 9113 8.3.1");
    }
}

#[test]
fn rules_with_different_tls_trust_do_not_share_connections() {
    let directory = tempfile::tempdir().unwrap();
    let [own, other] = ["own.pem", "other.pem"].map(|file| {
        write(directory.path(), file, &["shop.internal"], false);
        directory.path().join(file)
    });
    let ca = |path| Some(TargetTrust::Authorities(std::fs::read_to_string(path).unwrap().into()));
    let origin = Origin::start(serving(&own, None, &["http/1.1"]));
    let mut proxy = proxy(origin.known_as("shop.internal"), &[], None);
    for (name, trust, expected) in [
        ("shop.internal", Some(TargetTrust::Any), 200),
        ("shop.internal", None, 502),
        ("shop.internal", ca(&own), 200),
        ("shop.internal", ca(&other), 502),
        ("blog.internal", Some(TargetTrust::Any), 200),
        ("blog.internal", ca(&own), 502),
    ] {
        let mut rule = Rule { hosts: Vec::new(), ..origin.known_as(name) };
        rule.filters.extend(trust.clone().map(|trust| Filter::Other(Arc::new(trust))));
        proxy.put("one", rule);
        let answer =
            proxy.raw("GET / HTTP/1.1\r\nhost: shop.internal\r\nconnection: close\r\n\r\n");
        assert_eq!(status(&answer), expected, "{name} {trust:?}");
    }
}
