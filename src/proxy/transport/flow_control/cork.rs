//! Joins the frames that an HTTP/2 connection has ready into one write.
//!
//! h2 flushes after each DATA frame, which costs a system call and a TLS record for each response.
//! Invariant: each turn of the connection's task ends with `poll_uncork`, so no frame waits for another one.

use std::cell::RefCell;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::transport::flow_control::io::FlowControlled;

/// A connection whose flushes can be deferred (corked) while h2 owns it. All clones refer to the
/// same connection.
pub(crate) struct Corkable<T>(Rc<RefCell<FlowControlled<T>>>);

impl<T: AsyncWrite + Unpin> Corkable<T> {
    pub(crate) fn new(inner: FlowControlled<T>) -> Corkable<T> {
        Corkable(Rc::new(RefCell::new(inner)))
    }

    /// Defers all flushes until `poll_uncork`.
    pub(crate) fn cork(&self) {
        self.0.borrow_mut().cork();
    }

    /// Sends everything that was written.
    pub(crate) fn poll_uncork(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.borrow_mut().poll_uncork(cx)
    }

    /// The byte stream, if this is the last clone.
    pub(crate) fn into_inner(self) -> Option<T> {
        Rc::into_inner(self.0).map(|shared| shared.into_inner().into_inner())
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
        Pin::new(&mut *self.0.borrow_mut()).poll_read(cx, buffer)
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for Corkable<T> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut *self.0.borrow_mut()).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut *self.0.borrow_mut()).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.0.borrow_mut()).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.0.borrow_mut()).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::task::Waker;

    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};

    use super::*;
    use crate::transport::flow_control::io::MAX_CORKED;
    use crate::transport::flow_control::streams::FlowControl;
    use crate::transport::http2_frames::{DATA, FRAME_HEAD_BYTES};

    fn corked(room: usize) -> (Corkable<DuplexStream>, DuplexStream) {
        let (near, far) = duplex(room);
        let stream = Corkable::new(FlowControlled::from_client(near, FlowControl::of_client()));
        stream.cork();
        (stream, far)
    }

    fn frame(payload: &[u8]) -> Vec<u8> {
        [&(payload.len() as u32).to_be_bytes()[1..], &[DATA, 0, 0, 0, 0, 1], payload].concat()
    }

    /// Writes the head and the payload separately, and flushes, as h2 does.
    async fn send(stream: &mut Corkable<DuplexStream>, frame: &[u8]) {
        stream.write_all(&frame[..FRAME_HEAD_BYTES]).await.unwrap();
        stream.write_all(&frame[FRAME_HEAD_BYTES..]).await.unwrap();
        stream.flush().await.unwrap();
    }

    fn arrived(far: &mut DuplexStream) -> Vec<u8> {
        let mut space = vec![0; MAX_CORKED];
        let mut buffer = ReadBuf::new(&mut space);
        let _ = Pin::new(far).poll_read(&mut Context::from_waker(Waker::noop()), &mut buffer);
        buffer.filled().to_vec()
    }

    #[tokio::test]
    async fn flush_is_deferred_only_while_corked() {
        let (mut stream, mut far) = corked(MAX_CORKED);
        let frames = [frame(b"small"), frame(&[7; 16 << 10])];
        for frame in &frames {
            send(&mut stream, frame).await;
        }
        assert_eq!(arrived(&mut far), b"");
        poll_fn(|cx| stream.poll_uncork(cx)).await.unwrap();
        assert_eq!(arrived(&mut far), frames.concat());
        send(&mut stream, &frames[0]).await;
        assert_eq!(arrived(&mut far), frames[0]);
    }

    #[tokio::test]
    async fn corked_stream_delivers_all_bytes_to_slow_client() {
        let body: Vec<u8> = (0..100_000_u32).flat_map(u32::to_le_bytes).collect();
        for (room, frame_bytes) in [(1_000, 300), (1_000, 70_000), (100_000, 16_384)] {
            let (mut stream, mut far) = corked(room);
            let frames: Vec<Vec<u8>> = body.chunks(frame_bytes).map(frame).collect();
            let write = async {
                for frame in &frames {
                    send(&mut stream, frame).await;
                }
                stream.shutdown().await.unwrap();
            };
            let mut received = Vec::new();
            tokio::join!(write, far.read_to_end(&mut received)).1.unwrap();
            assert!(received == frames.concat(), "room for {room} bytes, frames of {frame_bytes}");
        }
    }

    #[test]
    fn corked_stream_blocks_when_client_stops_reading() {
        let (mut stream, _far) = corked(1);
        let frame = frame(&[0; 1_024 - FRAME_HEAD_BYTES]);
        let cx = &mut Context::from_waker(Waker::noop());
        let mut write = || Pin::new(&mut stream).poll_write(cx, &frame).is_ready();
        assert_eq!((0..1_000).take_while(|_| write()).count(), MAX_CORKED / 1_024);
    }
}
