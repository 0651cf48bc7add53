//! Finds a place for a new connection within `--max-connections` and the limit of open files.

use std::time::Duration;

use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;

use crate::exchange::worker::Worker;
use crate::transport::half_closed::Limit;

/// How long the task of an ended tunnel may take to free its place. It may run on a busy thread.
const RELEASE_TIMEOUT: Duration = Duration::from_millis(250);

/// The permit for a connection; none if the node is full, and has nothing that it can close.
pub(super) async fn admit(
    worker: &Worker,
    lacks_descriptors: bool,
) -> Option<OwnedSemaphorePermit> {
    let has_descriptor = !lacks_descriptors || worker.pool.close_idle();
    if has_descriptor && let Ok(permit) = worker.connections.clone().try_acquire_owned() {
        return Some(permit);
    }

    if !worker.shedding.half_closed.end_one(Limit::Node) {
        return None;
    }
    timeout(RELEASE_TIMEOUT, worker.connections.clone().acquire_owned()).await.ok()?.ok()
}
