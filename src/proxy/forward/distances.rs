//! Measures the round-trip time to the targets of a latency-balanced rule while it has traffic.
//!
//! Each measurement opens and closes a connection that carries no request, and no request waits for
//! it. For a target in another region's network, a relay of that region is measured instead.

use std::time::Duration;

use tokio::task::spawn_local;
use tokio::time::timeout;

use crate::exchange::worker::Worker;
use crate::routes::active::Upstream;

/// Measures the round trip to a target in the background.
pub(crate) fn measure_distance(worker: &Worker, upstream: &Upstream) {
    let known = upstream.known.clone();
    let mut endpoint = known.endpoint.clone();
    if let Some(region) = worker.relaying.remote_region(&endpoint.address) {
        let relays = worker.relaying.relays.load();
        let Some(&relay) = relays.in_order(region, worker.turn).first() else { return };
        endpoint = relay.endpoint.clone();
    }

    let pool = worker.pool.clone();
    let clock = worker.clock;
    spawn_local(async move {
        // A failed connection leaves the estimate unchanged.
        if let Ok(Ok(rtt)) = timeout(CONNECT_TIMEOUT, pool.reach(&endpoint)).await {
            known.cell.observe_connect(rtt, clock.now());
        }
    });
}

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
