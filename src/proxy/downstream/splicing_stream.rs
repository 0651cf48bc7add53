//! A clear-text client socket that supports spliced bodies. hyper sees only placeholders for their
//! bytes (see `transport/splice`). Until the first large body, it acts as a plain socket.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use crate::downstream::stall_guard::ClientIo;
use crate::exchange::client::Client;
use crate::transport::outbox::Socket;
use crate::transport::splice::download::Downloads;

/// A client's socket over which bodies can be spliced.
pub(crate) struct SplicingStream {
    socket: Socket,
    client: Rc<Client>,
}

impl SplicingStream {
    /// Wraps the socket of this client, whose bodies may be spliced from now on.
    pub(crate) fn new(socket: Socket, client: Rc<Client>) -> SplicingStream {
        client.can_splice.set(true);
        SplicingStream { socket, client }
    }
}

/// Returns the client's spliced downloads if response bytes are waiting in a pipe.
fn pending_downloads(client: &Client) -> Option<&Downloads> {
    let downloads = &client.splicing.get()?.downloads;
    downloads.has_data().then_some(downloads)
}

impl ClientIo for SplicingStream {
    fn socket(&self) -> Option<&TcpStream> {
        Some(&self.socket)
    }
}

impl AsyncRead for SplicingStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if let Some(splicing) = self.client.splicing.get()
            && splicing.uploads.read(&self.socket, buffer, cx)
        {
            return Poll::Ready(Ok(()));
        }
        Pin::new(&mut self.socket).poll_read(cx, buffer)
    }
}

impl AsyncWrite for SplicingStream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let SplicingStream { socket, client } = self.get_mut();
        match pending_downloads(client) {
            Some(downloads) => downloads.poll_write(socket, &[IoSlice::new(bytes)], cx),
            None => Pin::new(socket).poll_write(cx, bytes),
        }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let SplicingStream { socket, client } = self.get_mut();
        match pending_downloads(client) {
            Some(downloads) => downloads.poll_write(socket, slices, cx),
            None => Pin::new(socket).poll_write_vectored(cx, slices),
        }
    }

    /// Always true, because hyper would otherwise copy placeholders into its own buffer.
    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        // hyper has written all its data. If bytes are left in a pipe, their placeholder was
        // dropped, for example after a deadline. They must not become part of another response.
        if pending_downloads(&self.client).is_some() {
            return Poll::Ready(Err(io::Error::other("incomplete spliced response")));
        }
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}
