//! Admits a new connection within `--max-connections` and the limit of open files.

use std::time::Duration;

use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;

use crate::exchange::worker::Worker;
use crate::transport::half_closed::Limit;

/// How long to wait for an evicted tunnel to release its permit. The tunnel's task may run on a
/// busy thread.
const RELEASE_TIMEOUT: Duration = Duration::from_millis(250);

/// Acquires the permit for a new connection. Returns `None` if the node is full and cannot close
/// another connection to make room.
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
