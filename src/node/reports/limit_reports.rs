//! Reports what clients have used of rate limits that the fleet shares.
//!
//! Over the stream while the node follows an orchestrator, else over its neighbours, which pass the reports on.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use crate::message::Message;
use crate::peers::client::PeerClient;
use crate::traffic::shared_limits::SharedLimits;

/// Reports until the node ends.
pub(crate) async fn run(
    limits: SharedLimits,
    peers: PeerClient,
    messages: mpsc::Sender<Message>,
    mut ended: watch::Receiver<bool>,
) {
    let mut calls: JoinSet<()> = JoinSet::new();
    loop {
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
        if limits.follows() {
            // The driver may have ended.
            let _ = messages.send(Message::Usage(reports)).await;
            continue;
        }
        let reports = Arc::new(reports);
        for neighbour in &limits.view.load().neighbours {
            if calls.len() >= CALLS {
                break;
            }
            let (at, own) = (neighbour.card.address, limits.clone());
            let (peers, reports) = (peers.clone(), reports.clone());
            calls.spawn(async move {
                // It may be of an earlier release, or away.
                if let Ok(theirs) = peers.usage(at, &reports).await {
                    own.heard(theirs);
                }
            });
        }
    }
}

/// The time between two reports.
const REPORT_INTERVAL: Duration = Duration::from_millis(100);
/// Calls to neighbours at a time; some may not answer.
const CALLS: usize = 64;
