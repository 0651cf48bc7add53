//! A connection to the gRPC port, closed if the HTTP/2 preface does not arrive in time.
//!
//! After the preface, the keep-alive of HTTP/2 and the limits on streams apply.

use std::future::Future;
use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::time::Sleep;
use tokio_stream::Stream;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::server::{Connected, TcpConnectInfo};
use tradewind_control::port::connections::{ConnectionPermit, PortBounds, accept};
use tradewind_identity::stream;
use tradewind_identity::stream::{ControlPortTls, ServerStream};
use tradewind_identity::tls::CertifiedPeer;

/// The connection limits of the orchestrator's ports. They allow for a large fleet that connects
/// from only a few addresses.
pub(crate) const BOUNDS: PortBounds = PortBounds {
    connections: 16_384,
    per_source: 8_192,
    head: Duration::from_secs(10),
    stalled: Duration::from_secs(20),
    spare: 256,
};

/// Accepts connections, and yields each one when its handshake is complete.
pub(super) fn incoming(
    listener: TcpListener,
    bounds: PortBounds,
    tls: ControlPortTls,
) -> impl Stream<Item = io::Result<GrpcConnection>> {
    let (sender, receiver) = mpsc::channel(MAX_QUEUED_CONNECTIONS);
    tokio::spawn(async move {
        let mut accepted = accept(listener, bounds);
        loop {
            let next = tokio::select! {
                next = accepted.recv() => next,
                () = sender.closed() => return,
            };
            let Some((stream, permit)) = next else { return };

            // Each handshake has its own task, so that a slow one delays no other connection.
            tokio::spawn(handshake(stream, permit, tls.clone(), bounds.head, sender.clone()));
        }
    });

    ReceiverStream::new(receiver)
}

/// Completes the handshake of an accepted connection, and passes the connection to `sender`.
async fn handshake(
    stream: TcpStream,
    permit: ConnectionPermit,
    tls: ControlPortTls,
    preface_timeout: Duration,
    sender: mpsc::Sender<io::Result<GrpcConnection>>,
) {
    let Ok((stream, peer)) = stream::accept(stream, &tls).await else {
        return;
    };

    let preface = Some((0, Box::pin(tokio::time::sleep(preface_timeout))));
    let permit = Arc::new(permit);
    let connection = GrpcConnection { stream, peer, preface, permit };
    // Sending fails only if the port has been closed.
    let _ = sender.send(Ok(connection)).await;
}

/// A connection with a deadline for its preface.
pub(super) struct GrpcConnection {
    stream: ServerStream,
    peer: Option<CertifiedPeer>,
    /// The number of bytes received, and the deadline. `None` once the preface is complete.
    preface: Option<(usize, Pin<Box<Sleep>>)>,
    permit: Arc<ConnectionPermit>,
}

impl AsyncRead for GrpcConnection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let connection = &mut *self;
        let before = buffer.filled().len();
        let read = Pin::new(&mut connection.stream).poll_read(cx, buffer);

        let Some((heard, late)) = &mut connection.preface else { return read };
        *heard += buffer.filled().len() - before;
        if *heard >= PREFACE_BYTES {
            connection.preface = None;
            return read;
        }

        // The deadline is checked even if bytes have arrived, so that a trickle cannot extend it.
        if late.as_mut().poll(cx).is_ready() {
            return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
        }
        read
    }
}

impl AsyncWrite for GrpcConnection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}

impl Connected for GrpcConnection {
    type ConnectInfo = GrpcConnectInfo;

    fn connect_info(&self) -> GrpcConnectInfo {
        let peer = self.peer.clone();
        let permit = self.permit.clone();
        let is_exposed = self.stream.is_exposed();
        GrpcConnectInfo { tcp: self.stream.tcp().connect_info(), peer, is_exposed, permit }
    }
}

/// Information about the client's connection, which each request carries as an extension.
#[derive(Clone)]
pub(super) struct GrpcConnectInfo {
    pub(super) tcp: TcpConnectInfo,
    /// The client's identity, if it has presented a certificate.
    pub(super) peer: Option<CertifiedPeer>,
    /// Whether the connection comes from another machine without TLS. See
    /// `ServerStream::is_exposed`.
    pub(super) is_exposed: bool,
    pub(super) permit: Arc<ConnectionPermit>,
}

/// Returns the address at which the caller reached this port.
pub(super) fn local_ip(extensions: &http::Extensions) -> Option<IpAddr> {
    let tcp = &extensions.get::<GrpcConnectInfo>()?.tcp;
    Some(tcp.local_addr()?.ip().to_canonical())
}

pub(super) fn remote_ip(extensions: &tonic::Extensions) -> Option<IpAddr> {
    Some(extensions.get::<GrpcConnectInfo>()?.tcp.remote_addr()?.ip())
}

/// The maximum number of connections that have completed their handshake and wait to be served.
const MAX_QUEUED_CONNECTIONS: usize = 64;
/// The length of the HTTP/2 preface and of the header of the SETTINGS frame that must follow it
/// (RFC 9113, section 3.4).
const PREFACE_BYTES: usize = 24 + 9;

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;
    use std::time::Instant;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio_stream::StreamExt;

    use super::*;

    async fn port(
        bounds: PortBounds,
    ) -> (SocketAddr, impl Stream<Item = io::Result<GrpcConnection>>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        (listener.local_addr().unwrap(), incoming(listener, bounds, ControlPortTls::default()))
    }

    #[tokio::test]
    async fn closes_grpc_connection_when_handshake_times_out() {
        let quick = Duration::from_millis(100);
        let (at, mut accepted) = port(PortBounds { head: quick, ..BOUNDS }).await;

        for preface in ["", "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"] {
            let begun = Instant::now();
            let mut client = TcpStream::connect(at).await.unwrap();
            client.write_all(preface.as_bytes()).await.unwrap();
            let mut connection_under_test = accepted.next().await.unwrap().unwrap();
            let mut heard = Vec::new();
            let error = connection_under_test.read_to_end(&mut heard).await.unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::TimedOut);
            assert!(begun.elapsed() >= quick);
            assert_eq!(heard, preface.as_bytes());
        }

        let mut client = TcpStream::connect(at).await.unwrap();
        let whole = [b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".as_slice(), &[0; 9]].concat();
        client.write_all(&whole).await.unwrap();
        let mut connection_under_test = accepted.next().await.unwrap().unwrap();
        connection_under_test.read_exact(&mut vec![0; whole.len()]).await.unwrap();
        tokio::time::sleep(2 * quick).await;
        client.write_all(b"later").await.unwrap();
        connection_under_test.read_exact(&mut [0; 5]).await.unwrap();
    }

    #[tokio::test]
    async fn enforces_grpc_connection_limit_per_source() {
        let (at, mut accepted) = port(PortBounds { per_source: 1, ..BOUNDS }).await;
        let _first = TcpStream::connect(at).await.unwrap();
        let held = accepted.next().await.unwrap().unwrap();
        let mut second = TcpStream::connect(at).await.unwrap();
        assert_eq!(second.read(&mut [0; 1]).await.unwrap(), 0, "closed");
        drop(held);
        let _third = TcpStream::connect(at).await.unwrap();
        assert!(accepted.next().await.is_some());
    }
}
