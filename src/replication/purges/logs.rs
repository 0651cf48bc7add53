//! The recent batches of all purge logs, and this process's position in each log.
//!
//! Callers verify signatures before they insert a batch. Cloning takes constant time, so readers
//! get snapshots. Invariant: a position only skips a batch if `insert` returns `AfterGap`, which
//! makes the caller empty its cache.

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

/// The limit on the total size of the recent batches that are kept for receivers that have missed
/// them.
pub const RETAINED_BYTES: usize = 16 << 20;
/// How long a log is remembered after its last batch. No cached response lives longer without being
/// revalidated.
pub(crate) const LOG_RETENTION: Duration = Duration::from_hours(30 * 24);

/// The recent batches of all known purge logs, and this process's position in each.
#[derive(Clone, Debug, Default)]
pub struct PurgeLogs {
    /// The newest batch of each log, without its purges.
    heads: OrdMap<LogId, Arc<PurgeBatch>>,
    retained: OrdMap<(LogId, u64), Arc<PurgeBatch>>,
    /// The keys of `retained`, in the order of their arrival.
    arrivals: Vector<(LogId, u64)>,
    bytes: usize,
    // Invariant: derived from `heads`.
    applied: Arc<AppliedPurges>,
    // Invariant: the hash of the positions in `applied`.
    hash: u64,
    /// The wall-clock time that was last passed to `expire`.
    wall: WallTime,
}

/// What a cache has to do for a batch that was inserted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Inserted {
    /// Do nothing. The batch is already known, or older than any cached response.
    Known,
    /// Apply the batch's purges. It directly follows the previous batch of its log.
    Next,
    /// Remove everything: the purges of this batch or of an earlier one are not available.
    AfterGap,
}

impl PurgeLogs {
    /// The position in each log.
    pub fn positions(&self) -> &PurgePositions {
        &self.applied.positions
    }

    /// Returns the positions, together with the logs ordered by their latest batch.
    pub fn applied(&self) -> &Arc<AppliedPurges> {
        &self.applied
    }

    /// The hash of the positions.
    pub(crate) fn hash(&self) -> u64 {
        self.hash
    }

    /// Returns the cluster that the batches belong to, or `None` if there are no batches.
    pub fn cluster(&self) -> Option<ClusterId> {
        self.heads.values().next().map(|head| head.cluster)
    }

    /// About how many bytes the retained batches take.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether `insert` would accept this batch as new. Callers only need to verify such batches.
    pub fn lacks(&self, batch: &PurgeBatch) -> bool {
        match self.heads.get(&batch.log) {
            Some(head) => batch.number > head.number,
            None => batch.time >= self.horizon(),
        }
    }

    /// Inserts a verified batch, and returns what the cache has to do.
    pub fn insert(&mut self, batch: Arc<PurgeBatch>) -> Inserted {
        if !self.lacks(&batch) {
            return Inserted::Known;
        }

        let position = self.positions().get(batch.log);
        let mut is_complete = batch.number == position + 1 && !batch.purges.is_empty();
        if position == 0 && self.heads.len() + 1 >= MAX_LOGS {
            // Report a gap at the limit on logs. Other processes may have evicted a log, whose
            // purges this process would then never receive.
            is_complete = false;
            if let Some(oldest) = self.applied.recent.get(MAX_LOGS - 1).copied() {
                self.remove(oldest);
            }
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
            for log in expired {
                self.remove(log);
            }
            self.refresh();
        }
    }

    /// Returns as many batches after `positions` as fit into one message.
    pub fn page_after(&self, positions: &PurgePositions) -> Vec<Arc<PurgeBatch>> {
        let mut bytes = 0;
        let page = self.after(positions).take(MAX_PAGE_BATCHES).take_while(|batch| {
            let has_room = bytes < MAX_BATCH_BYTES;
            bytes += batch.size();
            has_room
        });
        page.cloned().collect()
    }

    /// Iterates over the batches after `positions`, starting with the most recently written log. If
    /// the newest batch of a log has been evicted, it is returned without its purges.
    pub fn after<'a>(
        &'a self,
        positions: &'a PurgePositions,
    ) -> impl Iterator<Item = &'a Arc<PurgeBatch>> {
        let heads = self.applied.recent.iter().filter_map(|log| self.heads.get(log));
        heads.filter(|head| head.number > positions.get(head.log)).flat_map(move |head| {
            let first = (head.log, positions.get(head.log) + 1);
            let last = (head.log, head.number);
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

    /// Returns the cut-off for idle logs: a log whose last batch is older is forgotten.
    ///
    /// The cut-off only advances if both the local clock and an issuer's clock do, so one wrong
    /// clock cannot make a node ignore purges.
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
