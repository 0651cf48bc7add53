//! What h2 counts for the whole life of a connection, and ends it for with all its streams. A connection
//! that has used half of such a limit is replaced gracefully.

use std::cell::Cell;
use std::time::Duration;

use h2::Reason;

/// How many streams that this side has reset h2 remembers, and for how long. Each frame that is still on
/// its way for a forgotten one is an error.
pub(crate) const REMEMBERED_RESETS: (usize, Duration) = (512, Duration::from_secs(5));

/// h2's limit of DATA frames that are empty and not the last of their stream.
const MAX_EMPTY_FRAMES: usize = 100;
/// The highest number of a stream (RFC 9113, section 5.1.1).
const MAX_STREAM: u32 = (1 << 31) - 1;

/// The counts of one connection.
#[derive(Default)]
pub(crate) struct Wear {
    /// The stream errors that h2 must be configured to allow. It queues a reset for each one, also if the
    /// peer reads nothing.
    pub(crate) max_errors: usize,
    errors: Cell<usize>,
    empty_frames: Cell<usize>,
    is_worn: Cell<bool>,
}

impl Wear {
    pub(super) fn new(is_of_client: bool) -> Wear {
        Wear { max_errors: if is_of_client { 1_024 } else { 65_536 }, ..Wear::default() }
    }

    /// Whether new streams should use another connection.
    pub(crate) fn is_worn(&self) -> bool {
        self.is_worn.get()
    }

    pub(super) fn sent_reset(&self, reason: Reason) {
        if ![Reason::NO_ERROR, Reason::CANCEL].contains(&reason) {
            self.count(&self.errors, self.max_errors);
        }
    }

    pub(super) fn received_empty_frame(&self) {
        self.count(&self.empty_frames, MAX_EMPTY_FRAMES);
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
    fn errors_wear_a_connection_well_before_h2_ends_it_and_cancellations_never_do() {
        let worn_after = |step: fn(&Wear)| {
            let wear = Wear::new(true);
            (1..5_000).find(|_| {
                step(&wear);
                wear.is_worn()
            })
        };
        assert_eq!(worn_after(|wear| wear.sent_reset(Reason::STREAM_CLOSED)), Some(513));
        assert_eq!(worn_after(Wear::received_empty_frame), Some(51));
        assert_eq!(worn_after(|wear| wear.opened(MAX_STREAM - 1_000)), Some(1));
        assert_eq!(worn_after(|wear| wear.sent_reset(Reason::CANCEL)), None);
    }
}
