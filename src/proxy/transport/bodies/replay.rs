//! The sent part of a request's body, kept so that it can be sent again.
//!
//! The size is bounded. The first large pieces share the memory into which they were read. All others
//! are copied, because each would keep a whole read buffer allocated.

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
    /// The small pieces that follow `pieces`.
    joined: Vec<u8>,
    bytes: usize,
    /// The memory of all pieces that were added to `pieces`.
    allocated: usize,
    /// The sum of the results of `take_growth`.
    reported: usize,
    trailers: Option<HeaderMap>,
    /// Whether the replay includes the end of the body.
    whole: bool,
    /// Whether the length of the body was announced.
    measured: bool,
    /// The maximum number of bytes to keep.
    most: usize,
    /// The reservations for the kept bytes in the memory budget for buffered bodies.
    held: Vec<Arc<BufferReservation>>,
}

impl Replay {
    /// Creates an empty replay for a body of which nothing was sent yet.
    pub(crate) fn of(body: &impl Body) -> Replay {
        Replay {
            pieces: VecDeque::new(),
            joined: Vec::new(),
            bytes: 0,
            allocated: 0,
            reported: 0,
            trailers: None,
            whole: false,
            measured: body.size_hint().exact().is_some(),
            most: BYTES_MAX,
            held: Vec::new(),
        }
    }

    /// Creates an empty replay that keeps up to `most` bytes of `body`.
    pub(crate) fn up_to(body: &impl Body, most: usize) -> Replay {
        Replay { most, ..Replay::of(body) }
    }

    /// Attaches a memory reservation, which is released with the last clone of the replay.
    pub(crate) fn holding(mut self, held: BufferReservation) -> Replay {
        self.held.push(Arc::new(held));
        self
    }

    /// Adds the next frame. Returns false if the replay now exceeds its limit, or the body has
    /// failed.
    pub(crate) fn keep<E>(&mut self, frame: &Option<Result<Frame<Bytes>, E>>) -> bool {
        match frame {
            None => self.end(),
            Some(Err(_)) => return false,
            Some(Ok(frame)) => return self.add(frame),
        }
        self.bytes <= self.most
    }

    /// Adds the data or the trailers of a frame. Returns false if the replay now exceeds its limit.
    pub(crate) fn add(&mut self, frame: &Frame<Bytes>) -> bool {
        if let Some(trailers) = frame.trailers_ref() {
            self.trailers = Some(trailers.clone());
            self.end();
        }
        if let Some(data) = frame.data_ref() {
            self.add_data(data);
        }
        self.bytes <= self.most
    }

    fn end(&mut self) {
        self.whole = true;
        // Finish the last piece, so that the clones of a complete body share it.
        self.finish_joined();
    }

    fn add_data(&mut self, data: &Bytes) {
        self.bytes += data.len();
        if data.len() >= MIN_SHARED_BYTES {
            self.finish_joined();
            if self.bytes <= BYTES_MAX {
                self.push(data.clone(), data.len() * READ_BUFFER_FACTOR);
            } else {
                self.push(Bytes::copy_from_slice(data), data.len());
            }
            return;
        }

        if self.joined.len() + data.len() > MAX_JOINED_BYTES {
            self.finish_joined();
        }
        self.joined.extend_from_slice(data);
    }

    /// Turns the joined small pieces into one piece without spare capacity.
    fn finish_joined(&mut self) {
        if self.joined.is_empty() {
            return;
        }

        let piece = std::mem::take(&mut self.joined).into_boxed_slice();
        let allocated = piece.len();
        self.push(piece.into(), allocated);
    }

    fn push(&mut self, piece: Bytes, allocated: usize) {
        self.allocated += allocated + PIECE_OVERHEAD;
        self.pieces.push_back(piece);
    }

    /// Returns by how many bytes the replay's memory has grown since the last call. This is the
    /// amount to charge to a budget.
    pub(crate) fn take_growth(&mut self) -> usize {
        let growth = (self.allocated + self.joined.capacity()).saturating_sub(self.reported);
        self.reported += growth;
        growth
    }

    /// Appends the rest of an earlier replay.
    pub(crate) fn append(&mut self, mut rest: Replay) {
        self.finish_joined();
        self.pieces.append(&mut rest.pieces);
        self.joined = rest.joined;
        self.bytes += rest.bytes;
        self.held.append(&mut rest.held);
        self.trailers = self.trailers.take().or(rest.trailers);
        self.whole |= rest.whole;
    }

