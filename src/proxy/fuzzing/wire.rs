//! In-memory connections for fuzzing, and a body that records its data.
//!
//! Nothing here blocks. A future is polled until it no longer wakes itself.

use std::cell::{Cell, RefCell};
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, Wake, Waker, ready};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tradewind_model::lock::Locked;

use crate::upstream::stream::TargetStream;

/// A client connection that yields fixed bytes, and discards the responses.
pub(super) struct ScriptedClient<'b> {
    bytes: &'b [u8],
    /// Whether the client closes the connection after `bytes`, instead of keeping it open.
    pub(super) ends: Rc<Cell<bool>>,
}

/// A target connection that collects the written bytes, and never answers.
#[derive(Clone, Default)]
pub(super) struct Sent(Arc<std::sync::Mutex<Vec<u8>>>);

/// The data that a body has yielded so far.
#[derive(Default)]
pub(super) struct Recorded {
    pub(super) bytes: RefCell<Vec<u8>>,
    /// Whether the body has reached its end.
    pub(super) whole: Cell<bool>,
}

/// Wraps a body, and copies its data into a `Recorded`.
pub(super) struct Recording<B> {
    body: B,
    into: Rc<Recorded>,
}

/// Polls a future until it no longer wakes itself. Returns whether it has completed.
pub(super) fn until_quiet<F: Future>(mut future: Pin<&mut F>) -> bool {
    let woken = Arc::new(Woken(AtomicBool::new(true)));
    let waker = Waker::from(woken.clone());
    while woken.0.swap(false, Relaxed) {
        if future.as_mut().poll(&mut Context::from_waker(&waker)).is_ready() {
            return true;
        }
    }
    false
}

struct Woken(AtomicBool);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Relaxed);
    }
}

impl<'b> ScriptedClient<'b> {
    pub(super) fn new(bytes: &'b [u8]) -> ScriptedClient<'b> {
        ScriptedClient { bytes, ends: Rc::default() }
    }
}

impl Sent {
    pub(super) fn bytes(&self) -> Vec<u8> {
        self.0.locked().clone()
    }
}

impl Recorded {
    pub(super) fn of<B: Body<Data = Bytes>>(self: &Rc<Self>, body: B) -> Recording<B> {
        self.whole.set(body.is_end_stream());
        Recording { body, into: self.clone() }
    }
}

impl AsyncRead for ScriptedClient<'_> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.bytes.is_empty() {
            return if self.ends.get() { Poll::Ready(Ok(())) } else { Poll::Pending };
        }

        let taken = self.bytes.len().min(buffer.remaining());
        buffer.put_slice(&self.bytes[..taken]);
        self.bytes = &self.bytes[taken..];
        Poll::Ready(Ok(()))
    }
}

impl TargetStream for Sent {}

impl AsyncRead for Sent {
    fn poll_read(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        _: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Poll::Pending
    }
}

impl AsyncWrite for ScriptedClient<'_> {
    fn poll_write(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Sent {
    fn poll_write(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.0.locked().extend_from_slice(bytes);
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

impl<B: Body<Data = Bytes> + Unpin> Body for Recording<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        match &frame {
            Some(Ok(frame)) => {
                let data = frame.data_ref().map_or(&[][..], |data| &data[..]);
                self.into.bytes.borrow_mut().extend_from_slice(data);
                self.into.whole.set(frame.is_trailers() || self.body.is_end_stream());
            }
            Some(Err(_)) => {}
            None => self.into.whole.set(true),
        }

        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
