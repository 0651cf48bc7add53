//! Purges on a node's stream: sends the batches that the node lacks, and asks for those that it has.
//!
//! This loop runs beside the one that sends the ledger, so a purge does not wait for a large ledger.

use tonic::Status;
use tradewind_control::wire::stream::follow_proto::follow_frames;
use tradewind_engine::purges::cursor::Cursor;
use tradewind_model::protocol::exchange::FromOrchestrator;
use tradewind_model::protocol::purge_batch::PurgeUpdate;

use super::{Following, Out, send};

impl Following {
    pub(super) async fn exchange_purges(&self, out: &Out) -> Result<(), Status> {
        let mut reported = self.purge_positions.subscribe();
        reported.mark_changed();
        let mut changed = self.shared.purges.subscribe();
        let mut cursor = Cursor::default();
        let frames = |update| follow_frames(&FromOrchestrator::Purges(update));
        loop {
            tokio::select! {
                Ok(()) = reported.changed() => {
                    let (logs, now) = (self.shared.purges.logs(), self.shared.clock.now());
                    let positions = reported.borrow_and_update().clone();
                    let request = positions.and_then(|held| cursor.reported(&held, &logs, now));
                    if let Some(request) = request {
                        send(out, frames(request)).await?;
                    }
                }
                Ok(()) = changed.changed() => {}
                else => return Err(Status::unavailable("the orchestrator is going down")),
            }
            loop {
                let page = cursor.next_page(&changed.borrow_and_update());
                let Some(batches) = page else { break };
                send(out, frames(PurgeUpdate { batches, positions: None })).await?;
            }
        }
    }
}
