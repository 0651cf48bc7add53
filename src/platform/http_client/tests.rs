//! The client against servers and a proxy on the loopback. No name is looked up.

use std::assert_matches;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use hyper_util::client::proxy::matcher::Matcher;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use rustls::pki_types::PrivateKeyDer;
use rustls::sign::SingleCertAndKey;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UnixListener};
use tokio_rustls::TlsAcceptor;

use super::client::{HttpClient, HttpClientOptions, HttpError};
use super::dialer::{AddressFilter, DialDestination, HttpDialer};
use super::stream::IoStream;
use crate::tls::certified_key;
use crate::tls::server::{self, OfferedGroups, TlsPortKind};

const TIMEOUT: Duration = Duration::from_secs(20);

/// The heads of the requests that a server has received.
type Heads = Arc<Mutex<Vec<String>>>;

/// A private CA in a file, and a server certificate of it for `shop.test` and `127.0.0.1`.
struct PrivateCa {
    file: PathBuf,
    acceptor: TlsAcceptor,
    _directory: tempfile::TempDir,
}

impl PrivateCa {
    fn new() -> PrivateCa {
        let [ca_key, key] =
            [(); 2].map(|()| KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap());
        let mut ca = CertificateParams::default();
        ca.distinguished_name.push(DnType::CommonName, "private CA");
        ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let leaf = CertificateParams::new(["shop.test", "127.0.0.1"].map(String::from)).unwrap();
        let leaf = leaf.signed_by(&key, &Issuer::from_params(&ca, &ca_key)).unwrap();
        let key = PrivateKeyDer::Pkcs8(key.serialize_der().into());
        let certified = certified_key::from_der(vec![leaf.der().clone()], key).unwrap();
        let certificate = SingleCertAndKey::from(certified);
        let config = server::config(&TlsPortKind::Tcp, OfferedGroups::Usual, certificate).unwrap();
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("ca.pem");
        // Editors on Windows add a byte-order mark.
        let text = format!("\u{feff}{}", ca.self_signed(&ca_key).unwrap().pem());
        std::fs::write(&file, text).unwrap();
        PrivateCa { file, acceptor: Arc::new(config).into(), _directory: directory }
    }

    /// Trusts this CA, connects to `server` for every name, and ignores the environment's proxy.
    fn dialer(&self, server: SocketAddr) -> HttpDialer {
        let tls = HttpDialer::external(Some(&self.file)).unwrap().tls;
        HttpDialer { destination: DialDestination::Address(server), tls, ..HttpDialer::default() }
    }
}

#[derive(Debug)]
struct OnlyPort(u16);

impl AddressFilter for OnlyPort {
    fn allows(&self, address: SocketAddr) -> bool {
        address.port() == self.0
    }
}

async fn read_head(stream: &mut impl IoStream) -> String {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        let Ok(byte) = stream.read_u8().await else { break };
        head.push(char::from(byte));
    }
    head
}

/// Redirects `/to/LOCATION`, stalls at `/silent` and `/slow`, and otherwise returns the head.
async fn respond(mut stream: impl IoStream) {
    let head = read_head(&mut stream).await;
    let path = head.split(' ').nth(1).unwrap_or_default();
    let redirect = |to| format!("HTTP/1.1 302 x\r\nlocation: {to}\r\ncontent-length: 0\r\n\r\n");
    let response = match (path, path.strip_prefix("/to/")) {
        (_, Some(location)) => redirect(location),
        ("/loop", _) => redirect("/loop"),
        ("/keys/old", _) => redirect("new"),
        ("/silent", _) => String::new(),
        ("/slow", _) => "HTTP/1.1 200 x\r\ncontent-length: 9\r\n\r\npart".to_owned(),
        _ => format!("HTTP/1.1 200 x\r\ncontent-length: {}\r\n\r\n{head}", head.len()),
    };
    if stream.write_all(response.as_bytes()).await.is_ok() {
        // The connection stays open until the client closes it.
        read_head(&mut stream).await;
    }
}

