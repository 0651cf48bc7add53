//! Sends every node what the others have used of rate limits that the fleet shares.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::{Notify, broadcast};
use tokio_util::sync::CancellationToken;

use crate::engine::usage::{SeenReports, UsageSums};
use crate::model::exchange::FromOrchestrator;
use crate::model::ids::NodeId;
use crate::model::rate_limit::{OthersUsage, UsageReport};

/// The reports of the last moment, and where their sums go.
pub(crate) struct SharedLimits {
    collected: Mutex<(SeenReports, UsageSums)>,
    changed: Notify,
    sums: broadcast::Sender<Arc<UsageSums>>,
}

impl Default for SharedLimits {
    fn default() -> SharedLimits {
        let sums = broadcast::Sender::new(WAITING);
        SharedLimits { collected: Mutex::default(), changed: Notify::new(), sums }
    }
}

impl SharedLimits {
    /// Takes reports of nodes, some of which may have come before.
    pub(crate) fn heard(&self, reports: Vec<UsageReport>) {
        let mut collected = self.collected();
        let (seen, sums) = &mut *collected;
        reports.into_iter().filter(|report| seen.is_new(report)).for_each(|one| sums.add(one));
        self.changed.notify_one();
    }

    /// The sums from now on, about ten a second while there are any.
    pub(crate) fn listen(&self) -> broadcast::Receiver<Arc<UsageSums>> {
        self.sums.subscribe()
    }

    fn collected(&self) -> MutexGuard<'_, (SeenReports, UsageSums)> {
        self.collected.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Passes the sums on until the orchestrator ends.
pub(crate) async fn run(limits: Arc<SharedLimits>, stopping: CancellationToken) {
    loop {
        tokio::select! {
            () = limits.changed.notified() => {}
            () = stopping.cancelled() => return,
        }
        tokio::time::sleep(SUM_INTERVAL).await;
        let sums = std::mem::take(&mut limits.collected().1);
        if !sums.is_empty() {
            // Fails while no node is connected.
            let _ = limits.sums.send(Arc::new(sums));
        }
    }
}

/// The message with these sums for one node, if anything.
pub(crate) fn for_node(sums: &UsageSums, node: &NodeId, nodes: usize) -> Option<FromOrchestrator> {
    let usage = sums.without(node);
    let nodes = u32::try_from(nodes).unwrap_or(u32::MAX);
    (!usage.is_empty()).then(|| FromOrchestrator::Usage(OthersUsage { nodes, usage }))
}

/// The time over which reports are summed up.
const SUM_INTERVAL: Duration = Duration::from_millis(100);
/// Sums that wait for a slow node; then it misses some.
const WAITING: usize = 32;
