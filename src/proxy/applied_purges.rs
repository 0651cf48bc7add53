//! How far this node's cache has applied the purge logs, for the request path.
//!
//! Invariant: a position is published only after the cache has applied its batch. A request that reads
//! a position here therefore cannot get a response that one of these batches has purged.

use std::sync::Arc;

use tokio::sync::watch;

use crate::model::purge::AppliedPurges;

/// The positions that the cache has applied. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct PurgeProgress(watch::Sender<Arc<AppliedPurges>>);

impl PurgeProgress {
    /// The positions now.
    pub(crate) fn current(&self) -> Arc<AppliedPurges> {
        Arc::clone(&self.0.borrow())
    }

    /// A receiver with which to wait for later positions.
    pub(crate) fn subscribe(&self) -> watch::Receiver<Arc<AppliedPurges>> {
        self.0.subscribe()
    }

    /// Publishes positions whose batches the cache has applied.
    pub(crate) fn publish(&self, applied: AppliedPurges) {
        self.0.send_replace(Arc::new(applied));
    }
}
