//! A control connection, with or without TLS.
//!
//! A port with credentials accepts both. A connection uses TLS if it begins with a TLS handshake,
//! and clear text otherwise. The access checks on requests decide what a clear-text connection may
//! do.

use std::error::Error;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use rustls::pki_types::ServerName;
use rustls::server::Acceptor;
use rustls::{CertificateError, InvalidMessage, ServerConfig};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::{LazyConfigAcceptor, TlsConnector, client, server};
use tradewind_platform::tls::server::OfferedGroups;
use tradewind_platform::tls::store::Certificates;

use super::tls::{CertifiedPeer, ControlTls};

/// An accepted connection.
pub enum ServerStream {
    Plain(TcpStream),
    Tls(Box<server::TlsStream<TcpStream>>),
}

/// The certificates of a control port. Without any, it serves only clear text.
#[derive(Clone, Default)]
pub struct ControlPortTls {
    /// The certificate issued by the cluster's CA, which the cluster's programs verify.
    pub cluster: Option<Arc<ControlTls>>,
    /// The files of `--control-certificate`, for browsers and other clients.
    pub files: Option<Arc<Certificates>>,
}

impl ControlPortTls {
    /// The configuration for a client that requests this server name.
    fn config(&self, name: Option<&str>, groups: OfferedGroups) -> Option<Arc<ServerConfig>> {
        let of_cluster = self.cluster.as_ref().and_then(|tls| tls.server_offering(groups));
        let Some(file) = self.files.as_ref().and_then(|files| files.choose(name)) else {
            return of_cluster;
        };

        let is_requested = name != Some(CLUSTER_SERVER_NAME) && file.suits(name);
        if is_requested || of_cluster.is_none() { Some(file.config(groups)) } else { of_cluster }
    }

    async fn handshake(
        &self,
        stream: TcpStream,
    ) -> io::Result<(ServerStream, Option<CertifiedPeer>)> {
        let started = LazyConfigAcceptor::new(Acceptor::default(), stream).await?;
        let groups = OfferedGroups::for_client(&started.client_hello());
        let config = self.config(started.client_hello().server_name(), groups);
        let config = config.ok_or(io::ErrorKind::Unsupported)?;

        let stream = match started.into_stream(config).into_fallible().await {
            Ok(stream) => stream,
            Err((error, stream)) => {
                close_after_alert(stream).await;
                return Err(error);
            }
        };

        let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
        let peer = self.cluster.as_ref().and_then(|tls| tls.peer(chain));
        Ok((ServerStream::Tls(Box::new(stream)), peer))
    }
}

/// Detects whether a connection uses TLS, and if so completes the handshake. Also returns the peer,
/// if it has authenticated with a certificate.
pub async fn accept(
    stream: TcpStream,
    tls: &ControlPortTls,
) -> io::Result<(ServerStream, Option<CertifiedPeer>)> {
    if tls.config(None, OfferedGroups::Usual).is_none() {
        return Ok((ServerStream::Plain(stream), None));
    }

    let accepting = async {
        let mut first = [0];
        if stream.peek(&mut first).await? == 1 && first[0] == HANDSHAKE {
            return tls.handshake(stream).await;
        }
        Ok((ServerStream::Plain(stream), None))
    };
    tokio::time::timeout(TIMEOUT, accepting).await?
}

/// Closes a connection whose handshake has failed, in such a way that the client reads the alert.
///
/// In TLS 1.3 a client sends its request before it learns that its certificate was refused. A closed
/// socket would answer that with a reset, and the client would see a failed write instead of the reason.
async fn close_after_alert(mut stream: TcpStream) {
    let discard = async {
        stream.shutdown().await?;
        tokio::io::copy(&mut stream.take(LINGER_BYTES), &mut tokio::io::sink()).await
    };

    // The result is ignored, because the caller reports the handshake's error.
    let _ = tokio::time::timeout(LINGER_TIMEOUT, discard).await;
}

/// Performs the client's TLS handshake over `stream`. Returns the TLS stream and the authenticated
/// server.
pub async fn connect<T: AsyncRead + AsyncWrite + Unpin>(
    stream: T,
    tls: &ControlTls,
) -> io::Result<(client::TlsStream<T>, CertifiedPeer)> {
    // The server name is not verified, because the certificate itself identifies its holder.
    let name = ServerName::try_from(CLUSTER_SERVER_NAME).map_err(io::Error::other)?;
    let connecting = TlsConnector::from(tls.client()).connect(name, stream);
    let stream =
        tokio::time::timeout(TIMEOUT, connecting).await?.map_err(explain_handshake_error)?;

    let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
    let peer = tls.peer(chain).ok_or(io::ErrorKind::PermissionDenied)?;
    Ok((stream, peer))
}

