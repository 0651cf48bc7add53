//! Asks neighbours how full the buckets of shared rate limits are, and copies these levels.
//!
//! A node normally learns from usage reports what clients have consumed at other nodes. A new
//! process, or a node without an orchestrator, may have missed reports, and so asks a few random
//! neighbours for their levels. A level only ever raises a bucket's usage, so applying it twice is
//! harmless.

use std::time::Duration;

use rand::seq::IndexedRandom;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tradewind_model::rule::rate_limit::REPORT_DELAY_MAX;
use tradewind_platform::ticks;

use super::client::PeerClient;
use crate::blocking::run_blocking;
use crate::traffic::shared_limits::NodeSharedLimits;

const NEIGHBOUR_POLL_INTERVAL: Duration = Duration::from_millis(100);
const STREAM_POLL_INTERVAL: Duration = Duration::from_secs(1);
const SECOND_COPY_DELAY: Duration = Duration::from_secs(5);
const COPY_INTERVAL: Duration = Duration::from_secs(30);
/// The number of neighbours to ask for bucket levels. At least one of them should be old enough to
/// know the levels, even when the fleet has just doubled.
const NEIGHBOURS_ASKED: usize = 3;

/// Copies the bucket levels as soon as the node has neighbours, and again whenever it has been
/// without an orchestrator. This also recovers reports that the node missed before it noticed the
/// outage.
pub(crate) async fn run(
    limits: NodeSharedLimits,
    peers: PeerClient,
    mut ended: watch::Receiver<bool>,
) {
    let copying = async {
        // Wait for the first neighbours, and copy their levels.
        let begun = Instant::now();
        while limits.view.load().neighbours.is_empty() {
            // Poll less often after a while, because a node may never get neighbours.
            let is_new = begun.elapsed() < SECOND_COPY_DELAY;
            ticks::sleep(if is_new { NEIGHBOUR_POLL_INTERVAL } else { STREAM_POLL_INTERVAL }).await;
        }
        copy(&limits, &peers, Duration::ZERO).await;

        // Copy once more soon, because the first neighbours may have been new or unreachable. After
        // that, copy only after an outage.
        let mut may_have_missed = true;
        let mut earliest = Instant::now() + SECOND_COPY_DELAY;
        loop {
            ticks::sleep(STREAM_POLL_INTERVAL).await;
            may_have_missed |= !limits.follows();
            if may_have_missed && Instant::now() >= earliest {
                // Apply the levels with a delay. They may include reports that are still on their
                // way here, which would be counted twice if they arrived afterwards.
                copy(&limits, &peers, REPORT_DELAY_MAX).await;
                may_have_missed = false;
                earliest = Instant::now() + COPY_INTERVAL;
            }
        }
    };

    tokio::select! {
        () = copying => {}
        _ = ended.wait_for(|ended| *ended) => {}
    }
}

/// Asks some neighbours for their levels, and applies each response after this delay.
async fn copy(limits: &NodeSharedLimits, peers: &PeerClient, delay: Duration) {
    let mut calls = JoinSet::new();
    for neighbour in limits.view.load().neighbours.sample(&mut rand::rng(), NEIGHBOURS_ASKED) {
        let address = neighbour.card.address;
        let limits = limits.clone();
        let peers = peers.clone();
        calls.spawn(async move {
            // The neighbour may be down.
            let Ok(mut levels) = peers.bucket_levels(address).await else { return };
            levels.retain(|level| level.is_shared);
            if !levels.is_empty() {
                tokio::time::sleep(delay).await;
                run_blocking(|| limits.limiter.restore(&levels, delay, limits.clock.now()));
            }
        });
    }

    while calls.join_next().await.is_some() {}
}
