//! The sent part of a request's body, kept so that it can be sent again.
//!
//! The size is bounded, and nothing is copied: the pieces share the memory into which they were read.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use http::header::HeaderMap;
use http_body::{Body, Frame};

use crate::transport::buffers::BufferReservation;

/// The beginning of a body, or the whole body.
#[derive(Clone)]
pub(crate) struct Replay {
    pieces: VecDeque<Bytes>,
    bytes: usize,
    trailers: Option<HeaderMap>,
    /// Whether the replay includes the end of the body.
    whole: bool,
    /// Whether the length of the body was announced.
    measured: bool,
    /// The maximum number of bytes to keep.
    most: usize,
    /// The reservation for the kept bytes in the memory budget for buffered bodies.
    _held: Option<Arc<BufferReservation>>,
}

impl Replay {
    /// Creates an empty replay for a body of which nothing was sent yet.
    pub(crate) fn of(body: &impl Body) -> Replay {
        Replay {
            pieces: VecDeque::new(),
            bytes: 0,
            trailers: None,
            whole: false,
            measured: body.size_hint().exact().is_some(),
            most: BYTES_MAX,
            _held: None,
        }
    }

    /// Creates an empty replay that keeps up to `most` bytes of `body`.
    pub(crate) fn up_to(body: &impl Body, most: usize) -> Replay {
        Replay { most, ..Replay::of(body) }
    }

    /// Attaches a memory reservation, which is released with the last clone of the replay.
    pub(crate) fn holding(self, held: BufferReservation) -> Replay {
        Replay { _held: Some(Arc::new(held)), ..self }
    }

    /// Adds the next frame. Returns false if the replay now exceeds its limits, or the body has
    /// failed.
    pub(crate) fn keep<E>(&mut self, frame: &Option<Result<Frame<Bytes>, E>>) -> bool {
        match frame {
            None => self.whole = true,
            Some(Err(_)) => return false,
            Some(Ok(frame)) => match (frame.data_ref(), frame.trailers_ref()) {
                (Some(data), _) => {
                    self.bytes += data.len();
                    self.pieces.push_back(data.clone());
                }
                (_, Some(trailers)) => {
                    self.trailers = Some(trailers.clone());
                    self.whole = true;
                }
                _ => {}
            },
        }

        self.bytes <= self.most && self.pieces.len() <= PIECES_MAX + self.most / PIECE_MIN
    }

    /// Appends the rest of an earlier replay.
    pub(crate) fn append(&mut self, mut rest: Replay) {
        self.pieces.append(&mut rest.pieces);
        self.bytes += rest.bytes;
        self.trailers = self.trailers.take().or(rest.trailers);
        self.whole |= rest.whole;
    }

    /// The next frame to be sent again.
    pub(crate) fn next(&mut self) -> Option<Frame<Bytes>> {
        match self.pieces.pop_front() {
            Some(data) => {
                self.bytes -= data.len();
                Some(Frame::data(data))
            }
            None => self.trailers.take().map(Frame::trailers),
        }
    }

    /// The number of kept bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.pieces.is_empty() && self.trailers.is_none()
    }

    /// Whether the body ends with this replay.
    pub(crate) fn is_complete(&self) -> bool {
        self.whole
    }

    /// Returns the number of bytes to send again, or `None` if the body has to be sent without a
    /// length.
    ///
    /// A body has a length if one was announced, or if the body is complete and has no trailers.
    pub(crate) fn measured(&self) -> Option<u64> {
        let is_known = self.whole && self.trailers.is_none();
        (self.measured || is_known).then_some(self.bytes as u64)
    }
}

/// The default size limit of a replay. It equals the amount that h2 may buffer for a target that
/// reads nothing.
pub(crate) const BYTES_MAX: usize = 64 << 10;
/// The memory that each kept piece takes in addition to its data.
pub(crate) const PIECE_OVERHEAD: usize = 128;

/// How many pieces any replay may keep, before the allowance for its size (see `PIECE_MIN`). The
/// number is limited because each piece has a memory overhead.
const PIECES_MAX: usize = 1 << 10;
/// The smallest average piece size that a large replay allows for, in bytes. A replay keeps at most
/// `PIECES_MAX + most / PIECE_MIN` pieces, where `most` is its size limit.
const PIECE_MIN: usize = 1 << 10;

#[cfg(test)]
mod tests {

    use http_body_util::Full;

    use super::*;

    type Sent = Option<Result<Frame<Bytes>, !>>;

    fn data(bytes: Vec<u8>) -> Sent {
        Some(Ok(Frame::data(Bytes::from(bytes))))
    }

    fn all(mut replay: Replay) -> (Vec<u8>, Option<HeaderMap>) {
        let (mut bytes, mut trailers) = (Vec::new(), None);
        while let Some(frame) = replay.next() {
            match frame.into_data() {
                Ok(data) => bytes.extend_from_slice(&data),
                Err(frame) => trailers = frame.into_trailers().ok(),
            }
        }
        assert!(replay.is_empty());
        (bytes, trailers)
    }

    #[test]
    fn body_replays_intact_after_two_refusals() {
        let mut first = Replay::of(&Full::new(Bytes::from_static(b"abcd")));
        let trailers = HeaderMap::from_iter([(http::header::ETAG, "x".parse().unwrap())]);
        assert!(first.keep(&data(b"ab".to_vec())) && first.keep(&data(b"cd".to_vec())));
        assert!(first.keep::<!>(&Some(Ok(Frame::trailers(trailers.clone())))));
        assert_eq!(first.measured(), Some(4));
        let mut second = Replay::of(&Full::new(Bytes::from_static(b"abcd")));
        assert!(second.keep(&first.next().map(Ok::<_, !>)));
        assert!(!second.is_complete());
        second.append(first);
        assert!(second.is_complete() && second.measured() == Some(4));
        assert_eq!(all(second), (b"abcd".to_vec(), Some(trailers)));
    }

    #[test]
    fn replay_buffer_is_bounded() {
        let empty = || Replay::of(&Full::new(Bytes::new()));
        let mut large = empty();
        assert!(large.keep(&data(vec![0; BYTES_MAX])) && !large.keep(&data(vec![0])));
        let mut many = empty();
        assert!(
            (0..PIECES_MAX + BYTES_MAX / PIECE_MIN).all(|_| many.keep(&data(vec![0])))
                && !many.keep(&data(vec![0]))
        );
        assert!(!empty().keep(&Some(Err::<Frame<Bytes>, _>("failed"))));
    }
}
