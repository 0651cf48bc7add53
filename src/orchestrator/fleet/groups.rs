//! Forgets the nodes of groups that have left; `engine::groups` decides which.
//!
//! They are forgotten as an operator would do it, so the store and the other orchestrators follow.
//! The ledger does not change.

use std::time::Duration;

use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;
use tradewind_control::port::erased_arc::ErasedArc;
use tradewind_engine::fleet::followers::Forgetting;
use tradewind_engine::problems::groups::departed;
use tradewind_model::ids::NodeId;

use super::state::FleetState;
use crate::command::{Command, DriverError};
use crate::records::Records;

/// How often lost nodes are looked for. A goodbye does not wait for it.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Forgets departed nodes until the orchestrator ends.
pub(crate) async fn run(
    records: ErasedArc<Records>,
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
                Ok(nodes) => tracing::info!(nodes, "forgot nodes of groups that have left"),
                // `check` says why the store takes no writes.
                Err(error) => tracing::debug!(%error, "nodes that have left are not forgotten yet"),
            }
            // A timeout is the usual case.
            let _ = tokio::time::timeout(POLL_INTERVAL, fleet.departures.notified()).await;
        };
        tokio::select! {
            () = sweep => {}
            () = stopping.cancelled() => return,
        }
    }
}

/// Forgets those of these nodes that are not connected, and returns how many that were.
pub(crate) async fn forget_all(
    records: &Records,
    nodes: Vec<NodeId>,
) -> Result<usize, DriverError> {
    // All are sent before the first is awaited, so that the driver stores them together.
    let mut answers = Vec::with_capacity(nodes.len());
    for node in nodes {
        let (reply, answer) = oneshot::channel();
        let sent = records.commands.send(Command::Forget(node, reply)).await;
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
