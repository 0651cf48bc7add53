//! The targets. A path that ends in `SIZE.KIND`, such as `/items/800.json`, selects the response.

use std::net::SocketAddr;

use http::header::{CONNECTION, IF_NONE_MATCH, UPGRADE};
use http::{HeaderMap, HeaderValue, Request, Response};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use crate::AnyError;
use crate::content::{self, Body};
use crate::tls::Identity;

/// The size of the response for a path that names none.
pub(crate) const DEFAULT_SIZE: usize = 600;

const DATE: (&str, &str) = ("date", "Mon, 02 Mar 2026 09:30:00 GMT");
const JSON: &[(&str, &str)] =
    &[DATE, ("content-type", "application/json"), ("cache-control", "no-store")];
const PAGE: &[(&str, &str)] = &[
    ("server", "origin"),
    DATE,
    ("content-type", "text/html; charset=utf-8"),
    ("cache-control", "private, max-age=0"),
    ("vary", "Accept-Language"),
    ("set-cookie", "seen=1772443800; Path=/; HttpOnly; SameSite=Lax"),
    ("x-runtime", "0.012"),
];
const ASSET: &[(&str, &str)] = &[
    ("etag", "\"5f3a9c\""),
    ("last-modified", "Sun, 01 Mar 2026 18:00:00 GMT"),
    ("accept-ranges", "bytes"),
    ("cache-tag", "assets"),
];

/// The addresses of the targets, which speak HTTP/1.1 and HTTP/2.
pub(crate) struct Origins {
    pub(crate) plain: [SocketAddr; 3],
    pub(crate) secure: SocketAddr,
}

impl Origins {
    pub(crate) async fn start(identity: &Identity) -> Result<Origins, AnyError> {
        Ok(Origins {
            plain: [listen(None).await?, listen(None).await?, listen(None).await?],
            secure: listen(Some(identity.server.clone().into())).await?,
        })
    }
}

async fn listen(tls: Option<TlsAcceptor>) -> Result<SocketAddr, AnyError> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?;
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let tls = tls.clone();
            // The clients report every failure that matters.
            tokio::spawn(async move {
                stream.set_nodelay(true)?;
                match tls {
                    Some(tls) => serve(tls.accept(stream).await?).await,
                    None => serve(stream).await,
                }
            });
        }
    });
    Ok(address)
}

async fn serve(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
) -> Result<(), AnyError> {
    let mut builder = Builder::new(TokioExecutor::new());
    builder.http1().auto_date_header(false).title_case_headers(true);
    builder.serve_connection_with_upgrades(TokioIo::new(stream), service_fn(respond)).await
}

async fn respond(mut request: Request<Incoming>) -> Result<Response<Body>, AnyError> {
    if request.headers().contains_key(UPGRADE) {
        return accept_websocket(request);
    }
    let mut received = 0;
    while let Some(frame) = request.body_mut().frame().await {
        received += frame?.data_ref().map_or(0, |data| data.len());
    }
    let name = request.uri().path().rsplit('/').next().unwrap_or_default();
    let (size, kind) = name.split_once('.').unwrap_or_default();
    let size = size.parse().unwrap_or(DEFAULT_SIZE);
    let mut response = Response::builder();
    if received > 0 {
        response = response.header("x-received", received);
    }
    for (name, value) in headers(kind) {
        response = response.header(name, value);
    }
    Ok(match kind {
        "grpc" => {
            let mut trailers = HeaderMap::new();
            trailers.insert("grpc-status", HeaderValue::from_static("0"));
            response.body(content::streamed(size, Some(trailers)))?
        }
        "php" => response.body(content::streamed(size, None))?,
        "missing" => response.status(404).body(content::sized(size))?,
        _ if request.headers().contains_key(IF_NONE_MATCH) => {
            response.status(304).body(content::sized(0))?
        }
        _ => response.body(content::sized(size))?,
    })
}

fn headers(kind: &str) -> Vec<(&'static str, &'static str)> {
    let asset = |media_type, lifetime| {
        [&[("content-type", media_type), ("cache-control", lifetime)], ASSET].concat()
    };
    match kind {
        "json" | "missing" => JSON.to_vec(),
        "html" | "php" => PAGE.to_vec(),
        "js" => asset("text/javascript", "public, max-age=86400"),
        "png" => asset("image/png", "public, max-age=86400"),
        "ico" => asset("image/x-icon", "public, no-cache"),
        "grpc" => vec![("content-type", "application/grpc")],
        "txt" => vec![("content-type", "text/plain")],
        _ => Vec::new(),
    }
}

/// Returns each message, which must be shorter than 126 bytes and masked with zeros.
fn accept_websocket(request: Request<Incoming>) -> Result<Response<Body>, AnyError> {
    tokio::spawn(async move {
        let mut stream = TokioIo::new(hyper::upgrade::on(request).await?);
        let mut head = [0; 6];
        while stream.read_exact(&mut head).await.is_ok() {
            let length = head[1] & 0x7f;
            let mut frame = vec![head[0], length];
            frame.resize(2 + usize::from(length), 0);
            stream.read_exact(&mut frame[2..]).await?;
            stream.write_all(&frame).await?;
        }
        Ok::<_, AnyError>(())
    });
    let response = Response::builder()
        .status(101)
        .header(CONNECTION, "upgrade")
        .header(UPGRADE, "websocket")
        // The answer to the key that the clients send (RFC 6455, section 1.3).
        .header("sec-websocket-accept", "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=");
    Ok(response.body(content::sized(0))?)
}
