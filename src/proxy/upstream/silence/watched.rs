//! A tunnel or HTTP/2 stream that reports activity to its `ConnectionWatch`, and fails once the
//! watcher ends it.

use std::io::{self, ErrorKind, IoSlice};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use super::ConnectionWatch;
use crate::transport::splice::tunnel::TunnelEnd;
use crate::upstream::path::LOST_AFTER_MISSES;
use crate::upstream::stream::TargetStream;

/// A long-lived connection that is watched for silence. The same task must do its reads and writes.
pub(crate) struct Watched {
    inner: Box<dyn TargetStream>,
    watch: Rc<ConnectionWatch>,
}

impl Watched {
    pub(crate) fn new(inner: Box<dyn TargetStream>, watch: Rc<ConnectionWatch>) -> Watched {
        Watched { inner, watch }
    }

    pub(in crate::upstream) fn into_inner(mut self) -> Box<dyn TargetStream> {
        std::mem::replace(&mut self.inner, Box::new(tokio::io::empty()))
    }

    pub(crate) fn reset_on_drop(&mut self) {
        self.inner.reset_on_drop();
    }

    pub(in crate::upstream) fn missed_acknowledgements(&self) -> Option<u32> {
        self.inner.missed_acknowledgements()
    }

    fn before_write(&mut self, cx: &Context<'_>) -> io::Result<Pin<&mut dyn TargetStream>> {
        self.watch.wrote();
        self.checked(cx)
    }

    /// Returns the inner stream, or an error if the watcher has ended the connection. Registers
    /// this task to be woken in that case.
    fn checked(&mut self, cx: &Context<'_>) -> io::Result<Pin<&mut dyn TargetStream>> {
        if self.watch.poll_ended(cx) {
            return Err(ErrorKind::TimedOut.into());
        }
        Ok(Pin::new(&mut *self.inner))
    }
}

impl TunnelEnd for Watched {
    fn carrier(&self) -> Option<&TcpStream> {
        self.inner.carrier()
    }

    fn plain_socket(&self) -> Option<&TcpStream> {
        if self.watch.is_ended() { None } else { self.inner.socket() }
    }

    fn note_read(&mut self) {
        self.watch.read();
    }

    fn check_splice(
        &mut self,
        cx: &mut Context<'_>,
        sent: Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        self.before_write(cx)?;
        sent
    }
}

impl Drop for Watched {
    fn drop(&mut self) {
        // Reset a silent connection to discard its unsent bytes. The client resends its messages
        // over a new tunnel, so they would otherwise be delivered twice.
        let watch = &self.watch;
        if watch.is_ended() || self.missed_acknowledgements() >= Some(LOST_AFTER_MISSES) {
            self.reset_on_drop();
        }
    }
}

impl AsyncRead for Watched {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let polled = self.checked(cx)?.poll_read(cx, buffer)?;
        if polled.is_ready() {
            self.note_read();
        }
        polled.map(Ok)
    }
}

impl AsyncWrite for Watched {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.before_write(cx)?.poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.before_write(cx)?.poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.checked(cx)?.poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.before_write(cx)?.poll_shutdown(cx)
    }
}