async fn serve(ca: Option<&PrivateCa>) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let acceptor = ca.map(|ca| ca.acceptor.clone());
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let acceptor = acceptor.clone();
            tokio::spawn(async move {
                let Some(acceptor) = acceptor else { return respond(stream).await };
                if let Ok(stream) = acceptor.accept(stream).await {
                    respond(stream).await;
                }
            });
        }
    });
    address
}

/// A proxy that requires credentials, and connects every tunnel to `server`.
async fn proxy(server: SocketAddr) -> (SocketAddr, Heads) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let heads = Heads::default();
    let received = heads.clone();
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let head = read_head(&mut client).await;
            let status = if head.contains("Basic YW5uOnB3") { 200 } else { 407 };
            received.lock().unwrap().push(head);
            client.write_all(format!("HTTP/1.1 {status} x\r\n\r\n").as_bytes()).await.unwrap();
            let mut server = TcpStream::connect(server).await.unwrap();
            tokio::spawn(
                async move { tokio::io::copy_bidirectional(&mut client, &mut server).await },
            );
        }
    });
    (address, heads)
}

fn with_proxy(dialer: HttpDialer, https_proxy: &str, no_proxy: &str) -> HttpDialer {
    let matcher =
        Matcher::builder().https(https_proxy.to_owned()).no(no_proxy.to_owned()).build_lossy();
    HttpDialer { proxy: Some(Arc::new(matcher)), ..dialer }
}

fn request(url: &str) -> Request<Bytes> {
    Request::get(url).header("authorization", "secret").body(Bytes::new()).unwrap()
}

async fn fetch(
    dialer: HttpDialer,
    options: HttpClientOptions,
    url: &str,
) -> Result<Response<String>, String> {
    let response = HttpClient::new(dialer, options).fetch(request(url), 1_000).await;
    let response = response.map_err(|error| error.to_string())?;
    Ok(response.map(|body| String::from_utf8_lossy(&body).into_owned()))
}

async fn get(dialer: HttpDialer, url: &str) -> Result<Response<String>, String> {
    fetch(dialer, HttpClientOptions::new(TIMEOUT), url).await
}

async fn follow(dialer: HttpDialer, url: &str) -> Result<Response<String>, String> {
    fetch(
        dialer,
        HttpClientOptions { follows_redirects: true, ..HttpClientOptions::new(TIMEOUT) },
        url,
    )
    .await
}

#[tokio::test]
async fn https_client_verifies_server_ca_and_hostname() {
    let ca = PrivateCa::new();
    let server = serve(Some(&ca)).await;

    let head = get(ca.dialer(server), "https://shop.test/a?b").await.unwrap().into_body();
    assert!(head.starts_with("GET /a?b HTTP/1.1") && head.contains("host: shop.test\r"), "{head}");

    let url = format!("https://{server}/");
    get(HttpDialer::external(Some(&ca.file)).unwrap(), &url).await.unwrap();

    for (dialer, url, cause) in [
        (HttpDialer::external(None).unwrap(), &url[..], "UnknownIssuer"),
        (PrivateCa::new().dialer(server), &url, "invalid peer certificate"),
        (ca.dialer(server), "https://blog.test/", "not valid for name"),
        (HttpDialer::default(), &url, "unsupported URL scheme"),
    ] {
        let why = get(dialer, url).await.unwrap_err();
        assert!(why.contains(cause), "{why}");
    }
}

#[test]
fn empty_ca_file_is_rejected() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let why = HttpDialer::external(Some(file.path())).unwrap_err().to_string();
    assert_eq!(why, format!("{} contains no certificate", file.path().display()));
}

