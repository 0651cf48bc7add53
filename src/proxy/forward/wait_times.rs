//! Adds up how long a request has waited for targets and relays, which is not the node's overhead.

use std::time::Duration;

use tokio::time::Instant;

/// The time that a request has spent waiting, over all its sends.
#[derive(Clone, Copy)]
pub(super) struct WaitTimes {
    waited: Duration,
    unavailable: Duration,
    path_since: Instant,
}

impl WaitTimes {
    /// The times of a request that has `begun` at that moment.
    #[inline]
    pub(super) fn new(begun: Instant) -> WaitTimes {
        WaitTimes { waited: Duration::ZERO, unavailable: Duration::ZERO, path_since: begun }
    }

    /// The times of a hedged copy, which has `started` after its request had `begun`.
    pub(super) fn of_copy(begun: Instant, started: Instant) -> WaitTimes {
        WaitTimes { waited: started - begun, ..WaitTimes::new(started) }
    }

    /// The time spent waiting for targets and relays.
    #[inline]
    pub(super) fn waited(&self) -> Duration {
        self.waited
    }

    /// The part of `waited` in which no target was available or an overloaded one accepted nothing.
    /// It does not count as the latency of the target that responds.
    #[inline]
    pub(super) fn unavailable(&self) -> Duration {
        self.unavailable
    }

    /// When the request began to use its current path.
    pub(super) fn path_since(&self) -> Instant {
        self.path_since
    }

    #[inline]
    pub(super) fn add(&mut self, wait: Duration) {
        self.waited += wait;
    }

    /// Adds a wait that is not the latency of the target that responds.
    pub(super) fn add_unavailable(&mut self, wait: Duration) {
        self.waited += wait;
        self.unavailable += wait;
    }

    /// Records that no target has accepted the request in all its waits so far.
    pub(super) fn note_unavailable(&mut self) {
        self.unavailable = self.waited;
    }

    /// Records that no target has been available since the request has `begun`.
    pub(super) fn note_unavailable_since(&mut self, begun: Instant) {
        self.waited = begun.elapsed();
        self.note_unavailable();
    }

    /// Forgets the waits after an earlier response, for which the request had `waited` that long.
    pub(super) fn rewind(&mut self, waited: Duration) {
        self.waited = waited;
    }

    /// Restarts the path's clock, but only if the request has already waited. Otherwise the next
    /// path gets the request's whole time.
    pub(super) fn leave_path(&mut self) {
        if !self.waited.is_zero() {
            self.path_since = Instant::now();
        }
    }
}
