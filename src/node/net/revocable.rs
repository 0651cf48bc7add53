//! A connection to another node that fails once that node's certificate is revoked.
//!
//! The peer port refuses a revoked node as a client. Without this, the node would still be a server to
//! its neighbours, and could keep their places while it has no new rules to give.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tradewind_control::port::token::Token;
use tradewind_platform::identity::grant::REVOKED_CERTIFICATE;
use tradewind_platform::identity::tls::Peer;

/// Sends nothing more after the revocation, so no further request is answered.
pub(super) struct Revocable<S> {
    pub(super) stream: S,
    pub(super) server: Peer,
    /// Knows the revocations in this node's ledger.
    pub(super) token: Token,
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