/// Replaces the TLS errors that have a well-known cause with errors that name the cause.
fn explain_handshake_error(error: io::Error) -> io::Error {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref::<rustls::Error>());
    match cause {
        Some(rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer)) => {
            io::Error::other(OtherCluster)
        }
        Some(rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType)) => {
            io::Error::other(NO_TLS)
        }
        _ => error,
    }
}

impl ServerStream {
    /// The underlying TCP connection.
    pub fn tcp(&self) -> &TcpStream {
        match self {
            ServerStream::Plain(stream) => stream,
            ServerStream::Tls(stream) => stream.get_ref().0,
        }
    }

    pub fn is_tls(&self) -> bool {
        matches!(self, ServerStream::Tls(_))
    }

    /// Whether the connection is open to eavesdropping, because it comes from another machine
    /// without TLS.
    pub fn is_exposed(&self) -> bool {
        let ServerStream::Plain(stream) = self else { return false };
        stream.peer_addr().is_ok_and(|peer| !peer.ip().to_canonical().is_loopback())
    }
}

impl AsyncRead for ServerStream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            ServerStream::Plain(stream) => Pin::new(stream).poll_read(cx, buffer),
            ServerStream::Tls(stream) => Pin::new(stream).poll_read(cx, buffer),
        }
    }
}

impl AsyncWrite for ServerStream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            ServerStream::Plain(stream) => Pin::new(stream).poll_write(cx, bytes),
            ServerStream::Tls(stream) => Pin::new(stream).poll_write(cx, bytes),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            ServerStream::Plain(stream) => Pin::new(stream).poll_flush(cx),
            ServerStream::Tls(stream) => Pin::new(stream).poll_flush(cx),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            ServerStream::Plain(stream) => Pin::new(stream).poll_shutdown(cx),
            ServerStream::Tls(stream) => Pin::new(stream).poll_shutdown(cx),
        }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            ServerStream::Plain(stream) => Pin::new(stream).poll_write_vectored(cx, parts),
            ServerStream::Tls(stream) => Pin::new(stream).poll_write_vectored(cx, parts),
        }
    }

    fn is_write_vectored(&self) -> bool {
        match self {
            ServerStream::Plain(stream) => stream.is_write_vectored(),
            ServerStream::Tls(stream) => stream.is_write_vectored(),
        }
    }
}

/// The error for a server that was certified by another cluster key.
#[derive(Debug, thiserror::Error)]
#[error("fleet mismatch between the server and the client's token or certificate")]
pub struct OtherCluster;

/// Whether an error or one of its causes is [`OtherCluster`].
pub fn is_other_cluster(error: &(dyn Error + 'static)) -> bool {
    // Unwrap an `io::Error` by hand, because its `source` skips the error that it wraps.
    match error.downcast_ref::<io::Error>().and_then(io::Error::get_ref) {
        Some(wrapped) => is_other_cluster(wrapped),
        None => error.is::<OtherCluster>() || error.source().is_some_and(is_other_cluster),
    }
}

/// The server name that the programs of a cluster request. It is part of the protocol.
const CLUSTER_SERVER_NAME: &str = "tradewind";
/// The error message for a server that answers a TLS handshake in clear text.
const NO_TLS: &str = "the server does not use TLS, but the fleet that issued this token or \
                      certificate requires TLS";
/// The first byte of a TLS handshake (RFC 8446, section 5.1). No HTTP method begins with this byte.
const HANDSHAKE: u8 = 0x16;
/// The time that a new connection has to complete its TLS handshake.
const TIMEOUT: Duration = Duration::from_secs(10);
/// How long a refused client has to read the alert and close the connection.
const LINGER_TIMEOUT: Duration = Duration::from_secs(2);
/// How many bytes from a refused client are discarded before closing. This is more than an HTTP/2
/// client may send in its initial window.
const LINGER_BYTES: u64 = 128 << 10;

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    // The clock stands still while a blocking task runs, so the time limit cannot end the test.
    #[tokio::test(start_paused = true)]
    async fn closing_after_tls_alert_does_not_reset_client() {
        use std::io::{Read, Write};

        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let client = tokio::task::spawn_blocking(move || {
            let mut client = std::net::TcpStream::connect(address)?;
            let mut alert = Vec::new();
            client.read_to_end(&mut alert)?;
            // A closed socket would answer the first write with a reset, and fail the others.
            (0..100).try_for_each(|_| client.write_all(b"request"))?;
            io::Result::Ok(alert)
        });
        let (mut server, _) = listener.accept().await.unwrap();
        server.write_all(b"alert").await.unwrap();
        close_after_alert(server).await;
        assert_eq!(client.await.unwrap().unwrap(), b"alert");
    }
}
