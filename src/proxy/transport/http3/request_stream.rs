//! The receiving side of a request's stream, frame by frame. Ends the connection where the client violates
//! the protocol; what the frames say is up to the caller.

use std::future::Future;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};

use bytes::{Bytes, BytesMut};
use quinn::{Connection, ReadError, RecvStream, VarInt};
use tokio_util::io::poll_read_buf;

use super::codes;
use super::frames::{Frame, FrameDecoder, FrameError};

/// The frames that a client sends on one stream. Dropped before the end, it asks the client to send no
/// more.
pub(crate) struct RequestStream {
    stream: RecvStream,
    connection: Connection,
    decoder: FrameDecoder,
    /// Received, and not taken apart yet.
    unread: Bytes,
    /// Room for data of large frames.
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

    /// The next frame; none once the client has sent everything.
    pub(crate) fn poll_next(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Option<Frame>, StreamEnd>> {
        while !self.ended {
            match self.decoder.next(&mut self.unread) {
                Ok(None) => {}
                Ok(frame) => return Poll::Ready(Ok(frame)),
                Err(FrameError::TooLarge) => return Poll::Ready(Err(StreamEnd::TooLarge)),
                Err(FrameError::Unexpected) => {
                    return Poll::Ready(Err(self.violated(codes::FRAME_UNEXPECTED)));
                }
            }
            match ready!(self.poll_receive(cx)) {
                Ok(Some(received)) => self.unread = received,
                Ok(None) if !self.decoder.is_between() => {
                    return Poll::Ready(Err(self.violated(codes::FRAME_ERROR)));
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

    /// Skips received bytes without decoding them, and returns their number; none once the stream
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

    /// Ends the connection because of what the client has sent.
    pub(crate) fn violated(&mut self, code: VarInt) -> StreamEnd {
        self.ended = true;
        self.connection.close(code, b"");
        StreamEnd::Lost
    }

    /// Receives what there is. A large body is copied once, as each datagram would else be a piece of its
    /// own on the way to the target.
    fn poll_receive(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Bytes>, StreamEnd>> {
        if self.decoder.data_left() < LARGE {
            let chunk = pin!(self.stream.read_chunk(usize::MAX, true));
            let chunk = ready!(chunk.poll(cx)).map_err(|error| end(&error))?;
            return Poll::Ready(Ok(chunk.map(|chunk| chunk.bytes)));
        }
        if self.room.capacity() < ROOM / 4 {
            self.room.reserve(ROOM);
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
            // Fails where the client has just sent the end (RFC 9114, section 4.1).
            let _ = self.stream.stop(codes::NO_ERROR);
        }
    }
}

fn end(error: &ReadError) -> StreamEnd {
    if matches!(error, ReadError::Reset(_)) { StreamEnd::Reset } else { StreamEnd::Lost }
}

/// From this size on, data is copied together: some datagrams.
const LARGE: u64 = 4 << 10;
/// Bytes that are received at once.
const ROOM: usize = 32 << 10;
