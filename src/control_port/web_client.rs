//! Requests to servers elsewhere, each over a connection of its own: a certificate authority, or an issuer of
//! logins.

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use http::{Request, Response};
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::exchange::exchange;
use crate::tls::client::{self, Trust};

/// Sends requests over HTTPS, and over HTTP where the URL says so.
#[derive(Clone)]
pub(crate) struct WebClient {
    tls: TlsConnector,
}

impl WebClient {
    /// Trusts the public authorities, or those in a PEM file.
    pub(crate) fn new(authorities: Option<&Path>) -> Result<WebClient, String> {
        let trust = Trust::read(authorities).map_err(|error| error.to_string())?;
        let config = client::config(trust, None).map_err(|error| error.to_string())?;
        Ok(WebClient { tls: TlsConnector::from(Arc::new(config)) })
    }

    /// Sends a request to the first address of its host that may be asked, and reads `most` bytes of the
    /// response.
    pub(crate) async fn send<B>(
        &self,
        request: Request<B>,
        most: usize,
        may_ask: impl Fn(SocketAddr) -> bool,
    ) -> io::Result<Response<Bytes>>
    where
        B: http_body::Body<Data: Send, Error: Into<axum::BoxError>> + Send + 'static,
    {
        let host = request.uri().host().ok_or(io::ErrorKind::InvalidInput)?;
        let host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
        let is_plain = request.uri().scheme_str() == Some("http");
        let port = request.uri().port_u16().unwrap_or(if is_plain { 80 } else { 443 });
        let found: Vec<SocketAddr> = tokio::net::lookup_host((&*host, port)).await?.collect();
        let allowed: Vec<SocketAddr> = found.into_iter().filter(|at| may_ask(*at)).collect();
        if allowed.is_empty() {
            return Err(io::Error::other("no address of this host may be asked"));
        }
        let stream = TcpStream::connect(&allowed[..]).await?;
        if is_plain {
            return exchange(stream, request, most).await;
        }
        let name = ServerName::try_from(host).map_err(io::Error::other)?;
        exchange(self.tls.connect(name, stream).await?, request, most).await
    }
}
