//! The connection to a relay, which fails once the certificate of the relay is revoked.
//!
//! A revocation looks like any other broken connection, so requests, tunnels and the pool need not
//! handle it.

use std::future::Future;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use crate::transport::node_identity::NodePeer;
use crate::upstream::stream::TargetStream;

pub(super) struct RelayStream<T> {
    inner: T,
    relay: Arc<NodePeer>,
    /// Resolves when the relay is revoked; `None` after that.
    revocation: Option<Revocation>,
}

type Revocation = Pin<Box<dyn Future<Output = ()> + Send>>;

impl<T: Unpin> RelayStream<T> {
    pub(super) fn new(inner: T, relay: Arc<NodePeer>) -> RelayStream<T> {
        RelayStream { inner, revocation: Some(revocation_of(relay.clone())), relay }
    }

    /// Returns the inner stream, or an error if the relay has been revoked. A later revocation
    /// wakes the task.
    fn checked(&mut self, cx: &mut Context<'_>) -> io::Result<Pin<&mut T>> {
        if let Some(revocation) = &mut self.revocation
            && revocation.as_mut().poll(cx).is_pending()
        {
            return Ok(Pin::new(&mut self.inner));
        }

        self.revocation = None;
        Err(io::Error::new(io::ErrorKind::ConnectionAborted, "the relay's certificate was revoked"))
    }
}

impl<T: TargetStream> TargetStream for RelayStream<T> {
    fn rebind(&mut self) -> io::Result<()> {
        self.revocation = Some(revocation_of(self.relay.clone()));
        self.inner.rebind()
    }

    fn carrier(&self) -> Option<&TcpStream> {
        self.inner.carrier()
    }

    fn reset_on_drop(&mut self) {
        self.inner.reset_on_drop();
    }

    fn missed_acknowledgements(&self) -> Option<u32> {
        self.inner.missed_acknowledgements()
    }
}

impl<T: TargetStream> AsyncRead for RelayStream<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.checked(cx)?.poll_read(cx, buffer)
    }
}

impl<T: TargetStream> AsyncWrite for RelayStream<T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.checked(cx)?.poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.checked(cx)?.poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.checked(cx)?.poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.checked(cx)?.poll_shutdown(cx)
    }
}

fn revocation_of(relay: Arc<NodePeer>) -> Revocation {
    Box::pin(async move { relay.revoked().await })
}
