//! A request's wait in its rule's queue, and the slot that it holds afterwards.

use tokio::time::Instant;

use super::RequestRecorder;
use crate::exchange::queue_place::QueuePlace;

/// Adds its lifetime to the request's time in queues, even if the client leaves meanwhile.
pub(crate) struct QueueTimer<'r> {
    recorder: &'r RequestRecorder,
    since: Instant,
}

impl RequestRecorder {
    pub(crate) fn time_queue(&self) -> QueueTimer<'_> {
        QueueTimer { recorder: self, since: Instant::now() }
    }

    /// Keeps the slot until the request ends, is given up or moves to another rule.
    pub(crate) fn keep_slot(&self, place: QueuePlace) {
        self.slot.replace(Some(Box::new(place)));
    }

    /// Passes the request's slot on, if it has one.
    #[inline]
    pub(crate) fn leave_queue(&self) {
        self.slot.take();
    }

    #[inline]
    pub(super) fn set_placed(&self, is_placed: bool) {
        if let Some(slot) = &*self.slot.borrow() {
            slot.set_placed(is_placed);
        }
    }
}

impl Drop for QueueTimer<'_> {
    fn drop(&mut self) {
        *self.recorder.record.borrow_mut().queued.get_or_insert_default() += self.since.elapsed();
    }
}
