//! Admits a new connection within `--max-connections` and the limit of open files.

use std::time::Duration;

use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;

use crate::exchange::worker::Worker;
use crate::transport::displaceable::Limit;

/// How long to wait for a displaced request or tunnel to release its connection's permit.
const RELEASE_TIMEOUT: Duration = Duration::from_millis(50);
/// How many requests one new connection may displace. An HTTP/2 connection closes only with its last
/// request.
const MAX_DISPLACED: usize = 5;

/// Acquires the permit for a new connection. Returns `None` if the node is full and cannot close
/// another connection to make room.
pub(super) async fn admit(
    worker: &Worker,
    lacks_descriptors: bool,
) -> Option<OwnedSemaphorePermit> {
    let displaceable = &worker.shedding.displaceable;
    if lacks_descriptors && !worker.pool.close_idle() && !displaceable.end_one(Limit::Node) {
        return None;
    }
    if let Ok(permit) = worker.connections.clone().try_acquire_owned() {
        return Some(permit);
    }

    let thread = Limit::of_thread(&worker.connections);
    for round in 0..MAX_DISPLACED {
        if !displaceable.end_one(thread) && round == 0 {
            return None;
        }
        let released = timeout(RELEASE_TIMEOUT, worker.connections.clone().acquire_owned()).await;
        if let Ok(permit) = released {
            return permit.ok();
        }
    }
    None
}
