//! Copies a request body for a mirror while the body is forwarded to its target.
//!
//! Invariant: the body never waits for its copy. The copy is abandoned if there is no memory for
//! it.

use std::sync::Arc;

use bytes::Bytes;
use http_body::{Body, Frame};
use tokio::sync::oneshot::{Receiver, Sender, channel};
use tradewind_telemetry::counters::mirror::MirrorResult;

use crate::transport::bodies::replay::Replay;
use crate::transport::buffers::{BufferReservation, Buffers};

/// A copy of a request body that is still being received.
pub(crate) struct BodyCopy {
    kept: Replay,
    held: BufferReservation,
    result: Sender<Result<Replay, MirrorResult>>,
}

/// Receives the complete copy, or the reason for its failure. The channel closes if the body is too
/// large or breaks off.
pub(crate) type CopiedBody = Receiver<Result<Replay, MirrorResult>>;

impl BodyCopy {
    /// Begins to copy a body of at most `limit` bytes.
    pub(crate) fn of(
        body: &impl Body,
        limit: u64,
        buffers: &Arc<Buffers>,
    ) -> Result<(BodyCopy, CopiedBody), MirrorResult> {
        if body.size_hint().lower() > limit {
            return Err(MirrorResult::Body);
        }

        let held = buffers.hold_for_long(0).ok_or(MirrorResult::Busy)?;
        let kept = Replay::up_to(body, usize::try_from(limit).unwrap_or(usize::MAX));
        let (result, copied) = channel();
        Ok((BodyCopy { kept, held, result }, copied))
    }

    /// Adds a frame to the copy. Returns `None` if the copy is abandoned.
    pub(crate) fn add(mut self, frame: &Frame<Bytes>) -> Option<BodyCopy> {
        if !self.kept.add(frame) || self.result.is_closed() {
            return None;
        }

        if !self.held.grow_for_long(self.kept.take_growth()) {
            // Ignore a send error, which means that the mirror has stopped waiting.
            drop(self.result.send(Err(MirrorResult::Busy)));
            return None;
        }
        Some(self)
    }

    /// Delivers the copy after the body has ended.
    pub(crate) fn complete(mut self) {
        self.kept.keep::<()>(&None);
        drop(self.result.send(Ok(self.kept.holding(self.held))));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_mirror_leaves_memory_for_other_mirrors() {
        let node = Buffers::of(2 << 20);
        let [slow, other] = [(); 2].map(|()| Arc::new(node.for_holder()));
        let data = Bytes::from(vec![0; 10_000]);
        let copy = |buffers: &Arc<Buffers>| {
            let body = http_body_util::Full::new(data.clone());
            let (copy, result) = BodyCopy::of(&body, 1 << 20, buffers).ok()?;
            Some((copy.add(&Frame::data(data.clone()))?, result))
        };
        let stuck: Vec<_> = std::iter::from_fn(|| copy(&slow)).collect();
        assert!(stuck.len() > 30 && copy(&other).is_some());
    }
}
