//! Tracks which purges an orchestrator has sent to one receiver: a node, another orchestrator, or
//! its own disk.
//!
//! A cursor holds only positions, so a slow receiver costs no memory. Such a receiver misses the
//! batches that are evicted meanwhile, and then empties its cache.

use std::sync::Arc;
use std::time::Duration;

use tradewind_model::moment::Moment;
use tradewind_model::protocol::purge::PurgePositions;
use tradewind_model::protocol::purge_batch::{PurgeBatch, PurgeUpdate};

use super::logs::PurgeLogs;

/// How long a node's purge positions may stand still before the batches that were sent or requested
/// are considered lost.
const RETRY_INTERVAL: Duration = Duration::from_secs(3);

/// The progress of one receiver through the purge logs.
#[derive(Clone, Debug, Default)]
pub struct Cursor {
    /// The positions that the receiver has or was sent. `None` until it reports its positions.
    sent: Option<PurgePositions>,
    /// The hash of the receiver's reported positions, and since when they have been stuck behind
    /// `sent`.
    stalled: Option<(u64, Moment)>,
    /// The position hashes of both sides at the last request for batches, and the time of that
    /// request.
    asked: Option<((u64, u64), Moment)>,
}

impl Cursor {
    /// Creates a cursor for a receiver that has these positions.
    pub fn at(positions: PurgePositions) -> Cursor {
        Cursor { sent: Some(positions), ..Cursor::default() }
    }

    /// Returns the next batches to send, or `None` if the receiver has all of them.
    pub fn next_page(&mut self, logs: &PurgeLogs) -> Option<Vec<Arc<PurgeBatch>>> {
        let sent = self.sent.as_mut()?;
        let page = logs.page_after(sent);
        for batch in &page {
            sent.advance(batch.log, batch.number);
        }

        if sent.len() > logs.positions().len() * 2 {
            // Expired logs would otherwise accumulate in `sent`.
            *sent = sent.iter().filter(|(log, _)| logs.positions().get(*log) > 0).collect();
        }

        Some(page).filter(|page| !page.is_empty())
    }

    /// Records the positions that a node has reported. Returns a request for batches if the node
    /// has some that `logs` lacks.
    pub fn reported(
        &mut self,
        positions: &PurgePositions,
        logs: &PurgeLogs,
        now: Moment,
    ) -> Option<PurgeUpdate> {
        // Skip the batches that the node already has.
        let hash = positions.hash();
        let sent = self.sent.get_or_insert_default();
        for (log, number) in positions.iter() {
            sent.advance(log, number);
        }

        // If the node stays behind, rewind the cursor so that the batches are sent again.
        self.stalled = match self.stalled {
            _ if positions.includes(sent) => None,
            Some((held, since)) if held == hash && now.since(since) >= RETRY_INTERVAL => {
                sent.clone_from(positions);
                None
            }
            Some((held, since)) if held == hash => Some((held, since)),
            _ => Some((hash, now)),
        };

        // Request the batches that only the node has, unless the same request was just sent.
        let hashes = (hash, logs.hash());
        let was_asked =
            self.asked.is_some_and(|(asked, at)| asked == hashes && now.since(at) < RETRY_INTERVAL);
        if was_asked || logs.positions().includes(positions) {
            return None;
        }

        self.asked = Some((hashes, now));
        Some(PurgeUpdate { batches: Vec::new(), positions: Some(logs.positions().clone()) })
    }
}
