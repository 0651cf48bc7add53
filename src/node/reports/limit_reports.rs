//! Reports how much of the fleet's shared rate limits this node's clients have used.
//!
//! Reports go to the orchestrator while the node follows one. Otherwise they go to the neighbours,
//! which pass them on.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use crate::message::DriverMessage;
use crate::peers::client::PeerClient;
use crate::traffic::shared_limits::NodeSharedLimits;

/// Sends usage reports until the node shuts down.
pub(crate) async fn run(
    limits: NodeSharedLimits,
    peers: PeerClient,
    messages: mpsc::Sender<DriverMessage>,
    mut ended: watch::Receiver<bool>,
) {
    let mut calls: JoinSet<()> = JoinSet::new();
    loop {
        // Wait until a shared limit is used, and then let more usage accumulate.
        tokio::select! {
            () = limits.limiter.used.notified() => {}
            _ = ended.wait_for(|ended| *ended) => return,
        }
        tokio::time::sleep(REPORT_INTERVAL).await;
        while calls.try_join_next().is_some() {}

        let reports = limits.take_reports();
        if reports.is_empty() {
            continue;
        }

        // Report to the orchestrator, if there is one.
        if limits.follows() {
            // The driver may have ended.
            let _ = messages.send(DriverMessage::Usage(reports)).await;
            continue;
        }

        // Otherwise exchange reports with each neighbour.
        let reports = Arc::new(reports);
        for neighbour in &limits.view.load().neighbours {
            if calls.len() >= MAX_CONCURRENT_CALLS {
                break;
            }

            let at = neighbour.card.address;
            let own = limits.clone();
            let peers = peers.clone();
            let reports = reports.clone();
            calls.spawn(async move {
                // Errors are ignored, because the neighbour may be down.
                if let Ok(theirs) = peers.usage(at, &reports).await {
                    own.receive_reports(theirs);
                }
            });
        }
    }
}

const REPORT_INTERVAL: Duration = Duration::from_millis(100);
/// The limit on concurrent calls to neighbours, some of which may hang.
const MAX_CONCURRENT_CALLS: usize = 64;
