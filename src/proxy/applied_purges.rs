//! Shares with the request path how far this node's cache has applied the purge logs.
//!
//! Invariant: a position is published only after the cache has applied its batch. A request that reads
//! a position here therefore cannot get a response that one of these batches has purged.

use std::sync::Arc;

use arc_swap::ArcSwap;
use tokio::sync::watch;
use tradewind_model::protocol::purge::AppliedPurges;

/// The positions in the purge logs that the cache has applied. Clones share the same state.
#[derive(Clone, Debug, Default)]
pub struct PurgeProgress {
    announced: Arc<ArcSwap<AppliedPurges>>,
    applied: watch::Sender<Arc<AppliedPurges>>,
}

impl PurgeProgress {
    /// The positions that the cache has applied.
    pub fn current(&self) -> Arc<AppliedPurges> {
        Arc::clone(&self.applied.borrow())
    }

    /// Returns the positions that the cache has applied or is applying.
    ///
    /// Positions are announced before their purges are applied. A fetch that has already begun
    /// therefore finds every purge here that the cache applied before the fetch began.
    pub(crate) fn announced(&self) -> Arc<AppliedPurges> {
        self.announced.load_full()
    }

    /// A receiver with which to wait for later positions.
    pub fn subscribe(&self) -> watch::Receiver<Arc<AppliedPurges>> {
        self.applied.subscribe()
    }

    /// Announces the positions whose batches the cache is about to apply.
    pub fn announce(&self, positions: Arc<AppliedPurges>) {
        self.announced.store(positions);
    }

    /// Publishes positions whose batches the cache has applied.
    pub fn publish(&self, positions: Arc<AppliedPurges>) {
        self.applied.send_replace(positions);
    }
}
