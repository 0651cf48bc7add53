//! How many streams a target allows over a connection: its first SETTINGS frame says so (RFC 9113,
//! section 3.4).

use std::cell::{Cell, RefCell};
use std::task::{Context, Poll, Waker};

/// What h2 returns as the limit before the target's settings have arrived. No target can send this value.
pub(super) const UNKNOWN_LIMIT: usize = usize::MAX - 1;

/// The stream limit of a target, once it is known.
#[derive(Default)]
pub(super) struct PeerSettings {
    /// How often anything was read from the target.
    reads: Cell<u64>,
    max_streams: Cell<Option<usize>>,
    closed: Cell<bool>,
    waiting: RefCell<Vec<Waker>>,
}

impl PeerSettings {
    /// Something was read from the target.
    pub(super) fn read(&self) {
        self.reads.set(self.reads.get().wrapping_add(1));
    }

    /// Ready once the limit is known or the connection is closed.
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

    /// The target allows this many streams.
    pub(super) fn set_max_streams(&self, limit: usize) {
        if self.max_streams.replace(Some(limit)).is_none() {
            self.wake();
        }
    }

    /// The connection carries no new streams: nothing waits for its limit any more.
    pub(super) fn close(&self) {
        self.closed.set(true);
        self.wake();
    }

    /// How many streams the target allows; `None` before its settings were read.
    pub(super) fn max_streams(&self) -> Option<usize> {
        self.max_streams.get()
    }

    /// How often anything was read from the target.
    pub(super) fn reads(&self) -> u64 {
        self.reads.get()
    }

    fn wake(&self) {
        self.waiting.take().into_iter().for_each(Waker::wake);
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use super::*;

    #[tokio::test]
    async fn all_who_wait_are_woken_when_the_limit_is_known() {
        let settings = PeerSettings::default();
        let wait = || poll_fn(|cx| settings.poll(cx));
        tokio::join!(wait(), wait(), async { settings.set_max_streams(7) });
        assert_eq!(settings.max_streams(), Some(7));
    }

    #[tokio::test]
    async fn a_closed_connection_has_no_limit_to_wait_for() {
        let settings = PeerSettings::default();
        assert!(poll_fn(|cx| Poll::Ready(settings.poll(cx).is_pending())).await);
        settings.close();
        poll_fn(|cx| settings.poll(cx)).await;
        assert_eq!(settings.max_streams(), None);
    }
}
