//! Tells from the end of a request whether the path to its target may be at fault.

use std::time::Duration;

use tokio::time::Instant;

use crate::transport::failure::Failure;

/// A request that is given up after this time may have waited for a connection that never came.
const MIN_WAIT: Duration = Duration::from_secs(1);

/// Calls its function if the path has failed, or if the request is given up. Clients that are less patient
/// than `timeouts.connect` would otherwise never get another path.
pub(super) struct PathWatch<F: Fn()> {
    avoid_path: F,
    begun: Instant,
    has_failed: Option<bool>,
}

impl<F: Fn()> PathWatch<F> {
    pub(super) fn begin(avoid_path: F) -> PathWatch<F> {
        PathWatch { avoid_path, begun: Instant::now(), has_failed: None }
    }

    pub(super) fn end(mut self, has_failed: bool) {
        self.has_failed = Some(has_failed);
    }
}

impl<F: Fn()> Drop for PathWatch<F> {
    fn drop(&mut self) {
        if self.has_failed.unwrap_or_else(|| self.begun.elapsed() >= MIN_WAIT) {
            (self.avoid_path)();
        }
    }
}

/// Whether another node might not have this failure.
pub(super) fn is_unreached(failure: Failure) -> bool {
    matches!(failure, Failure::ConnectRefused | Failure::ConnectTimeout | Failure::NameUnknown)
}