#[tokio::test]
async fn client_timeout_covers_handshake_headers_and_body() {
    let server = serve(None).await;
    let options = HttpClientOptions::new(Duration::from_millis(100));
    let client = HttpClient::new(PrivateCa::new().dialer(server), options);
    let never_accepts = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let stalled = PrivateCa::new().dialer(never_accepts.local_addr().unwrap());
    let handshake = HttpClient::new(stalled, options).send(request("https://shop.test/")).await;
    assert_matches!(handshake, Err(HttpError::Timeout));
    let head = client.send(request("http://shop.test/silent")).await;
    assert_matches!(head, Err(HttpError::Timeout));
    let body = client.fetch(request("http://shop.test/slow"), 100).await;
    assert_matches!(body, Err(HttpError::Timeout));
}

#[tokio::test]
async fn body_size_limit_applies_only_to_buffered_responses() {
    let server = serve(None).await;
    let client = HttpClient::new(HttpDialer::default(), HttpClientOptions::new(TIMEOUT));
    let why = client.fetch(request(&format!("http://{server}/")), 10).await.unwrap_err();
    assert_eq!(why.to_string(), "length limit exceeded");
    assert_eq!(client.send(request(&format!("http://{server}/slow"))).await.unwrap().status(), 200);
}

#[tokio::test]
async fn client_follows_same_origin_redirects_when_enabled() {
    let (server, other) = (serve(None).await, serve(None).await);

    let url = format!("http://{server}/to//new");
    assert_eq!(get(HttpDialer::default(), &url).await.unwrap().status(), 302);

    for (path, arrives_at) in [
        ("/to//new".to_owned(), "/new"),
        ("/keys/old".to_owned(), "/keys/new"),
        ("/to/../new".to_owned(), "/new"),
        (format!("/to/http://{server}/new"), "/new"),
        (format!("/to///{server}/new"), "/new"),
    ] {
        let response = follow(HttpDialer::default(), &format!("http://{server}{path}")).await;
        let head = response.unwrap().into_body();
        assert!(head.starts_with(&format!("GET {arrives_at} ")), "{path}: {head}");
    }

    for origin in [other.to_string(), format!("localhost:{}", server.port())] {
        let url = format!("http://{server}/to/http://{origin}/new");
        assert_eq!(follow(HttpDialer::default(), &url).await.unwrap().status(), 302, "{origin}");
    }

    let why = follow(HttpDialer::default(), &format!("http://{server}/loop")).await.unwrap_err();
    assert_eq!(why, "too many redirects (more than 5)");
}

#[tokio::test]
async fn redirect_cannot_downgrade_tls_or_bypass_address_filter() {
    let ca = PrivateCa::new();
    let (secure, plain) = (serve(Some(&ca)).await, serve(None).await);

    let dialer = HttpDialer::external(Some(&ca.file)).unwrap();
    let down = follow(dialer.clone(), &format!("https://{secure}/to/http://{plain}/")).await;
    assert_eq!(down.unwrap().status(), 302);
    let up = follow(dialer, &format!("http://{plain}/to/https://{secure}/")).await;
    assert_eq!(up.unwrap().status(), 200);

    let destination = DialDestination::Filtered(Arc::new(OnlyPort(plain.port())));
    let dialer = HttpDialer { destination, ..HttpDialer::external(Some(&ca.file)).unwrap() };
    get(dialer.clone(), &format!("http://{plain}/")).await.unwrap();
    let why = follow(dialer, &format!("http://{plain}/to/https://{secure}/")).await.unwrap_err();
    assert_eq!(why, "the host name resolves to no allowed address");
}

