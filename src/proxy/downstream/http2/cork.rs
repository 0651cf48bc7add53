//! Joins the frames that an HTTP/2 connection has ready into one write.
//!
//! h2 flushes after each DATA frame, which costs a system call and a TLS record for each response.
//! Invariant: bytes are held back only between `cork` and `poll_uncork`, which one poll of the
//! connection's task calls in a row, so no response waits for another one.

use std::cell::RefCell;
use std::io::{self, ErrorKind, IoSlice};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The most bytes that are held back. With one more frame they fit into the 64 KiB that rustls buffers.
const HELD_BYTES_MAX: usize = 47 << 10;

/// A connection whose flushes can be put off. Its clones are the same connection.
pub(super) struct Corkable<T>(Rc<RefCell<Shared<T>>>);

struct Shared<T> {
    inner: T,
    /// Has no memory while nothing waits.
    held: Vec<u8>,
    is_corked: bool,
}

impl<T: AsyncWrite + Unpin> Corkable<T> {
    pub(super) fn new(inner: T) -> Corkable<T> {
        Corkable(Rc::new(RefCell::new(Shared { inner, held: Vec::new(), is_corked: false })))
    }

    /// From now on a flush does nothing.
    pub(super) fn cork(&self) {
        self.0.borrow_mut().is_corked = true;
    }

    /// Sends everything that was written.
    pub(super) fn poll_uncork(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let shared = &mut *self.0.borrow_mut();
        shared.is_corked = false;
        shared.poll_flush(cx)
    }
}

impl<T: AsyncWrite + Unpin> Shared<T> {
    fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let length: usize = slices.iter().map(|slice| slice.len()).sum();
        if self.held.len() + length <= HELD_BYTES_MAX {
            self.held.reserve_exact(HELD_BYTES_MAX - self.held.len());
            slices.iter().for_each(|slice| self.held.extend_from_slice(slice));
            return Poll::Ready(Ok(length));
        }
        loop {
            let written = ready!(self.poll_write_behind_held(cx, slices))?;
            if written > 0 {
                return Poll::Ready(Ok(written));
            }
        }
    }

    /// Writes the held bytes and then `slices` in one call, and returns how much of `slices` was written.
    fn poll_write_behind_held(
        &mut self,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        // h2 passes the head of a frame and its payload.
        let mut all = [IoSlice::new(&self.held), IoSlice::new(&[]), IoSlice::new(&[])];
        for (place, slice) in all[1..].iter_mut().zip(slices.iter().filter(|it| !it.is_empty())) {
            *place = *slice;
        }
        let written = ready!(Pin::new(&mut self.inner).poll_write_vectored(cx, &all))?;
        if written == 0 {
            return Poll::Ready(Err(ErrorKind::WriteZero.into()));
        }
        let of_held = written.min(self.held.len());
        self.held.drain(..of_held);
        Poll::Ready(Ok(written - of_held))
    }

    fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.held.is_empty() {
            ready!(self.poll_write_behind_held(cx, &[]))?;
        }
        self.held = Vec::new();
        Pin::new(&mut self.inner).poll_flush(cx)
    }
}

impl<T> Clone for Corkable<T> {
    fn clone(&self) -> Self {
        Corkable(self.0.clone())
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for Corkable<T> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0.borrow_mut().inner).poll_read(cx, buffer)
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for Corkable<T> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.0.borrow_mut().poll_write(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.0.borrow_mut().poll_write(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let shared = &mut *self.0.borrow_mut();
        if shared.is_corked { Poll::Ready(Ok(())) } else { shared.poll_flush(cx) }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let shared = &mut *self.0.borrow_mut();
        ready!(shared.poll_flush(cx))?;
        Pin::new(&mut shared.inner).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::task::Waker;

    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    use super::*;

    #[tokio::test]
    async fn a_flush_waits_only_while_the_connection_is_corked() {
        let mut stream = Corkable::new(Vec::new());
        stream.cork();
        for frame in ["one", "two"] {
            stream.write_all(frame.as_bytes()).await.unwrap();
            stream.flush().await.unwrap();
        }
        assert_eq!(stream.0.borrow().inner, b"");
        poll_fn(|cx| stream.poll_uncork(cx)).await.unwrap();
        assert_eq!(stream.0.borrow().inner, b"onetwo");
        stream.write_all(b"three").await.unwrap();
        stream.flush().await.unwrap();
        assert_eq!(stream.0.borrow().inner, b"onetwothree");
        assert_eq!(stream.0.borrow().held.capacity(), 0);
    }

    #[tokio::test]
    async fn a_slow_client_gets_all_bytes_in_order_before_the_end() {
        let sent: Vec<u8> = (0..100_000_u32).flat_map(u32::to_le_bytes).collect();
        for (room, frame_bytes) in [(1_000, 300), (1_000, 70_000), (100_000, 16_393)] {
            let (near, mut far) = duplex(room);
            let mut stream = Corkable::new(near);
            stream.cork();
            let write = async {
                for frame in sent.chunks(frame_bytes) {
                    stream.write_all(frame).await.unwrap();
                }
                stream.shutdown().await.unwrap();
            };
            let mut received = Vec::new();
            tokio::join!(write, far.read_to_end(&mut received)).1.unwrap();
            assert!(received == sent, "room for {room} bytes, frames of {frame_bytes}");
        }
    }

    #[test]
    fn a_client_that_reads_nothing_stops_the_writer() {
        let (near, _far) = duplex(1);
        let mut stream = Corkable::new(near);
        stream.cork();
        let cx = &mut Context::from_waker(Waker::noop());
        let mut write = || Pin::new(&mut stream).poll_write(cx, &[0; 1_024]).is_ready();
        assert_eq!((0..1_000).take_while(|_| write()).count(), HELD_BYTES_MAX / 1_024);
    }
}
