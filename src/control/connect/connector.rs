//! Outgoing control connections to orchestrators and peers, with a deadline and, for demonstrations,
//! simulated distance.

use std::future::Future;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use http::Uri;
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tower::Service;
use tradewind_identity::stream;
use tradewind_identity::tls::{CertifiedPeer, ControlTls};
use tradewind_model::network::without_brackets;
use tradewind_platform::http_client::stream::IoStream;
use tradewind_platform::net::distance::Delayed;

use super::any_address;
use super::connection::ControlConnection;
use super::observed::{ConnectionFacts, ObservedConnection};
use crate::port::token::PortAuthenticator;

/// Returns the simulated one-way delay to a `host:port`, for demonstrations.
pub type ControlDistance = Arc<dyn Fn(&str) -> Duration + Send + Sync>;

/// A further check of a server that has a valid cluster certificate. Returns the reason if it is
/// the wrong server.
pub type ServerCheck = fn(&CertifiedPeer) -> Result<(), &'static str>;

/// Opens control connections.
#[derive(Clone)]
pub struct Connector {
    distance: Option<ControlDistance>,
    tls: Option<Arc<ControlTls>>,
    /// Whether a failed TLS handshake falls back to plain TCP.
    takes_plain: bool,
    /// `Some` if the server's URL was learned rather than configured. The value is whether the URL
    /// may resolve to loopback.
    named: Option<bool>,
    seen: Option<ConnectionFacts>,
    check: ServerCheck,
    /// The source of certificate revocations, if connections are checked against them.
    revocations: Option<PortAuthenticator>,
}

impl Connector {
    pub fn new(distance: Option<ControlDistance>) -> Connector {
        Connector {
            distance,
            tls: None,
            takes_plain: true,
            named: None,
            seen: None,
            check: |_| Ok(()),
            revocations: None,
        }
    }

    /// Enables TLS. With `takes_plain`, a failed handshake falls back to plain TCP, for a fleet
    /// that is migrating to TLS.
    pub fn with_tls(self, tls: Option<Arc<ControlTls>>, takes_plain: bool) -> Connector {
        Connector { tls, takes_plain, ..self }
    }

    /// Restricts the connector for a server whose URL was learned rather than configured.
    ///
    /// TLS is required if this node uses it. Addresses that no real server has, such as link-local
    /// ones, are refused. Loopback is allowed only with `on_loopback`.
    pub fn for_named(self, on_loopback: bool) -> Connector {
        Connector { takes_plain: self.tls.is_none(), named: Some(on_loopback), ..self }
    }

    /// Fails a TLS connection unless the server's certificate passes `check`.
    pub fn requiring(self, check: ServerCheck) -> Connector {
        Connector { check, ..self }
    }

    /// Makes a TLS connection fail once the certificate of its server is revoked.
    pub fn until_revoked(self, token: PortAuthenticator) -> Connector {
        Connector { revocations: Some(token), ..self }
    }

    /// Records observations about the connection in `seen`.
    pub fn showing(self, seen: ConnectionFacts) -> Connector {
        Connector { seen: Some(seen), ..self }
    }

    async fn open(self, uri: Uri) -> io::Result<TokioIo<ControlConnection>> {
        let (line, server) = self.open_line(&uri).await?;
        let stream = match self.seen {
            Some(seen) => Box::new(ObservedConnection { line, seen }),
            None => line,
        };
        Ok(TokioIo::new(ControlConnection { stream, server, revocations: self.revocations }))
    }

    async fn open_line(&self, uri: &Uri) -> io::Result<(Box<dyn IoStream>, Option<CertifiedPeer>)> {
        let line = self.open_plain(uri).await?;
        let Some(tls) = &self.tls else { return Ok((line, None)) };

        match stream::connect(line, tls).await {
            Ok((stream, server)) => {
                (self.check)(&server).map_err(io::Error::other)?;
                Ok((Box::new(stream), Some(server)))
            }
            // Retry without TLS. The failed handshake has leaked nothing, because it sent only a
            // ClientHello.
            Err(_) if self.takes_plain => Ok((self.open_plain(uri).await?, None)),
            Err(error) => Err(error),
        }
    }

