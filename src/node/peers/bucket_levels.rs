//! Copies from neighbours what clients have used of shared rate limits, where this node has missed reports.
//!
//! A level only ever raises a bucket, so the same level can be applied twice.

use std::time::Duration;

use rand::seq::IndexedRandom;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tradewind_model::rule::rate_limit::REPORT_DELAY_MAX;
use tradewind_platform::ticks;

use super::client::PeerClient;
use crate::blocking::run_blocking;
use crate::traffic::shared_limits::SharedLimits;

/// Copies the levels of shared limits from neighbours: as soon as a new process has neighbours, and again
/// when it may have missed reports because it had no orchestrator. That includes the seconds before it
/// notices that its orchestrator has frozen.
pub(crate) async fn run(limits: SharedLimits, peers: PeerClient, mut ended: watch::Receiver<bool>) {
    let copying = async {
        let begun = Instant::now();
        while limits.view.load().neighbours.is_empty() {
            // A node may stay alone.
            let is_new = begun.elapsed() < SECOND_COPY_DELAY;
            ticks::sleep(if is_new { NEIGHBOUR_POLL_INTERVAL } else { STREAM_POLL_INTERVAL }).await;
        }
        copy(&limits, &peers, Duration::ZERO).await;
        // The first neighbours may have been new themselves, or unreachable.
        let mut may_have_missed = true;
        let mut earliest = Instant::now() + SECOND_COPY_DELAY;
        loop {
            ticks::sleep(STREAM_POLL_INTERVAL).await;
            may_have_missed |= !limits.follows();
            if may_have_missed && Instant::now() >= earliest {
                // Reports that the neighbour has counted may still be on their way here. If they arrived
                // after its levels, they would count twice.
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
async fn copy(limits: &SharedLimits, peers: &PeerClient, delay: Duration) {
    let mut calls = JoinSet::new();
    for neighbour in limits.view.load().neighbours.sample(&mut rand::rng(), NEIGHBOURS_ASKED) {
        let (address, limits, peers) = (neighbour.card.address, limits.clone(), peers.clone());
        calls.spawn(async move {
            // The neighbour may be down, or of a release without this endpoint.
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

const NEIGHBOUR_POLL_INTERVAL: Duration = Duration::from_millis(100);
const STREAM_POLL_INTERVAL: Duration = Duration::from_secs(1);
const SECOND_COPY_DELAY: Duration = Duration::from_secs(5);
const COPY_INTERVAL: Duration = Duration::from_secs(30);
/// Enough to find one that is not new, also when the fleet doubles.
const NEIGHBOURS_ASKED: usize = 3;
