//! Copies the bucket levels of shared rate limits from neighbours.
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
/// The number of neighbours to ask. It is enough to find one that is not new, even when the fleet
/// doubles.
const NEIGHBOURS_ASKED: usize = 3;

/// Copies the levels as soon as the node has neighbours, and again whenever it has been without an
/// orchestrator. A copy also makes up for the seconds before the node noticed that its orchestrator
/// had frozen.
pub(crate) async fn run(
    limits: NodeSharedLimits,
    peers: PeerClient,
    mut ended: watch::Receiver<bool>,
) {
    let copying = async {
        let begun = Instant::now();
        while limits.view.load().neighbours.is_empty() {
            // Polling slows down, because a node may never get neighbours.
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
                // Reports that the neighbour's levels include may still be on their way here.
                // Without the delay, they could arrive after the levels and be counted twice.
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
            // The neighbour may be down, or run a release without this endpoint.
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