    async fn open_plain(&self, uri: &Uri) -> io::Result<Box<dyn IoStream>> {
        let (addresses, delay) = self.look_up(uri).await?;
        let stream = reach(addresses, delay).await?;
        stream.set_nodelay(true)?;

        if let (Some(seen), Ok(own)) = (&self.seen, stream.local_addr()) {
            seen.local.get_or_init(|| own.ip());
        }

        Ok(match delay {
            Duration::ZERO => Box::new(stream),
            delay => Box::new(Delayed::new(stream, delay)),
        })
    }

    /// Measures the time to connect, excluding the DNS lookup. Sends no data.
    pub async fn measure(&self, url: &str) -> io::Result<Duration> {
        let uri = url.parse::<Uri>().map_err(|_| io::ErrorKind::InvalidInput)?;
        let (addresses, delay) = self.look_up(&uri).await?;

        let begin = Instant::now();
        reach(addresses, delay).await?;
        Ok(begin.elapsed())
    }

    /// The addresses of a server, and the simulated distance to it.
    async fn look_up(&self, uri: &Uri) -> io::Result<(Vec<SocketAddr>, Duration)> {
        let host = uri.host().ok_or(io::ErrorKind::InvalidInput)?;
        let host = without_brackets(host).to_string();
        let port = uri.port_u16().unwrap_or(80);
        let delay = self
            .distance
            .as_ref()
            .map_or(Duration::ZERO, |distance| distance(&format!("{host}:{port}")));

        // The connect timeout excludes the lookup, because a resolver takes 5 s to try a second
        // server.
        let mut addresses = any_address::look_up(&host, port).await?;
        if let Some(on_loopback) = self.named {
            addresses.retain(|address| is_plausible(address.ip().to_canonical(), on_loopback));
            if addresses.is_empty() {
                let why = "an orchestrator advertised an invalid remote address";
                return Err(io::Error::new(io::ErrorKind::AddrNotAvailable, why));
            }
        }
        Ok((addresses, delay))
    }
}

async fn reach(addresses: Vec<SocketAddr>, delay: Duration) -> io::Result<TcpStream> {
    let open = async {
        // Simulate the round trip of the TCP handshake.
        tokio::time::sleep(delay * 2).await;
        any_address::connect(addresses).await
    };
    let reached = tokio::time::timeout(CONNECT_DEADLINE, open).await;
    reached.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))?
}

/// Whether a server of the fleet may have this address.
fn is_plausible(ip: IpAddr, on_loopback: bool) -> bool {
    let is_local = match ip {
        IpAddr::V4(ip) => ip.is_link_local() || ip.is_broadcast(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    };
    let reaches_nobody = ip.is_unspecified() || ip.is_multicast() || is_local;
    !reaches_nobody && (on_loopback || !ip.is_loopback())
}

impl Service<Uri> for Connector {
    type Response = TokioIo<ControlConnection>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Self::Response>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        Box::pin(self.clone().open(uri))
    }
}

/// The connect timeout, which is longer than a TCP handshake between any two regions.
const CONNECT_DEADLINE: Duration = Duration::from_secs(3);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn orchestrator_cannot_redirect_node_to_metadata_or_loopback_address() {
        for (address, elsewhere, on_loopback) in [
            ("10.0.0.1", true, true),
            ("2001:db8::1", true, true),
            ("127.0.0.1", false, true),
            ("::1", false, true),
            ("169.254.169.254", false, false),
            ("fe80::1", false, false),
            ("0.0.0.0", false, false),
            ("224.0.0.1", false, false),
        ] {
            let ip = address.parse().unwrap();
            assert_eq!(is_plausible(ip, false), elsewhere, "{address}");
            assert_eq!(is_plausible(ip, true), on_loopback, "{address}");
        }
    }
}
