//! Tracks whether the fleet document at this node has readers.
//!
//! The node keeps its view of the fleet current only while there are readers. The first reader
//! after a pause therefore waits for an update, as does any reader that arrives during that update.

use std::sync::{Condvar, Mutex, MutexGuard};
use std::time::Duration;

use tokio::sync::Notify;
use tradewind_model::lock::Locked;
use tradewind_model::moment::Moment;

/// Connects the threads that serve the document with the task that updates it.
#[derive(Default)]
pub(super) struct Readers {
    state: Mutex<State>,
    wanted: Notify,
    updated: Condvar,
}

#[derive(Default)]
struct State {
    last_read: Option<Moment>,
    is_outdated: bool,
}

impl Readers {
    /// Notes a reader, and blocks its thread until the view is current or `timeout` has passed.
    pub(super) fn wait_until_current(&self, now: Moment, timeout: Duration) {
        let mut state = self.state();
        if !state.is_read(now) {
            state.is_outdated = true;
            self.wanted.notify_one();
        }
        state.last_read = Some(now);
        drop(self.updated.wait_timeout_while(state, timeout, |state| state.is_outdated));
    }

    /// Whether the document was read a short time ago.
    pub(super) fn are_present(&self, now: Moment) -> bool {
        self.state().is_read(now)
    }

    /// Waits until a reader needs an update at once.
    pub(super) async fn update_wanted(&self) {
        self.wanted.notified().await;
    }

    /// Wakes the waiting readers after an update, even a failed one.
    pub(super) fn note_update(&self) {
        self.state().is_outdated = false;
        self.updated.notify_all();
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.locked()
    }
}

impl State {
    fn is_read(&self, now: Moment) -> bool {
        self.last_read.is_some_and(|at| now.since(at) < READER_TIMEOUT)
    }
}

/// How long after its last request a reader is still considered present.
const READER_TIMEOUT: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[tokio::test]
    async fn only_first_reader_after_idle_period_waits_for_update() {
        let readers = Arc::new(Readers::default());
        let shared = readers.clone();
        let first = tokio::task::spawn_blocking(move || {
            shared.wait_until_current(Moment::START, Duration::from_mins(1));
            shared.state().is_outdated
        });
        readers.update_wanted().await;
        assert!(readers.are_present(Moment::START));
        readers.note_update();
        assert!(!first.await.unwrap());

        let soon = Moment::START + Duration::from_secs(9);
        readers.wait_until_current(soon, Duration::ZERO);
        assert!(!readers.state().is_outdated);
        // The view is never updated, so this returns because of the timeout.
        readers.wait_until_current(soon + READER_TIMEOUT, Duration::from_millis(1));
        assert!(readers.state().is_outdated);
    }
}
