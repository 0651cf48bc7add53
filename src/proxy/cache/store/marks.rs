//! Remembers facts that need no stored entry: why a response was not stored, which keys had the
//! same response for all users, and which URLs received an unsafe request.
//!
//! The tables have a fixed size and evict their least used rows. Losing a row is harmless: a
//! request may wait needlessly for a shared fetch, or a hint may be missing.

use std::time::Duration;

use quick_cache::sync::Cache;
use tradewind_model::moment::Moment;

use super::key::CacheKey;
use crate::cache::policy::credentials::{Audience, Credentials};
use crate::cache::policy::unstored::Unstored;

/// How long requests for a key stop sharing fetches after an unstorable response.
const MARK_LIFETIME: Duration = Duration::from_mins(2);
/// The least time between two records of the same reason, so that most requests for a busy key do
/// not write to the table.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(1);
/// Each table gets one row for this many bytes of cache memory. Together the tables take less than
/// 1 % of that memory.
const BYTES_PER_ROW: u64 = 64 << 10;
const MIN_ROWS: u64 = 1_024;
const MAX_ROWS: u64 = 256 << 10;

pub(super) struct Marks {
    /// Two marks per key: the first for requests without credentials, the second for requests with
    /// credentials.
    unstored: Cache<CacheKey, [Mark; 2]>,
    /// The URLs that have received an unsafe request, such as a POST, and have not been stored
    /// since.
    written: Cache<CacheKey, ()>,
    shared: Cache<CacheKey, ()>,
}

#[derive(Clone, Copy, Default)]
struct Mark {
    last: Option<(Unstored, Moment)>,
    /// The last reason for not storing that will probably apply to the next response too, and when
    /// it was recorded.
    lasting: Option<(Unstored, Moment)>,
}

impl Marks {
    /// Creates the tables for a cache of `limit` bytes.
    pub(super) fn new(limit: u64) -> Marks {
        let rows = (limit / BYTES_PER_ROW).clamp(MIN_ROWS, MAX_ROWS);
        let rows = usize::try_from(rows).unwrap_or(usize::MAX);
        Marks { unstored: Cache::new(rows), written: Cache::new(rows), shared: Cache::new(rows) }
    }

    pub(super) fn mark(
        &self,
        key: CacheKey,
        credentials: Credentials,
        reason: Unstored,
        is_lasting: bool,
        now: Moment,
    ) {
        let mut marks = self.unstored.get(&key).unwrap_or_default();
        let mark = &mut marks[usize::from(credentials.is_some())];

        let is_recent =
            mark.last.is_some_and(|(last, at)| last == reason && now.since(at) < RENEWAL_INTERVAL);
        if is_recent && (!is_lasting || mark.lasting == mark.last) {
            return;
        }

        mark.last = Some((reason, now));
        if is_lasting {
            mark.lasting = mark.last;
            self.shared.remove(&key);
        }
        self.unstored.insert(key, marks);
    }

    /// Clears the marks that no longer apply after a response for `audience` has been stored.
    pub(super) fn clear(&self, key: CacheKey, audience: Audience) {
        if audience == Audience::Everyone {
            self.shared.insert(key, ());
        } else {
            self.shared.remove(&key);
        }

        let Some([_, with_credentials]) = self.unstored.peek(&key) else { return };
        if audience == Audience::Everyone || with_credentials.last.is_none() {
            self.unstored.remove(&key);
        } else {
            self.unstored.insert(key, [Mark::default(), with_credentials]);
        }
    }

    pub(super) fn lasting(
        &self,
        key: &CacheKey,
        credentials: Credentials,
        now: Moment,
    ) -> Option<Unstored> {
        let (reason, at) = self.unstored.get(key)?[usize::from(credentials.is_some())].lasting?;
        (now.since(at) < MARK_LIFETIME).then_some(reason)
    }

    pub(super) fn last(&self, key: &CacheKey) -> Option<(Unstored, Moment)> {
        self.unstored.peek(key)?.iter().filter_map(|mark| mark.last).max_by_key(|(_, at)| *at)
    }

    pub(super) fn was_shared(&self, key: &CacheKey) -> bool {
        self.shared.get(key).is_some()
    }

    pub(super) fn note_write(&self, url: CacheKey) {
        self.written.insert(url, ());
    }

    pub(super) fn was_written(&self, url: &CacheKey) -> bool {
        self.written.contains_key(url)
    }

    pub(super) fn forget_write(&self, url: &CacheKey) {
        self.written.remove(url);
    }
}
