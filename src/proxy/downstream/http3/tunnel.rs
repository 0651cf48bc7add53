//! Carries the bytes of a tunnel in the DATA frames of an HTTP/3 stream (RFC 9220).

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::response_stream::ResponseStream;
use crate::downstream::stall_guard::ClientIo;
use crate::transport::http3::frames::{DATA, RequestFrame};
use crate::transport::http3::request_stream::RequestStream;
use crate::transport::http3::{codes, varint};

/// An HTTP/3 stream as a byte stream. Dropping it before `shutdown` resets the stream.
pub(super) struct Http3TunnelIo {
    from: RequestStream,
    unread: Bytes,
    to: ResponseStream,
    /// The rest of a partly written frame.
    unwritten: Bytes,
}

impl Http3TunnelIo {
    pub(super) fn new(from: RequestStream, mut to: ResponseStream) -> Http3TunnelIo {
        // A broken tunnel has its own error code (RFC 9114, section 4.4).
        to.failure = codes::CONNECT_ERROR;
        Http3TunnelIo { from, unread: Bytes::new(), to, unwritten: Bytes::new() }
    }
}

impl ClientIo for Http3TunnelIo {}

impl AsyncRead for Http3TunnelIo {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        while self.unread.is_empty() {
            match ready!(self.from.poll_next(cx)) {
                Ok(Some(RequestFrame::Data(data))) => self.unread = data,
                Ok(None) => return Poll::Ready(Ok(())),
                Ok(Some(RequestFrame::Fields(_))) => {
                    return Poll::Ready(Err(io::ErrorKind::InvalidData.into()));
                }
                Err(_) => return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into())),
            }
        }

        let length = self.unread.len().min(buffer.remaining());
        buffer.put_slice(&self.unread[..length]);
        self.unread.advance(length);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Http3TunnelIo {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.as_mut().poll_flush(cx))?;
        if bytes.is_empty() {
            return Poll::Ready(Ok(0));
        }

        let length = bytes.len().min(MAX_FRAME_BYTES);
        let mut frame = BytesMut::with_capacity(length + 8);
        varint::write(DATA, &mut frame);
        varint::write(length as u64, &mut frame);
        frame.extend_from_slice(&bytes[..length]);
        self.unwritten = frame.freeze();

        // Report the bytes as written even if the flush is pending. The next write flushes the rest
        // first.
        match self.poll_flush(cx) {
            Poll::Ready(Err(error)) => Poll::Ready(Err(error)),
            _ => Poll::Ready(Ok(length)),
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Http3TunnelIo { to, unwritten, .. } = &mut *self;
        while !unwritten.is_empty() {
            if ready!(to.poll_write(cx, std::slice::from_mut(unwritten))).is_none() {
                return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
            }
        }
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.as_mut().poll_flush(cx))?;
        self.to.finish();
        Poll::Ready(Ok(()))
    }
}

/// The largest payload of a DATA frame that a tunnel writes.
const MAX_FRAME_BYTES: usize = 16 << 10;