    /// The next frame to be sent again.
    pub(crate) fn next(&mut self) -> Option<Frame<Bytes>> {
        self.finish_joined();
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
        self.bytes == 0 && self.trailers.is_none()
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

/// Prepares a piece of a response for being kept on its own, and returns the memory that it then
/// takes. A large piece fills its read buffer, or shares it with the next ones.
pub(crate) fn detach(data: &mut Bytes) -> usize {
    if data.len() < MIN_SHARED_BYTES {
        *data = Bytes::copy_from_slice(data);
    }
    data.len() + PIECE_OVERHEAD
}

/// The default size limit of a replay. It equals the amount that h2 may buffer for a target that
/// reads nothing.
pub(crate) const BYTES_MAX: usize = 64 << 10;

/// The size from which a piece is kept without copying it. It is half of hyper's smallest read
/// buffer.
const MIN_SHARED_BYTES: usize = 4 << 10;
/// The most bytes that are joined into one piece. It is the payload of one HTTP/2 frame (RFC 9113,
/// section 4.2).
const MAX_JOINED_BYTES: usize = 16 << 10;
/// The memory that a shared piece keeps allocated, as a multiple of its length. `Bytes` does not
/// tell the size of its buffer, but hyper makes each buffer up to twice as large as recent reads.
const READ_BUFFER_FACTOR: usize = 2;
/// The memory that each kept piece takes in addition to its data.
const PIECE_OVERHEAD: usize = 128;

#[cfg(test)]
mod tests {

    use http_body_util::Full;

    use super::*;
    use crate::transport::buffers::Buffers;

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
    fn only_large_pieces_keep_their_read_buffer() {
        for (length, is_copied) in [(MIN_SHARED_BYTES - 1, true), (MIN_SHARED_BYTES, false)] {
            let buffer = Bytes::from(vec![0; 2 * MIN_SHARED_BYTES]);
            let mut replay = Replay::of(&Full::new(Bytes::new()));

            assert!(replay.keep::<!>(&Some(Ok(Frame::data(buffer.slice(..length))))));

            assert_eq!(buffer.is_unique(), is_copied);
            assert_eq!(
                replay.take_growth(),
                if is_copied { length } else { buffer.len() + PIECE_OVERHEAD }
            );
        }
    }

    #[test]
    fn small_pieces_are_charged_about_their_size() {
        let (mut replay, mut charged) = (Replay::up_to(&Full::new(Bytes::new()), 1 << 20), 0);

        for _ in 0..20_000 {
            assert!(replay.keep(&data(vec![0; 50])));
            charged += replay.take_growth();
        }

        assert!((1_000_000..1_050_000).contains(&charged), "{charged}");
    }

    #[test]
    fn large_body_is_charged_little_more_than_its_size() {
        let mut replay = Replay::up_to(&Full::new(Bytes::new()), 1 << 20);

        assert!((0..64).all(|_| replay.keep(&data(vec![0; 16 << 10]))));

        assert_eq!(replay.take_growth(), (1 << 20) + BYTES_MAX + 64 * PIECE_OVERHEAD);
    }

    #[test]
    fn mixed_pieces_replay_in_order() {
        let (mut first, mut expected) = (Replay::of(&Full::new(Bytes::new())), Vec::new());
        for (number, length) in
            (0..).zip([1, 0, 5_000, 4_000, 4_000, 4_000, 4_000, 4_000, 9_000, 2])
        {
            assert!(first.keep(&data(vec![number; length])));
            expected.extend(vec![number; length]);
        }

        let mut second = Replay::of(&Full::new(Bytes::new()));
        assert!(second.keep(&first.next().map(Ok::<_, !>)) && !second.is_empty());
        second.append(first);

        assert!(all(second).0 == expected);
    }

    #[test]
    fn appended_rest_stays_charged() {
        let buffers = Arc::new(Buffers::of(10));
        let empty = || Replay::of(&Full::new(Bytes::new()));
        let mut sent = empty();

        sent.append(empty().holding(buffers.hold(10).unwrap()));

        assert!(buffers.hold(1).is_none());
        drop(sent);
        assert!(buffers.hold(1).is_some());
    }

    #[test]
    fn replay_buffer_is_bounded() {
        let empty = || Replay::of(&Full::new(Bytes::new()));
        let mut large = empty();
        assert!(large.keep(&data(vec![0; BYTES_MAX])) && !large.keep(&data(vec![0])));
        let mut many = empty();
        assert!((0..BYTES_MAX).all(|_| many.keep(&data(vec![0]))) && !many.keep(&data(vec![0])));
        assert!(!empty().keep(&Some(Err::<Frame<Bytes>, _>("failed"))));
    }
}
