//! Reads a request stream frame by frame, and closes the connection if the client violates the
//! protocol. The caller interprets the content of the frames.

use std::future::Future;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};

use bytes::{Bytes, BytesMut};
use quinn::{Connection, ReadError, RecvStream, VarInt};
use tokio_util::io::poll_read_buf;

use super::codes;
use super::frames::{FrameDecoder, FrameError, RequestFrame};

/// The receiving side of a request stream. Dropping it before the end asks the client to stop
/// sending.
pub(crate) struct RequestStream {
    stream: RecvStream,
    connection: Connection,
    decoder: FrameDecoder,
    /// Received bytes that are not decoded yet.
    unread: Bytes,
    /// The read buffer for large DATA frames.
    room: BytesMut,
    ended: bool,
}

/// Why there is no further frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StreamEnd {
    /// The client has reset the stream.
    Reset,
    /// The connection ended.
    Lost,
    /// A section of fields is too large.
    TooLarge,
}

impl RequestStream {
    pub(crate) fn new(stream: RecvStream, connection: Connection) -> RequestStream {
        RequestStream {
            stream,
            connection,
            decoder: FrameDecoder::default(),
            unread: Bytes::new(),
            room: BytesMut::new(),
            ended: false,
        }
    }

    /// Returns the next frame, or `None` once the client has ended the stream.
    pub(crate) fn poll_next(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Option<RequestFrame>, StreamEnd>> {
        while !self.ended {
            match self.decoder.next(&mut self.unread) {
                Ok(None) => {}
                Ok(frame) => return Poll::Ready(Ok(frame)),
                Err(FrameError::TooLarge) => return Poll::Ready(Err(StreamEnd::TooLarge)),
                Err(FrameError::Unexpected) => {
                    return Poll::Ready(Err(self.close_for_violation(codes::FRAME_UNEXPECTED)));
                }
            }

            match ready!(self.poll_receive(cx)) {
                Ok(Some(received)) => self.unread = received,
                Ok(None) if !self.decoder.is_between() => {
                    return Poll::Ready(Err(self.close_for_violation(codes::FRAME_ERROR)));
                }
                Ok(None) => self.ended = true,
                Err(end) => {
                    self.ended = true;
                    return Poll::Ready(Err(end));
                }
            }
        }

        Poll::Ready(Ok(None))
    }

    /// Skips received bytes without decoding them. Returns their number, or `None` once the stream
    /// has ended. No frame can be read afterwards.
    pub(crate) fn poll_skip(&mut self, cx: &mut Context<'_>) -> Poll<Option<usize>> {
        let chunk = ready!(pin!(self.stream.read_chunk(usize::MAX, true)).poll(cx)).ok().flatten();
        self.ended = chunk.is_none();
        Poll::Ready(chunk.map(|chunk| chunk.bytes.len()))
    }

    /// Whether the client is known to have sent everything.
    pub(crate) fn has_ended(&self) -> bool {
        self.ended
    }

    /// Closes the connection with `code` because the client has violated the protocol.
    pub(crate) fn close_for_violation(&mut self, code: VarInt) -> StreamEnd {
        self.ended = true;
        self.connection.close(code, b"");
        StreamEnd::Lost
    }

    /// Receives the available bytes. The data of a large frame is copied into one buffer, because
    /// each datagram would otherwise be forwarded to the target separately.
    fn poll_receive(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Bytes>, StreamEnd>> {
        if self.decoder.data_left() < MIN_JOINED_BYTES {
            let chunk = pin!(self.stream.read_chunk(usize::MAX, true));
            let chunk = ready!(chunk.poll(cx)).map_err(|error| end(&error))?;
            return Poll::Ready(Ok(chunk.map(|chunk| chunk.bytes)));
        }

        if self.room.capacity() < READ_BUFFER_BYTES / 4 {
            self.room.reserve(READ_BUFFER_BYTES);
        }
        let read = ready!(poll_read_buf(Pin::new(&mut self.stream), cx, &mut self.room));
        let read = read.map_err(|error| {
            let cause = error.get_ref().and_then(|cause| cause.downcast_ref::<ReadError>());
            cause.map_or(StreamEnd::Lost, end)
        })?;
        Poll::Ready(Ok((read > 0).then(|| self.room.split().freeze())))
    }
}

impl Drop for RequestStream {
    fn drop(&mut self) {
        if !self.ended {
            // A server may stop an upload that it does not need (RFC 9114, section 4.1). This fails
            // if the client has just ended the stream.
            let _ = self.stream.stop(codes::NO_ERROR);
        }
    }
}

fn end(error: &ReadError) -> StreamEnd {
    if matches!(error, ReadError::Reset(_)) { StreamEnd::Reset } else { StreamEnd::Lost }
}

/// The remaining size of a DATA frame from which its datagrams are copied into one buffer.
const MIN_JOINED_BYTES: u64 = 4 << 10;
/// The size of the read buffer for large DATA frames.
const READ_BUFFER_BYTES: usize = 32 << 10;
