//! The batches that a process keeps of all purge logs, and its position in each log.
//!
//! It does not verify signatures: callers do that before they insert. Cloning takes constant time, so
//! readers get snapshots. Invariant: a position passes over a batch only if `insert` has told the caller
//! to empty its cache.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use imbl::{OrdMap, Vector};
use tradewind_model::ids::ClusterId;
use tradewind_model::moment::{WallTime, millis};
use tradewind_model::protocol::purge::{AppliedPurges, LogId, Purge, PurgePositions};
use tradewind_model::protocol::purge_batch::{
    MAX_BATCH_BYTES, MAX_LOGS, MAX_PAGE_BATCHES, PurgeBatch,
};

/// Bytes of the newest batches that are kept for those who missed them.
pub const RETAINED_BYTES: usize = 16 << 20;
/// How long a log is remembered after its last batch. No cached response lives longer without being
/// revalidated.
pub const LOG_RETENTION: Duration = Duration::from_secs(30 * 86_400);

/// All known logs.
#[derive(Clone, Debug, Default)]
pub struct PurgeLogs {
    /// The newest batch of each log, without its purges.
    heads: OrdMap<LogId, Arc<PurgeBatch>>,
    retained: OrdMap<(LogId, u64), Arc<PurgeBatch>>,
    /// The keys of `retained`, in the order of their arrival.
    arrivals: Vector<(LogId, u64)>,
    bytes: usize,
    // Invariant: follows from `heads`.
    applied: Arc<AppliedPurges>,
    // Invariant: the hash of the positions in `applied`.
    hash: u64,
    /// The wall clock of this process, as far as it was told.
    wall: WallTime,
}

/// What a cache has to do for a batch that was inserted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Inserted {
    /// Nothing: the batch is known, or older than any cached response.
    Known,
    /// Apply its purges: it is the next batch of its log.
    Next,
    /// Remove everything: the purges of this batch or of an earlier one are not available.
    AfterGap,
}

impl PurgeLogs {
    /// The position in each log.
    pub fn positions(&self) -> &PurgePositions {
        &self.applied.positions
    }

    /// The positions, and which logs moved last.
    pub fn applied(&self) -> &Arc<AppliedPurges> {
        &self.applied
    }

    /// The hash of the positions.
    pub fn hash(&self) -> u64 {
        self.hash
    }

    /// The cluster of the batches; none while there are none.
    pub fn cluster(&self) -> Option<ClusterId> {
        self.heads.values().next().map(|head| head.cluster)
    }

    /// About how many bytes the retained batches take.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether `insert` would take this batch. Callers need not verify any other.
    pub fn lacks(&self, batch: &PurgeBatch) -> bool {
        match self.heads.get(&batch.log) {
            Some(head) => batch.number > head.number,
            None => batch.time >= self.horizon(),
        }
    }

    /// Takes a verified batch.
    pub fn insert(&mut self, batch: Arc<PurgeBatch>) -> Inserted {
        if !self.lacks(&batch) {
            return Inserted::Known;
        }
        let position = self.positions().get(batch.log);
        let mut is_complete = batch.number == position + 1 && !batch.purges.is_empty();
        if position == 0 && self.heads.len() + 1 >= MAX_LOGS {
            // Others may have dropped a log for lack of room, and nobody can tell what it purged.
            is_complete = false;
            let oldest = self.applied.recent.get(MAX_LOGS - 1).copied();
            oldest.into_iter().for_each(|log| self.remove(log));
        }
        self.heads.insert(batch.log, Arc::new(batch.without_purges()));
        if !batch.purges.is_empty() {
            self.retain(batch);
        }
        self.refresh();
        if is_complete { Inserted::Next } else { Inserted::AfterGap }
    }

