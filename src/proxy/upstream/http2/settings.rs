//! Tracks a connection's stream limit, which the target announces in its first SETTINGS frame (RFC
//! 9113, section 3.4).

use std::cell::{Cell, RefCell};
use std::task::{Context, Poll, Waker};

/// The limit that h2 reports until the target's settings arrive. No target can send this value.
pub(super) const UNKNOWN_LIMIT: usize = usize::MAX - 1;

/// The stream limit of a target, once it is known.
#[derive(Default)]
pub(super) struct PeerSettings {
    /// The number of reads that have returned data.
    reads: Cell<u64>,
    max_streams: Cell<Option<usize>>,
    closed: Cell<bool>,
    waiting: RefCell<Vec<Waker>>,
}

impl PeerSettings {
    /// Counts a read that has returned data.
    pub(super) fn read(&self) {
        self.reads.set(self.reads.get().wrapping_add(1));
    }

    /// Returns `Ready` once the stream limit is known or the connection is closed.
    pub(super) fn poll(&self, cx: &mut Context<'_>) -> Poll<()> {
        if self.max_streams.get().is_some() || self.closed.get() {
            return Poll::Ready(());
        }

        let mut waiting = self.waiting.borrow_mut();
        if !waiting.iter().any(|it| it.will_wake(cx.waker())) {
            waiting.push(cx.waker().clone());
        }
        Poll::Pending
    }

    pub(super) fn set_max_streams(&self, limit: usize) {
        if self.max_streams.replace(Some(limit)).is_none() {
            self.wake();
        }
    }

    /// Marks the connection as closed to new streams, and wakes the tasks that wait for its limit.
    pub(super) fn close(&self) {
        self.closed.set(true);
        self.wake();
    }

    /// How many streams the target allows; `None` before its settings were read.
    pub(super) fn max_streams(&self) -> Option<usize> {
        self.max_streams.get()
    }

    pub(super) fn reads(&self) -> u64 {
        self.reads.get()
    }

    fn wake(&self) {
        for waker in self.waiting.take() {
            waker.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use super::*;

    #[tokio::test]
    async fn settings_frame_wakes_all_waiters() {
        let settings = PeerSettings::default();
        let wait = || poll_fn(|cx| settings.poll(cx));
        tokio::join!(wait(), wait(), async { settings.set_max_streams(7) });
        assert_eq!(settings.max_streams(), Some(7));
    }

    #[tokio::test]
    async fn closing_connection_ends_wait_for_settings() {
        let settings = PeerSettings::default();
        assert!(poll_fn(|cx| Poll::Ready(settings.poll(cx).is_pending())).await);
        settings.close();
        poll_fn(|cx| settings.poll(cx)).await;
        assert_eq!(settings.max_streams(), None);
    }
}
