//! HTTP/3 from clients: the same duties as over TCP, asked by a client that shares no code with the proxy
//! above QUIC.

use std::future::poll_fn;
use std::io::Write;
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes};
use h3::client::{RequestStream, SendRequest};
use h3::error::StreamError;
use http::{HeaderMap, Request, Response, StatusCode};
use quinn::crypto::rustls::QuicClientConfig;

use super::tls::TestCertificates;
use crate::exchange::bounds::Bounds;
use crate::tests::test_proxy::{
    Http3Setup, Origin, Setup, TEST_TIMEOUT, TestProxy, echo, field, forward, ok, read_until,
    with_runtime as run,
};

type Sender = SendRequest<h3_quinn::OpenStreams, Bytes>;
type Stream = RequestStream<h3_quinn::BidiStream<Bytes>, Bytes>;

/// A client with one connection.
pub(crate) struct Client {
    pub(crate) endpoint: quinn::Endpoint,
    pub(crate) connection: quinn::Connection,
    pub(crate) sender: Sender,
}

/// A proxy that serves HTTP/3 with so many threads.
pub(crate) fn proxy(origin: &Origin, tls_files: &TestCertificates, threads: usize) -> TestProxy {
    proxy_with_limits(origin, tls_files, threads, Bounds::default())
}

pub(crate) fn proxy_with_limits(
    origin: &Origin,
    tls_files: &TestCertificates,
    threads: usize,
    bounds: Bounds,
) -> TestProxy {
    let certificates = Some(tls_files.certificates.clone());
    let http3 = Some(Http3Setup { threads, before: None });
    let setup = Setup { certificates, http3, bounds, ..Setup::default() };
    TestProxy::set_up(forward(&[origin.address]), setup)
}

impl Client {
    pub(crate) async fn connect(tls_files: &TestCertificates, to: SocketAddr) -> Client {
        Client::try_connect(tls_files, to, "shop.example").await.expect("a connection")
    }

    pub(crate) async fn try_connect(
        tls_files: &TestCertificates,
        to: SocketAddr,
        name: &str,
    ) -> Result<Client, quinn::ConnectionError> {
        let tls = QuicClientConfig::try_from(tls_files.client(&["h3"])).unwrap();
        let endpoint = quinn::Endpoint::client(SocketAddr::from(([127, 0, 0, 1], 0))).unwrap();
        let mut config = quinn::ClientConfig::new(Arc::new(tls));
        // Browsers do the same while they wait. After a migration, this lets the server find the
        // client again if the response to its challenge was lost.
        let mut transport = quinn::TransportConfig::default();
        transport.keep_alive_interval(Some(Duration::from_secs(1)));
        config.transport_config(Arc::new(transport));
        let connection = endpoint.connect_with(config, to, name).unwrap().await?;
        let (mut driver, sender) =
            h3::client::new(h3_quinn::Connection::new(connection.clone())).await.unwrap();
        tokio::spawn(async move { poll_fn(|cx| driver.poll_close(cx)).await });
        Ok(Client { endpoint, connection, sender })
    }

    /// Sends a request with a body and returns the response with its own.
    pub(crate) async fn ask(
        &self,
        request: Request<()>,
        body: &[u8],
    ) -> Result<(Response<()>, Vec<u8>, Option<HeaderMap>), StreamError> {
        let asked = async {
            let mut stream = self.sender.clone().send_request(request).await?;
            for piece in body.chunks(100_000) {
                stream.send_data(Bytes::copy_from_slice(piece)).await?;
            }
            stream.finish().await?;
            let response = stream.recv_response().await?;
            let (body, trailers) = whole(&mut stream).await?;
            Ok((response, body, trailers))
        };
        tokio::time::timeout(TEST_TIMEOUT * 3, asked).await.expect("a response in time")
    }

    pub(crate) async fn get(&self) -> u16 {
        let (response, body, _) = self.ask(get("https://shop.example/"), b"").await.unwrap();
        assert_eq!(body, b"ok");
        response.status().as_u16()
    }
}

pub(crate) fn get(uri: &str) -> Request<()> {
    Request::get(uri).body(()).unwrap()
}

async fn whole(stream: &mut Stream) -> Result<(Vec<u8>, Option<HeaderMap>), StreamError> {
    let mut all = Vec::new();
    while let Some(mut data) = stream.recv_data().await? {
        all.extend_from_slice(&data.copy_to_bytes(data.remaining()));
    }
    Ok((all, stream.recv_trailers().await?))
}

pub(crate) fn noise(length: usize) -> Vec<u8> {
    (0..length).map(|at| (at * at / 7) as u8).collect()
}

