//! A stream that h2 drives, but that an exchange can reset immediately from its own task.

use std::cell::RefCell;
use std::io::{self, ErrorKind, IoSlice};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::read_buffer::ReadBuffer;
use crate::upstream::silence::Watched;
use crate::upstream::stream::TargetStream;

/// The lowest layer below h2. Dropping it without an orderly shutdown resets the connection.
pub(super) struct Resettable {
    handle: Rc<ResetHandle>,
    is_shut_down: bool,
    /// The read-ahead buffer. `None` with TLS, which has its own buffer.
    read_buffer: Option<ReadBuffer>,
}

/// Lets other tasks inspect and reset a `Resettable` stream.
pub(super) struct ResetHandle {
    /// The underlying stream, or `None` once the connection has ended.
    stream: RefCell<Option<Watched>>,
    /// The task that drives the connection.
    driver: RefCell<Waker>,
}

impl Resettable {
    pub(super) fn new(
        stream: Watched,
        read_buffer: Option<ReadBuffer>,
    ) -> (Resettable, Rc<ResetHandle>) {
        let driver = RefCell::new(Waker::noop().clone());
        let handle = Rc::new(ResetHandle { stream: RefCell::new(Some(stream)), driver });
        (Resettable { handle: handle.clone(), is_shut_down: false, read_buffer }, handle)
    }

    /// Takes the stream out without resetting it. Returns `None` if the connection has ended.
    pub(super) fn into_parts(mut self) -> Option<(Box<dyn TargetStream>, Option<ReadBuffer>)> {
        Some((self.handle.stream.take()?.into_inner(), self.read_buffer.take()))
    }
}

impl ResetHandle {
    fn poll<R>(
        &self,
        cx: &mut Context<'_>,
        poll: impl FnOnce(Pin<&mut Watched>, &mut Context<'_>) -> Poll<io::Result<R>>,
    ) -> Poll<io::Result<R>> {
        let polled = match &mut *self.stream.borrow_mut() {
            Some(stream) => poll(Pin::new(stream), cx),
            None => Poll::Ready(Err(ErrorKind::ConnectionAborted.into())),
        };
        if polled.is_pending() {
            self.driver.borrow_mut().clone_from(cx.waker());
        }
        polled
    }

    /// Closes the connection, and discards what the kernel has not delivered.
    pub(super) fn reset(&self) {
        if let Some(mut stream) = self.stream.take() {
            stream.reset_on_drop();
            self.driver.replace(Waker::noop().clone()).wake();
        }
    }

    pub(super) fn is_open(&self) -> bool {
        self.stream.borrow().is_some()
    }

    pub(super) fn missed_acknowledgements(&self) -> u32 {
        self.stream.borrow().as_ref().and_then(Watched::missed_acknowledgements).unwrap_or(0)
    }
}

impl Drop for Resettable {
    fn drop(&mut self) {
        if !self.is_shut_down {
            self.handle.reset();
        }
        self.handle.stream.take();
    }
}

impl AsyncRead for Resettable {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Resettable { handle, read_buffer, .. } = self.get_mut();
        handle.poll(cx, |stream, cx| match read_buffer {
            Some(ahead) => ahead.poll_read(stream, cx, buffer),
            None => stream.poll_read(cx, buffer),
        })
    }
}

impl AsyncWrite for Resettable {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.handle.poll(cx, |stream, cx| stream.poll_write(cx, bytes))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.handle.poll(cx, |stream, cx| stream.poll_write_vectored(cx, slices))
    }

    fn is_write_vectored(&self) -> bool {
        self.handle.stream.borrow().as_ref().is_some_and(AsyncWrite::is_write_vectored)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.handle.poll(cx, |stream, cx| stream.poll_flush(cx))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.is_shut_down = true;
        self.handle.poll(cx, |stream, cx| stream.poll_shutdown(cx))
    }
}
