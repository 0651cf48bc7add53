//! The copy of a request body's sent part, from which a failed request is sent again.
//!
//! The beginning of every body is kept. More is kept only while a GOAWAY or a relay may still report
//! the stream as unprocessed, and it is charged to the node's budget for buffered bodies.

use std::sync::Arc;

use bytes::Bytes;
use http_body::{Body, Frame};

use crate::transport::bodies::body::{BodyError, RequestBody};
use crate::transport::bodies::replay::{self, Replay};
use crate::transport::buffers::{BufferReservation, Buffers};

/// The most that is kept of one body, in bytes. A GOAWAY crosses a stream within one round trip,
/// and TCP's default buffers allow less than this per round trip.
const MAX_BYTES: usize = 16 << 20;

/// The sent part of a body.
pub(super) struct SentCopy {
    replay: Replay,
    /// The budget for the part that exceeds the limits of `replay`.
    buffers: Option<Arc<Buffers>>,
    /// The reservation for that part, once there is one.
    excess: Option<BufferReservation>,
}

impl SentCopy {
    pub(super) fn of(body: &RequestBody, buffers: Option<&Arc<Buffers>>) -> SentCopy {
        let is_short = body.size_hint().upper().is_some_and(|it| it <= replay::BYTES_MAX as u64);
        let buffers = if is_short { None } else { buffers.cloned() };
        SentCopy { replay: Replay::of(body), buffers, excess: None }
    }

    /// Adds the next frame. Returns false if the copy has to be dropped. `is_being_read` tells
    /// whether the target has begun to read the body.
    pub(super) fn keep(
        &mut self,
        frame: &Option<Result<Frame<Bytes>, BodyError>>,
        is_being_read: impl FnOnce() -> bool,
    ) -> bool {
        let has_room = self.replay.keep(frame);
        let growth = self.replay.take_growth();
        if has_room {
            return true;
        }

        if matches!(frame, Some(Err(_))) || self.replay.bytes() > MAX_BYTES || is_being_read() {
            return false;
        }

        if self.excess.is_none() {
            self.excess = self.buffers.as_ref().and_then(|buffers| buffers.hold(0));
        }
        self.excess.as_mut().is_some_and(|it| it.grow_for_long(growth))
    }

    /// Returns the sent part. A large one is returned only if its stream `is_unread`.
    pub(super) fn into_replay(self, is_unread: bool) -> Option<Replay> {
        match self.excess {
            None => Some(self.replay),
            Some(excess) if is_unread => Some(self.replay.holding(excess)),
            Some(_) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;
    use tradewind_telemetry::clock::Clock;

    use super::*;
    use crate::transport::bodies::body::BodyProgress;

    const PIECE_BYTES: usize = 16 << 10;

    /// Returns how many bytes of a long body are kept before the copy is dropped.
    fn kept_bytes(budget: usize, is_being_read: bool) -> usize {
        let progress = BodyProgress::new(Clock::new(), Instant::now());
        let body = RequestBody::own(Bytes::from(vec![0; 2 * MAX_BYTES]), &progress);
        let mut copy = SentCopy::of(&body, Some(&Arc::new(Buffers::of(budget))));

        let piece = Some(Ok(Frame::data(Bytes::from(vec![0; PIECE_BYTES]))));
        (0..).take_while(|_| copy.keep(&piece, || is_being_read)).count() * PIECE_BYTES
    }

    #[test]
    fn retry_copy_of_unread_body_is_bounded() {
        assert_eq!(kept_bytes(100 * MAX_BYTES, false), MAX_BYTES);
    }

    #[test]
    fn retry_copy_uses_at_most_half_of_budget() {
        let budget = 1 << 20;

        let charged = kept_bytes(budget, false) - replay::BYTES_MAX;

        assert!((budget / 2 - 2 * PIECE_BYTES..=budget / 2).contains(&charged), "{charged}");
    }

    #[test]
    fn retry_copy_needs_no_budget_while_target_reads() {
        assert_eq!(kept_bytes(100 * MAX_BYTES, true), replay::BYTES_MAX);
    }
}
