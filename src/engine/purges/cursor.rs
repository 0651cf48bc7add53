//! What an orchestrator has sent to one receiver of purges: a node, a colleague, or its own disk.
//!
//! A cursor holds only positions, so a slow receiver costs no memory. It misses batches that are dropped
//! meanwhile, and then empties its cache.

use std::sync::Arc;
use std::time::Duration;

use tradewind_model::moment::Moment;
use tradewind_model::protocol::purge::PurgePositions;
use tradewind_model::protocol::purge_batch::{PurgeBatch, PurgeUpdate};

use super::logs::PurgeLogs;

/// If a node's positions have not moved for this long, what was sent or asked for is taken as lost.
const RETRY_INTERVAL: Duration = Duration::from_secs(3);

/// How far one receiver has come.
#[derive(Clone, Debug, Default)]
pub struct Cursor {
    /// What it has, or was sent. None until it has stated its positions: earlier releases never do.
    sent: Option<PurgePositions>,
    /// Its last reported positions, and since when they have been behind `sent` without moving.
    stalled: Option<(u64, Moment)>,
    /// The hashes of both sides when it was last asked for batches, and the time.
    asked: Option<((u64, u64), Moment)>,
}

impl Cursor {
    /// For a receiver that has these positions.
    pub fn at(positions: PurgePositions) -> Cursor {
        Cursor { sent: Some(positions), ..Cursor::default() }
    }

    /// The next batches for the receiver; none if it has all.
    pub fn next_page(&mut self, logs: &PurgeLogs) -> Option<Vec<Arc<PurgeBatch>>> {
        let sent = self.sent.as_mut()?;
        let page = logs.page_after(sent);
        for batch in &page {
            sent.advance(batch.log, batch.number);
        }
        if sent.len() > logs.positions().len() * 2 {
            // Forget the logs that have expired.
            *sent = sent.iter().filter(|(log, _)| logs.positions().get(*log) > 0).collect();
        }
        Some(page).filter(|page| !page.is_empty())
    }

    /// A node has reported its positions. Returns a request for batches if it has some that `logs` lacks.
    pub fn reported(
        &mut self,
        positions: &PurgePositions,
        logs: &PurgeLogs,
        now: Moment,
    ) -> Option<PurgeUpdate> {
        let hash = positions.hash();
        let sent = self.sent.get_or_insert_default();
        positions.iter().for_each(|(log, number)| sent.advance(log, number));
        self.stalled = match self.stalled {
            _ if positions.includes(sent) => None,
            Some((held, since)) if held == hash && now.since(since) >= RETRY_INTERVAL => {
                sent.clone_from(positions);
                None
            }
            Some((held, since)) if held == hash => Some((held, since)),
            _ => Some((hash, now)),
        };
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
