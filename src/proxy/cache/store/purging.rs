//! Shares the table of purges between threads, and limits its memory.
//!
//! A stamp is a position in the sequence of purges. A hit compares the entry's stamp with the
//! current stamp, and reads the table only if they differ.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};

use tradewind_model::ids::NodeId;
use tradewind_model::moment::Moment;
use tradewind_model::protocol::purge::Purge;

use super::entry::CacheEntry;
use super::tickets::{RunningFetch, RunningFetches};
use crate::cache::policy::stamps::{Stamp, Stamps, Subject, Verdict};

/// The largest size of the purge table. It holds about 100,000 purges, which one issuer can send in
/// five seconds.
///
/// If the table fills up before a sweep frees it, the hosts of its purges are purged entirely.
pub(super) const MAX_TABLE_BYTES: usize = 32 << 20;
/// The size to which a full table shrinks, so that it is not full again at once.
const SHRUNK_TABLE_BYTES: usize = MAX_TABLE_BYTES / 2;
/// The largest table in which a sweep keeps purges for the sake of fetches that are still running.
/// Above this size it forgets them, and the responses of those fetches are not stored.
pub(super) const MAX_RETAINED_BYTES: usize = MAX_TABLE_BYTES / 4;

#[derive(Default)]
pub(super) struct Purging {
    stamps: RwLock<Stamps>,
    /// A copy of `stamps.current()` that can be read without the lock.
    current: AtomicU64,
    /// The stamp up to which all purges have been swept.
    swept: AtomicU64,
    running: Arc<RunningFetches>,
    purges: AtomicU64,
    emptied: AtomicU64,
}

impl Purging {
    pub(super) fn current(&self) -> Stamp {
        Stamp(self.current.load(Acquire))
    }

    pub(super) fn begin_fetch(&self) -> RunningFetch {
        self.running.begin(self.current())
    }

    /// Checks whether purges or unsafe requests have made an entry stale or unusable.
    pub(super) fn verdict(&self, entry: &CacheEntry) -> Verdict {
        if !entry.version.is_current() {
            return Verdict::Gone;
        }

        let (compared, so_far) = entry.compared();
        if compared == self.current() {
            return so_far;
        }

        let stamps = self.read();
        // Read again under the lock: meanwhile a sweep may have checked the entry and forgotten the
        // purges.
        let (compared, so_far) = entry.compared();
        let verdict = so_far.and(stamps.verdict(&entry.subject(), compared));
        entry.note_compared(stamps.current(), verdict);
        verdict
    }

    /// Whether a purge after `since` covers a response.
    pub(super) fn covers(&self, subject: &Subject<'_>, since: Stamp) -> bool {
        since != self.current() && self.read().verdict(subject, since) != Verdict::Current
    }

    pub(super) fn apply(&self, purges: &[Purge], now: Moment) {
        self.purges.fetch_add(purges.len() as u64, Relaxed);
        self.change(|stamps| stamps.apply(purges, now));

        let size = self.read().size();
        if size <= MAX_TABLE_BYTES {
            return;
        }

        tracing::warn!(
            "purge backlog too large; clearing all cache entries for the affected hosts"
        );
        self.change(|stamps| stamps.shrink_to(SHRUNK_TABLE_BYTES));

        let size = self.read().size();
        if size > SHRUNK_TABLE_BYTES {
            tracing::warn!("pending purges affect too many hosts; clearing the whole cache");
            self.empty();
        }
    }

    pub(super) fn empty(&self) {
        self.emptied.fetch_add(1, Relaxed);
        self.change(Stamps::empty);
    }

    pub(super) fn revoke(&self, parent: &NodeId) {
        self.change(|stamps| stamps.revoke(parent));
    }

    /// The size of the table, if there has been a purge since the last complete sweep.
    pub(super) fn unswept(&self) -> Option<usize> {
        (self.swept.load(Relaxed) != self.current().0).then(|| self.read().size())
    }

    /// The stamp up to which purges can be forgotten after a sweep that begins now.
    pub(super) fn horizon(&self) -> Stamp {
        let current = self.current();
        match self.running.oldest() {
            Some(oldest) if self.read().size() <= MAX_RETAINED_BYTES => oldest.min(current),
            _ => current,
        }
    }

    pub(super) fn forget_through(&self, horizon: Stamp) {
        self.change(|stamps| stamps.forget_through(horizon));
        self.swept.fetch_max(horizon.0, Relaxed);
    }

    pub(super) fn purges(&self) -> u64 {
        self.purges.load(Relaxed)
    }

    pub(super) fn emptied(&self) -> u64 {
        self.emptied.load(Relaxed)
    }

    fn read(&self) -> RwLockReadGuard<'_, Stamps> {
        self.stamps.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn change(&self, change: impl FnOnce(&mut Stamps)) {
        let mut stamps = self.stamps.write().unwrap_or_else(PoisonError::into_inner);
        change(&mut stamps);
        self.current.store(stamps.current().0, Release);
    }
}
