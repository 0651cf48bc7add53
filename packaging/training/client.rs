//! Sends a [`Call`] over HTTP/1.1, HTTP/2 or HTTP/3, and checks the response against it.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::{Buf, Bytes};
use http::header::{CONTENT_ENCODING, HOST};
use http::{HeaderMap, Request, Response, StatusCode};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use quinn::crypto::rustls::QuicClientConfig;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::AnyError;
use crate::content::{self, Body};
use crate::mix::{Call, Upload};
use crate::tls::Identity;

/// Concurrent requests on a connection of HTTP/2 or HTTP/3.
const STREAMS: usize = 4;
const WEBSOCKET_MESSAGES: u8 = 100;

type Http3Sender = h3::client::SendRequest<h3_quinn::OpenStreams, Bytes>;

#[derive(Clone, Copy)]
pub(crate) enum Protocol {
    Http1,
    Http1Tls,
    Http2,
    Http3,
}

/// Where a node accepts clients.
#[derive(Clone, Copy)]
pub(crate) struct Ports {
    pub(crate) plain: SocketAddr,
    pub(crate) secure: SocketAddr,
}

/// Sends one request at a time. The connection closes when its last sender is dropped.
pub(crate) enum Connection {
    Http1(http1::SendRequest<Body>),
    Http2(http2::SendRequest<Body>),
    Http3(Http3Sender),
}

/// A response with its trailers among the headers, and the length of its body.
struct Received {
    status: StatusCode,
    headers: HeaderMap,
    size: usize,
}

impl Connection {
    /// `number` selects the TLS settings and the case of header names.
    pub(crate) async fn open(
        protocol: Protocol,
        host: &'static str,
        ports: Ports,
        identity: &Identity,
        number: usize,
    ) -> Result<Connection, AnyError> {
        let secure = async |alpn| {
            let connector = TlsConnector::from(identity.client(number, alpn));
            let stream = connect(ports.secure).await?;
            Ok::<_, AnyError>(connector.connect(host.try_into()?, stream).await?)
        };
        match protocol {
            Protocol::Http1 => open_http1(connect(ports.plain).await?, number).await,
            Protocol::Http1Tls => open_http1(secure("http/1.1").await?, number).await,
            Protocol::Http2 => {
                let stream = TokioIo::new(secure("h2").await?);
                let (sender, driver) = http2::handshake(TokioExecutor::new(), stream).await?;
                tokio::spawn(driver);
                Ok(Connection::Http2(sender))
            }
            Protocol::Http3 => {
                let tls = QuicClientConfig::try_from(identity.client(number, "h3"))?;
                let config = quinn::ClientConfig::new(Arc::new(tls));
                let endpoint = quinn::Endpoint::client(([127, 0, 0, 1], 0).into())?;
                let quic = endpoint.connect_with(config, ports.secure, host)?.await?;
                let (mut driver, sender) = h3::client::new(h3_quinn::Connection::new(quic)).await?;
                tokio::spawn(async move { driver.wait_idle().await });
                Ok(Connection::Http3(sender))
            }
        }
    }

    /// One sender for each request that may run at the same time.
    pub(crate) fn into_senders(self) -> Vec<Connection> {
        match &self {
            Connection::Http1(_) => vec![self],
            Connection::Http2(sender) => {
                (0..STREAMS).map(|_| Connection::Http2(sender.clone())).collect()
            }
            Connection::Http3(sender) => {
                (0..STREAMS).map(|_| Connection::Http3(sender.clone())).collect()
            }
        }
    }

    pub(crate) async fn send(&mut self, host: &str, call: &Call) -> Result<(), AnyError> {
        let mut request = Request::builder().method(call.method);
        request = match self {
            Connection::Http1(_) => request.uri(&call.path).header(HOST, host),
            _ => request.uri(format!("https://{host}{}", call.path)),
        };
        for (name, value) in &call.headers {
            request = request.header(*name, *value);
        }
        let request = request.body(match call.upload {
            Upload::Sized(size) => content::sized(size),
            Upload::Streamed(size) => content::streamed(size, None),
        })?;
        let received = match self {
            Connection::Http1(sender) => {
                sender.ready().await?;
                receive(sender.send_request(request).await?).await?
            }
            Connection::Http2(sender) => receive(sender.send_request(request).await?).await?,
            Connection::Http3(sender) => exchange_http3(sender, request).await?,
        };
        received.check(call)
    }
}

