//! The byte stream of a client's connection, as the HTTP server reads it. Replays bytes that were
//! read too early, and records the connection's activity.

use std::io::{self, IoSlice};
use std::mem::MaybeUninit;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::{Context, Poll, Waker, ready};

use bytes::{Buf, BufMut, Bytes};
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::TcpStream;
use tokio_util::io::poll_read_buf;

use crate::transport::activity::ConnectionActivity;
use crate::transport::splice::tunnel::TunnelEnd;

/// A client connection into which bytes can be pushed back after they were read.
pub(crate) struct ClientStream<T> {
    unread: Bytes,
    inner: T,
    activity: Rc<ConnectionActivity>,
    shuts_down: bool,
}

impl<T> ClientStream<T> {
    pub(crate) fn new(inner: T, activity: Rc<ConnectionActivity>) -> ClientStream<T> {
        ClientStream { unread: Bytes::new(), inner, activity, shuts_down: true }
    }

    /// Pushes bytes back to the front of the stream.
    pub(crate) fn unread(&mut self, bytes: Bytes) {
        self.unread = if self.unread.is_empty() {
            bytes
        } else {
            [bytes, self.unread.split_off(0)].concat().into()
        };
    }

    /// Whether bytes that were pushed back are still waiting to be read.
    pub(crate) fn has_unread(&self) -> bool {
        !self.unread.is_empty()
    }

    /// Sets whether `poll_shutdown` closes the sending direction.
    ///
    /// In clear text, dropping the stream has the same effect and saves a system call. The shutdown
    /// is needed for TLS, and if the receiving direction stays open.
    pub(crate) fn set_shuts_down(&mut self, shuts_down: bool) {
        self.shuts_down = shuts_down;
    }

    fn record<R>(&self, written: Poll<R>) -> Poll<R> {
        self.activity.set_write_blocked(written.is_pending());
        written
    }
}

impl<T: AsyncRead + Unpin> ClientStream<T> {
    /// Returns `Ready` once the stream is readable, with false at its end. Allocates memory only for
    /// bytes that were received.
    pub(crate) fn poll_readable(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<bool>> {
        if self.unread.is_empty() {
            let mut space = [MaybeUninit::uninit(); 512];
            let mut buffer = ReadBuf::uninit(&mut space);
            ready!(Pin::new(&mut self.inner).poll_read(cx, &mut buffer))?;
            self.unread = Bytes::copy_from_slice(buffer.filled());
        }

        Poll::Ready(Ok(!self.unread.is_empty()))
    }
}

impl<T: TunnelEnd> ClientStream<T> {
    /// Whether the client has closed or reset the connection while nothing reads the body of its
    /// request. A body that is being read is left to its reader, which finds the end by itself.
    ///
    /// This makes no system call, because Tokio records a close even behind unread bytes.
    pub(super) fn is_abandoned(&self) -> bool {
        if self.activity.has_body_reader() {
            return false;
        }
        let Some(socket) = self.inner.carrier() else { return false };

        let readiness = pin!(socket.ready(Interest::READABLE));
        let readiness = readiness.poll(&mut Context::from_waker(Waker::noop()));
        matches!(readiness, Poll::Ready(Ok(state)) if state.is_read_closed())
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for ClientStream<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.unread.is_empty() && buffer.remaining() <= READ_BYTES_MAX {
            ready!(Pin::new(&mut self.inner).poll_read(cx, buffer))?;
            self.activity.set_has_read();
        } else if self.unread.is_empty() {
            let mut limited = (&mut *buffer).limit(READ_BYTES_MAX);
            ready!(poll_read_buf(Pin::new(&mut self.inner), cx, &mut limited))?;
            self.activity.set_has_read();
        } else {
            let taken = self.unread.len().min(buffer.remaining());
            buffer.put_slice(&self.unread[..taken]);
            self.unread.advance(taken);
        }

        Poll::Ready(Ok(()))
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for ClientStream<T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.inner).poll_write(cx, bytes);
        self.record(written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.inner).poll_write_vectored(cx, slices);
        self.record(written)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.inner).poll_flush(cx);
        self.record(flushed)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !self.shuts_down {
            return self.poll_flush(cx);
        }
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}

impl<T: TunnelEnd> TunnelEnd for ClientStream<T> {
    fn carrier(&self) -> Option<&TcpStream> {
        self.inner.carrier()
    }

    fn plain_socket(&self) -> Option<&TcpStream> {
        if self.unread.is_empty() { self.inner.plain_socket() } else { None }
    }

    fn check_splice(
        &mut self,
        cx: &mut Context<'_>,
        sent: Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        let sent = self.inner.check_splice(cx, sent);
        self.record(sent)
    }
}

/// The maximum size of one read. A small read keeps the buffer in the processor's cache, both for
/// the write to the target and for the next read.
const READ_BYTES_MAX: usize = 32 << 10;
