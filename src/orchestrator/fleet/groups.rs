//! Forgets nodes that belonged to a node group and have left. `monitor::problems::groups` decides which.
//!
//! This uses the same command as an operator does, so the store and the other orchestrators forget
//! the nodes too. The ledger does not change.

use std::time::Duration;

use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;
use tradewind_control::port::erased_arc::ErasedArc;
use tradewind_model::ids::NodeId;
use tradewind_monitor::fleet::followers::Forgetting;
use tradewind_monitor::problems::groups::departed;

use super::state::FleetState;
use crate::command::{DriverCommand, DriverError};
use crate::records::LedgerRecords;

/// How often to check for lost nodes. A node that shuts down cleanly triggers a check immediately.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Forgets departed nodes until the orchestrator ends.
pub(crate) async fn run(
    records: ErasedArc<LedgerRecords>,
    fleet: ErasedArc<FleetState>,
    stopping: CancellationToken,
) {
    loop {
        let sweep = async {
            let view = records.view();
            let nodes = departed(&fleet.followers(), |id| view.written(id), fleet.clock.now());
            drop(view);
            match forget_all(&records, nodes).await {
                Ok(0) => {}
                Ok(nodes) => tracing::info!(nodes, "removed departed nodes from their node groups"),
                // Log only at debug level, because `tradewind check` already reports why the store
                // accepts no writes.
                Err(error) => {
                    tracing::debug!(%error, "failed to remove departed nodes from their node groups")
                }
            }

            // Wait until a node departs, or at most until the next periodic check.
            let _ = tokio::time::timeout(POLL_INTERVAL, fleet.departures.notified()).await;
        };
        tokio::select! {
            () = sweep => {}
            () = stopping.cancelled() => return,
        }
    }
}

/// Forgets the given nodes unless they are connected. Returns how many were forgotten.
pub(crate) async fn forget_all(
    records: &LedgerRecords,
    nodes: Vec<NodeId>,
) -> Result<usize, DriverError> {
    // All commands are sent before the first reply is awaited, so that the driver stores them
    // together.
    let mut answers = Vec::with_capacity(nodes.len());
    for node in nodes {
        let (reply, answer) = oneshot::channel();
        let sent = records.commands.send(DriverCommand::Forget(node, reply)).await;
        sent.map_err(|_| DriverError::Stopped)?;
        answers.push(answer);
    }

    let mut forgotten = 0;
    for answer in answers {
        let forgetting = answer.await.map_err(|_| DriverError::Stopped)??;
        forgotten += usize::from(forgetting == Forgetting::Done);
    }
    Ok(forgotten)
}
