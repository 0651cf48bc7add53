//! Tracks the limits that h2 applies to the whole life of a connection. At such a limit h2 would
//! close the connection with all its streams, so the connection is replaced gracefully at half of
//! the limit.

use std::cell::Cell;
use std::time::Duration;

use h2::Reason;

/// How many locally reset streams h2 remembers, and for how long. h2 treats each late frame of a
/// forgotten stream as an error.
pub(crate) const REMEMBERED_RESETS: (usize, Duration) = (512, Duration::from_secs(5));

/// h2's limit of DATA frames that are empty and not the last of their stream.
pub(super) const MAX_EMPTY_FRAMES: usize = 100;
/// How many small DATA frames of cancelled streams fit into the smallest budget that h2 has for small
/// frames, which is 16 MiB. h2 discards such frames, but does not return their share.
pub(super) const MAX_LATE_FRAMES: usize = 65_536;
/// The highest stream id (RFC 9113, section 5.1.1).
const MAX_STREAM: u32 = (1 << 31) - 1;

/// Counts how much of h2's lifetime limits a connection has used.
#[derive(Clone, Default)]
pub(crate) struct LifetimeUsage {
    /// The limit of stream errors with which h2 must be configured. A limit is needed because h2
    /// queues a reset for each error, even if the peer reads nothing.
    pub(crate) max_errors: usize,
    errors: Cell<usize>,
    empty_frames: Cell<usize>,
    late_frames: Cell<usize>,
    is_worn: Cell<bool>,
}

impl LifetimeUsage {
    pub(super) fn new(is_of_client: bool) -> LifetimeUsage {
        LifetimeUsage {
            max_errors: if is_of_client { 1_024 } else { 65_536 },
            ..LifetimeUsage::default()
        }
    }

    /// Whether new streams should use another connection.
    pub(crate) fn is_worn(&self) -> bool {
        self.is_worn.get()
    }

    /// Continues the counts of `earlier`.
    pub(super) fn restore(&self, earlier: &LifetimeUsage) {
        self.errors.swap(&earlier.errors);
        self.empty_frames.swap(&earlier.empty_frames);
        self.late_frames.swap(&earlier.late_frames);
        self.is_worn.swap(&earlier.is_worn);
    }

    pub(super) fn sent_reset(&self, reason: Reason) {
        if ![Reason::NO_ERROR, Reason::CANCEL].contains(&reason) {
            self.count(&self.errors, self.max_errors);
        }
    }

    pub(super) fn received_empty_frame(&self) {
        self.count(&self.empty_frames, MAX_EMPTY_FRAMES);
    }

    pub(super) fn received_late_frame(&self) {
        self.count(&self.late_frames, MAX_LATE_FRAMES);
    }

    pub(super) fn opened(&self, stream: u32) {
        self.is_worn.update(|is_worn| is_worn || stream > MAX_STREAM / 2);
    }

    fn count(&self, counter: &Cell<usize>, limit: usize) {
        counter.update(|count| count + 1);
        self.is_worn.update(|is_worn| is_worn || counter.get() > limit / 2);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connection_is_retired_before_reaching_h2_error_limits() {
        let worn_after = |step: fn(&LifetimeUsage)| {
            let usage = LifetimeUsage::new(true);
            (1..5_000).find(|_| {
                step(&usage);
                usage.is_worn()
            })
        };
        assert_eq!(worn_after(|usage| usage.sent_reset(Reason::STREAM_CLOSED)), Some(513));
        assert_eq!(worn_after(LifetimeUsage::received_empty_frame), Some(51));
        assert_eq!(worn_after(|usage| usage.opened(MAX_STREAM - 1_000)), Some(1));
        assert_eq!(worn_after(|usage| usage.sent_reset(Reason::CANCEL)), None);
    }
}