impl Received {
    fn check(&self, call: &Call) -> Result<(), AnyError> {
        let Received { status, headers, size } = self;
        let text = |name| headers.get(name).and_then(|value| value.to_str().ok());
        let (Upload::Sized(uploaded) | Upload::Streamed(uploaded)) = call.upload;
        let size_is_right = match call.size {
            Some(plain) if headers.contains_key(CONTENT_ENCODING) => (1..plain).contains(size),
            Some(plain) => *size == plain,
            None => true,
        };
        let missing = call.expected.iter().find(|(name, part)| {
            let value = text(*name);
            !value.is_some_and(|value| value.contains(part))
        });
        let expected = if *status != call.status {
            format!("the status {}", call.status)
        } else if !size_is_right {
            format!("{} bytes before compression", call.size.unwrap_or_default())
        } else if text("x-received").unwrap_or("0") != uploaded.to_string() {
            format!("that the target receives {uploaded} bytes")
        } else if let Some((name, part)) = missing {
            format!("a header {name} that contains \"{part}\"")
        } else {
            return Ok(());
        };
        Err(format!("expected {expected}, but got {status} with {size} bytes and {headers:?}")
            .into())
    }
}

async fn connect(address: SocketAddr) -> Result<TcpStream, AnyError> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

async fn open_http1(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    number: usize,
) -> Result<Connection, AnyError> {
    let mut builder = http1::Builder::new();
    builder.title_case_headers(!number.is_multiple_of(3));
    let (sender, driver) = builder.handshake(TokioIo::new(stream)).await?;
    tokio::spawn(driver.with_upgrades());
    Ok(Connection::Http1(sender))
}

async fn receive(mut response: Response<Incoming>) -> Result<Received, AnyError> {
    let headers = std::mem::take(response.headers_mut());
    let mut received = Received { status: response.status(), headers, size: 0 };
    if received.status == StatusCode::SWITCHING_PROTOCOLS {
        exchange_messages(TokioIo::new(hyper::upgrade::on(response).await?)).await?;
        return Ok(received);
    }
    while let Some(frame) = response.body_mut().frame().await {
        match frame?.into_data() {
            Ok(data) => received.size += data.len(),
            Err(frame) => received.headers.extend(frame.into_trailers().unwrap_or_default()),
        }
    }
    Ok(received)
}

async fn exchange_http3(
    sender: &mut Http3Sender,
    request: Request<Body>,
) -> Result<Received, AnyError> {
    let (head, body) = request.into_parts();
    let mut stream = sender.send_request(Request::from_parts(head, ())).await?;
    let upload = body.collect().await?.to_bytes();
    if !upload.is_empty() {
        stream.send_data(upload).await?;
    }
    match stream.finish().await {
        // A server that needs no more of the request may stop the stream (RFC 9114, section 4.1).
        Ok(()) | Err(h3::error::StreamError::RemoteTerminate { .. }) => {}
        Err(error) => return Err(error.into()),
    }
    let (head, ()) = stream.recv_response().await?.into_parts();
    let mut size = 0;
    while let Some(data) = stream.recv_data().await? {
        size += data.remaining();
    }
    Ok(Received { status: head.status, headers: head.headers, size })
}

/// Sends text messages over a WebSocket, and expects each one back.
async fn exchange_messages(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
) -> Result<(), AnyError> {
    for length in 1..=WEBSOCKET_MESSAGES {
        let text = vec![b'm'; length.into()];
        stream.write_all(&[&[0x81, 0x80 | length, 0, 0, 0, 0], &text[..]].concat()).await?;
        stream.flush().await?;
        let mut echo = vec![0; 2 + text.len()];
        stream.read_exact(&mut echo).await?;
        if echo[2..] != text {
            return Err("a WebSocket message came back changed".into());
        }
    }
    Ok(stream.shutdown().await?)
}