#[tokio::test]
async fn https_proxy_applies_only_to_non_exempt_remote_hosts() {
    let ca = PrivateCa::new();
    let (server, plain) = (serve(Some(&ca)).await, serve(None).await);
    let (proxy, heads) = proxy(server).await;
    let https_proxy = format!("http://ann:pw@{proxy}");

    for (dialer, url) in [
        (ca.dialer(server), "https://shop.test/"),
        (with_proxy(ca.dialer(server), &https_proxy, "a.example, shop.test"), "https://shop.test/"),
        (with_proxy(ca.dialer(server), &https_proxy, ".test"), "https://shop.test/"),
        (with_proxy(ca.dialer(server), &https_proxy, "*"), "https://shop.test/"),
        (with_proxy(ca.dialer(server), &https_proxy, ""), "https://127.0.0.1/"),
        (with_proxy(ca.dialer(plain), &https_proxy, ""), "http://shop.test/"),
    ] {
        get(dialer, url).await.unwrap();
        assert!(heads.lock().unwrap().is_empty(), "{url}");
    }

    // A direct connection would reach the server without TLS, and fail.
    let dialer = with_proxy(ca.dialer(plain), &https_proxy, "blog.test");
    let head = get(dialer, "https://shop.test/").await.unwrap().into_body();
    assert!(!head.to_lowercase().contains("proxy-authorization"), "{head}");
    assert!(heads.lock().unwrap()[0].starts_with("CONNECT shop.test:443 "));
}

#[tokio::test]
async fn proxy_auth_error_does_not_leak_password() {
    let ca = PrivateCa::new();
    let server = serve(Some(&ca)).await;
    let (proxy, _) = proxy(server).await;
    let dialer = with_proxy(ca.dialer(server), &format!("http://ann:wrong@{proxy}"), "");

    let why = get(dialer, "https://shop.test/").await.unwrap_err();

    assert!(
        why.starts_with("the proxy http://127.0.0.1") && why.contains("authorization"),
        "{why}"
    );
    assert!(!why.contains("wrong"), "the password is not shown: {why}");
}

#[tokio::test]
async fn http_client_connects_over_unix_socket() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("api.sock");
    let dialer =
        HttpDialer { destination: DialDestination::Unix(path.clone()), ..HttpDialer::default() };
    let why = get(dialer.clone(), "http://localhost/info").await.unwrap_err();
    assert!(why.contains("api.sock: No such file"), "{why}");
    let listener = UnixListener::bind(path).unwrap();
    tokio::spawn(async move { respond(listener.accept().await.unwrap().0).await });
    let head = get(dialer, "http://localhost/info").await.unwrap().into_body();
    assert!(head.starts_with("GET /info ") && head.contains("host: localhost\r"), "{head}");
}

#[tokio::test]
async fn explicit_proxy_tunnels_loopback_request_with_sni_override() {
    let ca = PrivateCa::new();
    let server = serve(Some(&ca)).await;
    let (http, heads) = proxy(server).await;

    for url in [format!("http://ann:pw@{http}"), format!("socks5://{}", socks_proxy(server).await)]
    {
        let dialer =
            HttpDialer { destination: DialDestination::proxy(&url).unwrap(), ..ca.dialer(server) };
        let why = get(dialer.clone(), "https://localhost:1/").await.unwrap_err();
        assert!(why.contains("not valid for name"), "{why}");
        let server_name = Some("shop.test".try_into().unwrap());
        get(HttpDialer { server_name, ..dialer }, "https://localhost:1/").await.unwrap();
    }
    assert!(heads.lock().unwrap()[0].starts_with("CONNECT localhost:1 "));
}

#[test]
fn unsupported_proxy_schemes_are_rejected() {
    for url in ["https://a", "socks4://a", "ftp://a"] {
        assert!(DialDestination::proxy(url).is_none(), "{url}");
    }
}

/// A SOCKS5 proxy (RFC 1928) that expects a host name, and connects every tunnel to `server`.
async fn socks_proxy(server: SocketAddr) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            client.read_exact(&mut [0; 3]).await.unwrap();
            client.write_all(&[5, 0]).await.unwrap();
            let mut request = [0; 5];
            client.read_exact(&mut request).await.unwrap();
            client.read_exact(&mut vec![0; usize::from(request[4]) + 2]).await.unwrap();
            client.write_all(&[5, 0, 0, 1, 0, 0, 0, 0, 0, 0]).await.unwrap();
            let mut server = TcpStream::connect(server).await.unwrap();
            tokio::spawn(
                async move { tokio::io::copy_bidirectional(&mut client, &mut server).await },
            );
        }
    });
    address
}