#[test]
fn http3_request_is_translated_for_http1_target() {
    let (origin, tls_files) = (Origin::start(ok), TestCertificates::new());
    let proxy = proxy(&origin, &tls_files, 1);

    run(async {
        let client = Client::connect(&tls_files, proxy.handle.addresses()[0]).await;
        for _ in 0..3 {
            let mut request = get("https://shop.example/x?y=z");
            for crumb in ["a=1", "b=2"] {
                request.headers_mut().append("cookie", crumb.parse().unwrap());
            }
            let (response, body, _) = client.ask(request, b"").await.unwrap();
            assert_eq!((response.status().as_u16(), &body[..]), (200, &b"ok"[..]));
            assert!(response.headers().contains_key("date"));
            assert!(!response.headers().contains_key("alt-svc"), "it is there already");

            let (_, head) = origin.next();
            assert!(head.starts_with("GET /x?y=z HTTP/1.1\r\n"), "{head}");
            assert_eq!(field(&head, "host"), Some("shop.example"), "{head}");
            assert_eq!(field(&head, "via"), Some("3.0 tradewind-edge"), "{head}");
            assert_eq!(field(&head, "cookie"), Some("a=1; b=2"), "{head}");
            assert_eq!(field(&head, "x-forwarded-proto"), Some("https"), "{head}");
            assert_eq!(field(&head, "transfer-encoding"), None, "no body: {head}");
        }

        let (response, ..) = client.ask(get("https://blog.example/"), b"").await.unwrap();
        assert_eq!(response.status(), StatusCode::MISDIRECTED_REQUEST);
    });
    assert!(proxy.shown().contains("protocol=\"http/3\"} 3"), "{}", proxy.shown());
}

#[test]
#[ignore = "slow"]
fn http3_carries_large_bodies_in_both_directions() {
    let (origin, tls_files) = (Origin::start(echo), TestCertificates::new());
    let proxy = proxy(&origin, &tls_files, 1);
    run(async {
        let client = Client::connect(&tls_files, proxy.handle.addresses()[0]).await;
        for length in [1, 1_000, 70_000, 20_000_000] {
            let body = noise(length);
            let request = Request::post("https://shop.example/").header("content-length", length);
            let (response, echoed, _) = client.ask(request.body(()).unwrap(), &body).await.unwrap();
            assert_eq!(response.status(), 200);
            assert!(echoed == body, "{length}: {}", echoed.len());
        }
    });
}

#[test]
fn http3_forwards_streamed_bodies_and_trailers() {
    fn chunked(_: &str, stream: &mut TcpStream) -> bool {
        let body = read_until(stream, "0\r\n\r\n").unwrap();
        assert!(body.contains("hello"), "{body}");
        let head = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\ntrailer: x-sum\r\n\r\n";
        let body = "5\r\nworld\r\n0\r\nx-sum: 7\r\n\r\n";
        stream.write_all(format!("{head}{body}").as_bytes()).is_ok()
    }

    let (origin, tls_files) = (Origin::start(chunked), TestCertificates::new());
    let proxy = proxy(&origin, &tls_files, 1);

    run(async {
        let client = Client::connect(&tls_files, proxy.handle.addresses()[0]).await;
        let mut request = Request::post("https://shop.example/").body(()).unwrap();
        request.headers_mut().insert("te", "trailers".parse().unwrap());
        let mut stream = client.sender.clone().send_request(request).await.unwrap();
        stream.send_data(Bytes::from_static(b"hello")).await.unwrap();
        // Wait so long that the proxy streams the body instead of buffering it.
        tokio::time::sleep(Duration::from_millis(80)).await;
        stream.finish().await.unwrap();

        assert_eq!(stream.recv_response().await.unwrap().status(), 200);
        let (body, trailers) = whole(&mut stream).await.unwrap();
        assert_eq!(body, b"world");
        assert_eq!(trailers.unwrap().get("x-sum").unwrap(), "7");
    });
}

#[test]
fn http3_supports_bidirectional_streaming() {
    /// Answers each message at once.
    fn duplex(_: &str, stream: &mut TcpStream) -> bool {
        let head = b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n";
        stream.write_all(head).unwrap();
        while let Some(line) = read_until(stream, "\r\n") {
            let data = read_until(stream, "\r\n").unwrap();
            stream.write_all(format!("{line}{data}").as_bytes()).unwrap();
            if line == "0\r\n" {
                return true;
            }
        }
        false
    }

    let (origin, tls_files) = (Origin::start(duplex), TestCertificates::new());
    let proxy = proxy(&origin, &tls_files, 1);

    run(async {
        let client = Client::connect(&tls_files, proxy.handle.addresses()[0]).await;
        let request = Request::post("https://shop.example/").body(()).unwrap();
        let mut stream = client.sender.clone().send_request(request).await.unwrap();
        for number in 0..20 {
            let message = format!("message {number}");
            stream.send_data(Bytes::from(message.clone())).await.unwrap();
            if number == 0 {
                assert_eq!(stream.recv_response().await.unwrap().status(), 200);
            }
            let mut data = stream.recv_data().await.unwrap().expect("the same message");
            assert_eq!(data.copy_to_bytes(data.remaining()), message);
        }

        stream.finish().await.unwrap();
        assert_eq!(whole(&mut stream).await.unwrap().0, b"");
    });
}

#[test]
fn new_http3_connections_get_renewed_certificate() {
    let (origin, tls_files) = (Origin::start(ok), TestCertificates::new());
    let proxy = proxy(&origin, &tls_files, 1);
    let address = proxy.handle.addresses()[0];
    run(async {
        let client = Client::connect(&tls_files, address).await;
        tls_files.renew();
        assert_eq!(client.get().await, 200, "an open connection goes on");
        let error = Client::try_connect(&tls_files, address, "shop.example").await.err();
        let error = error.expect("the new certificate, which this client does not trust");
        assert!(error.to_string().contains("certificate"), "{error}");
    });
}
