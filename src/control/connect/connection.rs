//! An outgoing control connection, with the certificate of its server.
//!
//! A connection to another node fails once that node's certificate is revoked. The peer port
//! already refuses requests from a revoked node. Without this check, its neighbours would still
//! send requests to it, and it would occupy their neighbour slots although it receives no new
//! rules.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use hyper_util::client::legacy::connect::{Connected, Connection};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tradewind_identity::grant::REVOKED_CERTIFICATE;
use tradewind_identity::tls::CertifiedPeer;
use tradewind_platform::http_client::stream::IoStream;

use crate::port::token::PortAuthenticator;

/// A connection to an orchestrator or a peer.
pub struct ControlConnection {
    pub(super) stream: Box<dyn IoStream>,
    /// The server's certificate, or `None` without TLS.
    pub(super) server: Option<CertifiedPeer>,
    /// Looks up revocations in this node's ledger. Writes fail once `server` is revoked, which
    /// stops further requests.
    pub(super) revocations: Option<PortAuthenticator>,
}

impl Connection for ControlConnection {
    /// Adds the server's `CertifiedPeer` to the extensions of each response.
    fn connected(&self) -> Connected {
        match &self.server {
            Some(server) => Connected::new().extra(server.clone()),
            None => Connected::new(),
        }
    }
}

impl AsyncRead for ControlConnection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl AsyncWrite for ControlConnection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if let Some(server) = &self.server
            && let Some(revocations) = &self.revocations
            && revocations.is_certificate_revoked(&server.identity, &server.key)
        {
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
