//! A TCP socket whose small writes can wait in the outbox.
//!
//! Queued bytes count as written, as they would in the kernel's buffer. They are sent before any
//! later bytes, and even if the socket is dropped.

use std::io::{self, ErrorKind, IoSlice};
use std::ops::Deref;
use std::os::fd::{AsFd, BorrowedFd};
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tradewind_model::lock::Locked;

use super::{IS_COLLECTING, MAX_MESSAGE_BYTES};

/// The most bytes that a socket queues. Any message fits, even with the overhead of TLS.
const MAX_QUEUED_BYTES: usize = 2 * MAX_MESSAGE_BYTES;

/// A socket to a client or a target. Writes through `Deref` must follow [`Socket::poll_unsent`].
pub(crate) struct Socket {
    reader: OwnedReadHalf,
    writer: SharedWriter,
    /// Whether the writer may have unsent bytes or an error. This saves most flushes a lock.
    has_queued: bool,
    /// Whether the last write found the kernel's buffer full. Queueing would hide that.
    is_blocked: bool,
}

/// The sending direction of a socket. Its lock is never contended, and exists because idle
/// connections move between threads.
#[derive(Clone)]
pub(super) struct SharedWriter(Arc<Mutex<Writer>>);

struct Writer {
    /// It is `None` once the socket has been dropped.
    half: Option<OwnedWriteHalf>,
    /// It has no memory while it is empty.
    unsent: Vec<u8>,
    /// The task that has written `unsent`, as long as the outbox is responsible for these bytes.
    owner: Option<Waker>,
    /// The error that the outbox has met. The kernel reports a timeout only once.
    error: Option<io::Error>,
}

impl SharedWriter {
    /// Sends the queued bytes without blocking, and leaves the rest to the socket's owner.
    pub(super) fn send(&self) {
        let mut writer = self.0.locked();
        if let Some(owner) = writer.owner.take()
            && !writer.try_send()
        {
            owner.wake();
        }
    }
}

impl Writer {
    /// Returns whether the kernel has taken all bytes.
    fn try_send(&mut self) -> bool {
        if let Some(half) = &self.half {
            match half.try_write(&self.unsent) {
                Ok(sent) => self.advance(sent),
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Err(error) => self.error = Some(error),
            }
        }
        self.unsent.is_empty()
    }

    fn advance(&mut self, sent: usize) {
        self.unsent = self.unsent[sent..].to_vec();
    }

    fn half(&mut self) -> io::Result<Pin<&mut OwnedWriteHalf>> {
        self.half.as_mut().map(Pin::new).ok_or_else(|| ErrorKind::NotConnected.into())
    }
}

impl Socket {
    pub(crate) fn new(stream: TcpStream) -> Socket {
        let (reader, half) = stream.into_split();
        let writer = Writer { half: Some(half), unsent: Vec::new(), owner: None, error: None };
        let writer = SharedWriter(Arc::new(Mutex::new(writer)));
        Socket { reader, writer, has_queued: false, is_blocked: false }
    }

    /// Sends the queued bytes without waiting for the outbox.
    #[inline]
    pub(crate) fn poll_unsent(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !self.has_queued {
            return Poll::Ready(Ok(()));
        }

        let writer = &mut *self.writer.0.locked();
        writer.owner = None;
        if let Some(error) = writer.error.take() {
            return Poll::Ready(Err(error));
        }

        while let Some(half) = writer.half.as_mut().filter(|_| !writer.unsent.is_empty()) {
            let sent = ready!(Pin::new(half).poll_write(cx, &writer.unsent))?;
            writer.advance(sent);
        }
        self.has_queued = false;
        Poll::Ready(Ok(()))
    }

    /// Copies the slices for the outbox, and returns their length. Returns `None` if they are too
    /// long, if no batch is due, or if the kernel has refused earlier bytes.
    fn queue(&mut self, cx: &Context<'_>, slices: &[IoSlice<'_>]) -> Option<usize> {
        let mut writer = self.writer.0.locked();
        let length: usize = slices.iter().map(|slice| slice.len()).sum();
        if self.is_blocked || length == 0 || writer.unsent.len() + length > MAX_QUEUED_BYTES {
            return None;
        }

        if writer.owner.is_none() {
            if !writer.unsent.is_empty() || !super::is_due() {
                return None;
            }
            super::add(self.writer.clone());
        }

        writer.unsent.reserve(length);
        slices.iter().for_each(|slice| writer.unsent.extend_from_slice(slice));
        writer.owner = Some(cx.waker().clone());
        self.has_queued = true;
        Some(length)
    }
}

impl Deref for Socket {
    type Target = TcpStream;

    fn deref(&self) -> &TcpStream {
        self.reader.as_ref()
    }
}

impl AsFd for Socket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.reader.as_ref().as_fd()
    }
}

impl AsyncRead for Socket {
    #[inline]
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.reader).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if IS_COLLECTING.get()
            && let Some(length) = self.queue(cx, slices)
        {
            return Poll::Ready(Ok(length));
        }

        ready!(self.poll_unsent(cx))?;
        // Write a single slice with `send`, which is cheaper than `writev`. This is common, because
        // a small response is one TLS record.
        let written = match slices {
            [only] => self.writer.0.locked().half()?.poll_write(cx, only),
            _ => self.writer.0.locked().half()?.poll_write_vectored(cx, slices),
        };
        self.is_blocked = written.is_pending();
        written
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    #[inline]
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.has_queued && IS_COLLECTING.get() && self.writer.0.locked().owner.is_some() {
            return Poll::Ready(Ok(()));
        }
        self.poll_unsent(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_unsent(cx))?;
        self.writer.0.locked().half()?.poll_shutdown(cx)
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        let mut writer = self.writer.0.locked();
        if writer.owner.take().is_some() {
            writer.try_send();
        }
        // Dropping the half would send a FIN, even before a reset.
        if let Some(half) = writer.half.take() {
            half.forget();
        }
    }
}
