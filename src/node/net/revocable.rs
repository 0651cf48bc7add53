//! A connection to another node that fails once that node's certificate is revoked.
//!
//! The peer port already refuses requests from a revoked node. Without this check, its neighbours
//! would still send requests to it, and it would occupy their neighbour slots although it receives
//! no new rules.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tradewind_control::port::token::PortAuthenticator;
use tradewind_platform::identity::grant::REVOKED_CERTIFICATE;
use tradewind_platform::identity::tls::CertifiedPeer;

/// A stream whose writes fail once the server's certificate is revoked, which stops further
/// requests.
pub(super) struct Revocable<S> {
    pub(super) stream: S,
    pub(super) server: CertifiedPeer,
    /// Looks up revocations in this node's ledger.
    pub(super) token: PortAuthenticator,
}

impl<S: AsyncRead + Unpin> AsyncRead for Revocable<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Revocable<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.token.is_certificate_revoked(&self.server.identity, &self.server.key) {
            return Poll::Ready(Err(io::Error::other(REVOKED_CERTIFICATE)));
        }
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
