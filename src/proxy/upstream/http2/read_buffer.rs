//! Reads a download with few system calls. By itself, h2 makes about two for each frame.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, BytesMut};
use tokio::io::{AsyncRead, ReadBuf};
use tokio_util::io::poll_read_buf;

const READ_BYTES: usize = 128 << 10;

/// A read-ahead buffer that holds memory only while it has unread bytes.
#[derive(Default)]
pub(super) struct ReadBuffer {
    unread: BytesMut,
    /// Whether the last read has filled the reader's buffer, so that more is probably waiting.
    expects_more: bool,
}

impl ReadBuffer {
    pub(super) fn poll_read(
        &mut self,
        stream: Pin<&mut (impl AsyncRead + ?Sized)>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.unread.is_empty() && !self.expects_more {
            ready!(stream.poll_read(cx, into))?;
            self.expects_more = into.remaining() == 0;
            return Poll::Ready(Ok(()));
        }

        if self.unread.is_empty() {
            let mut read = BytesMut::with_capacity(READ_BYTES);
            self.expects_more = false;
            self.expects_more = ready!(poll_read_buf(stream, cx, &mut read))? > into.remaining();
            self.unread = read;
        }

        let length = self.unread.len().min(into.remaining());
        into.put_slice(&self.unread[..length]);
        self.unread.advance(length);
        if self.unread.is_empty() {
            self.unread = BytesMut::new();
        }
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;

    #[test]
    fn read_buffer_preserves_order_and_frees_memory() {
        let sent: Vec<u8> = (0..3 * READ_BYTES).map(|at| (at % 251) as u8).collect();
        let mut stream = &sent[..];
        let mut buffer = ReadBuffer::default();
        let mut received = Vec::new();

        while received.len() < sent.len() {
            let mut space = [0; 5_000];
            let mut into = ReadBuf::new(&mut space);
            let cx = &mut Context::from_waker(Waker::noop());
            assert!(buffer.poll_read(Pin::new(&mut stream), cx, &mut into).is_ready());
            received.extend_from_slice(into.filled());
        }
        assert!(received == sent);
        assert_eq!(buffer.unread.capacity(), 0);
    }
}