    /// Sets the wall clock, and forgets the logs whose last batch is too old to matter.
    pub fn expire(&mut self, wall: WallTime) {
        self.wall = wall;
        let horizon = self.horizon();
        let expired = self.heads.values().filter(|head| head.time < horizon);
        let expired: Vec<LogId> = expired.map(|head| head.log).collect();
        if !expired.is_empty() {
            expired.into_iter().for_each(|log| self.remove(log));
            self.refresh();
        }
    }

    /// As many of the batches beyond these positions as fit into one message.
    pub fn page_after(&self, positions: &PurgePositions) -> Vec<Arc<PurgeBatch>> {
        let mut bytes = 0;
        let page = self.after(positions).take(MAX_PAGE_BATCHES).take_while(|batch| {
            let has_room = bytes < MAX_BATCH_BYTES;
            bytes += batch.size();
            has_room
        });
        page.cloned().collect()
    }

    /// The batches beyond these positions, beginning with the log that moved last. Where the newest
    /// batch of a log is no longer kept, it comes without its purges.
    pub fn after<'a>(
        &'a self,
        positions: &'a PurgePositions,
    ) -> impl Iterator<Item = &'a Arc<PurgeBatch>> {
        let heads = self.applied.recent.iter().filter_map(|log| self.heads.get(log));
        heads.filter(|head| head.number > positions.get(head.log)).flat_map(move |head| {
            let (first, last) = ((head.log, positions.get(head.log) + 1), (head.log, head.number));
            let retained = self.retained.range(first..=last).map(|(_, batch)| batch);
            retained.chain((!self.retained.contains_key(&last)).then_some(head))
        })
    }

    /// Up to `count` of the newest purges, with their batches; the newest first.
    pub fn recent(&self, count: usize) -> Vec<(&PurgeBatch, &Purge)> {
        let mut batches: Vec<&PurgeBatch> = Vec::new();
        for log in self.applied.recent.iter().take(count) {
            let newest = self.retained.range((*log, 0)..=(*log, u64::MAX)).rev().take(count);
            batches.extend(newest.map(|(_, batch)| &**batch));
        }
        batches.sort_by_key(|batch| Reverse((batch.time, batch.log, batch.number)));
        let purges = batches
            .into_iter()
            .flat_map(|batch| batch.purges.iter().rev().map(move |purge| (batch, purge)));
        purges.take(count).collect()
    }

    /// Logs that ended before this time are forgotten. It takes both this clock and that of an issuer
    /// to move it, so one wrong clock cannot make a node ignore purges.
    fn horizon(&self) -> WallTime {
        let newest = self.applied.recent.first().and_then(|log| self.heads.get(log));
        let now = newest.map_or(WallTime(0), |head| head.time).min(self.wall);
        WallTime(now.0.saturating_sub(millis(LOG_RETENTION)))
    }

    fn retain(&mut self, batch: Arc<PurgeBatch>) {
        let key = (batch.log, batch.number);
        self.bytes += batch.size();
        self.arrivals.push_back(key);
        self.retained.insert(key, batch);
        while self.bytes > RETAINED_BYTES
            && let Some(oldest) = self.arrivals.pop_front()
        {
            self.bytes -= self.retained.remove(&oldest).map_or(0, |batch| batch.size());
        }
    }

    fn remove(&mut self, log: LogId) {
        self.heads.remove(&log);
        let (removed, kept): (Vec<_>, Vec<_>) =
            self.arrivals.iter().copied().partition(|(of, _)| *of == log);
        self.arrivals = kept.into_iter().collect();
        for key in removed {
            self.bytes -= self.retained.remove(&key).map_or(0, |batch| batch.size());
        }
    }

    fn refresh(&mut self) {
        let mut heads: Vec<&Arc<PurgeBatch>> = self.heads.values().collect();
        heads.sort_by_key(|head| Reverse((head.time, head.log)));
        let positions: PurgePositions = heads.iter().map(|head| (head.log, head.number)).collect();
        let recent = heads.iter().map(|head| head.log).collect();
        self.hash = positions.hash();
        self.applied = Arc::new(AppliedPurges { positions, recent });
    }
}
