//! The purge loop of a node's stream. It sends the batches of purges that the node lacks, and
//! requests the batches that this orchestrator lacks.
//!
//! This loop is separate from the sending loop, so that a purge does not wait behind a large delta.

use tonic::Status;
use tradewind_control::messages::stream::follow_proto::follow_frames;
use tradewind_model::protocol::exchange::FromOrchestrator;
use tradewind_model::protocol::purge_batch::PurgeUpdate;
use tradewind_replication::purges::cursor::Cursor;

use super::{NodeStream, Out, send};

impl NodeStream {
    pub(super) async fn exchange_purges(&self, out: &Out) -> Result<(), Status> {
        let mut reported = self.purge_positions.subscribe();
        reported.mark_changed();
        let mut changed = self.shared.purges.subscribe();

        let mut cursor = Cursor::default();
        let frames = |update| follow_frames(&FromOrchestrator::Purges(update));
        loop {
            // Wait for a report from the node, or for new purges.
            tokio::select! {
                Ok(()) = reported.changed() => {
                    let logs = self.shared.purges.logs();
                    let now = self.shared.clock.now();
                    let positions = reported.borrow_and_update().clone();
                    let request = positions.and_then(|held| cursor.reported(&held, &logs, now));
                    if let Some(request) = request {
                        send(out, frames(request)).await?;
                    }
                }
                Ok(()) = changed.changed() => {}
                else => return Err(Status::unavailable("the orchestrator is shutting down")),
            }

            // Send every batch that the node lacks.
            loop {
                let page = cursor.next_page(&changed.borrow_and_update());
                let Some(batches) = page else { break };
                send(out, frames(PurgeUpdate { batches, positions: None })).await?;
            }
        }
    }
}
