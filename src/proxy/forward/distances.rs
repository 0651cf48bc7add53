//! Measures the distance to the targets of a rule that chooses by latency, while it has traffic.
//!
//! A connection is opened and closed again; it carries no request, and no request waits for it. A
//! target in another region's network is as far as a relay of that region.

use std::time::Duration;

use tokio::task::spawn_local;
use tokio::time::timeout;

use crate::exchange::worker::Worker;
use crate::routes::active::Upstream;

/// Begins to measure the round trip to a target.
pub(crate) fn measure_distance(worker: &Worker, upstream: &Upstream) {
    let known = upstream.known.clone();
    let mut endpoint = known.endpoint.clone();
    if let Some(region) = worker.relaying.elsewhere(&endpoint.address) {
        let relays = worker.relaying.relays.load();
        let Some(&relay) = relays.in_order(region, worker.turn).first() else { return };
        endpoint = relay.endpoint.clone();
    }
    let (pool, clock) = (worker.pool.clone(), worker.clock);
    spawn_local(async move {
        // Without a connection the estimate stays as it is.
        if let Ok(Ok(rtt)) = timeout(CONNECT_TIMEOUT, pool.reach(&endpoint)).await {
            known.cell.observe_connect(rtt, clock.now());
        }
    });
}

/// How long connecting may take for a measurement.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
