//! The buckets of all rate limits, in shards that the traffic threads share.
//!
//! Invariants:
//! - The node has at most `NODE_BUCKETS` buckets. It first evicts those that have used the least of
//!   their limit.
//! - A thread that needs several shards locks them in ascending order.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard};

use tradewind_model::limits::NODE_BUCKETS;
use tradewind_model::lock::Locked;
use tradewind_model::moment::Moment;
use tradewind_model::rule::rate_limit::{BucketId, BucketLevel, RateLimit, Usage};

use crate::phases::rate_limit::gcra::Bucket;

#[derive(Debug)]
pub(super) struct Buckets(Box<[Mutex<BucketShard>]>);

/// The shards of some buckets, locked together.
pub(super) struct LockedBuckets<'b> {
    /// One bit for each locked shard.
    mask: u64,
    shards: Vec<MutexGuard<'b, BucketShard>>,
}

#[derive(Debug, Default)]
pub(super) struct BucketShard {
    buckets: HashMap<BucketId, Entry>,
    /// Buckets of shared limits that were used since the last report.
    used: Vec<BucketId>,
}

#[derive(Debug)]
struct Entry {
    bucket: Bucket,
    limit: RateLimit,
    /// Whether the bucket is listed in `BucketShard::used`.
    is_listed: bool,
}

impl Default for Buckets {
    fn default() -> Buckets {
        Buckets((0..SHARDS).map(|_| Mutex::default()).collect())
    }
}

impl Buckets {
    /// Locks the shard of one bucket.
    pub(super) fn shard(&self, id: BucketId) -> MutexGuard<'_, BucketShard> {
        lock(&self.0[shard_index(id)])
    }

    pub(super) fn lock(&self, ids: impl Iterator<Item = BucketId>) -> LockedBuckets<'_> {
        let mask = ids.fold(0_u64, |mask, id| mask | 1 << shard_index(id));

        let mut shards = Vec::new();
        let mut rest = mask;
        while rest != 0 {
            shards.push(lock(&self.0[rest.trailing_zeros() as usize]));
            rest &= rest - 1;
        }

        LockedBuckets { mask, shards }
    }

    /// Takes the usage of shared limits since the last call. Each entry comes with the fraction of
    /// its bucket that is used up. The usage of a bucket that `is_deferred` stays until its next use.
    pub(super) fn take_usage(
        &self,
        is_deferred: impl Fn(&Bucket) -> bool,
        now: Moment,
    ) -> Vec<(Usage, f64)> {
        let mut usage = Vec::new();
        for shard in &self.0 {
            let mut shard = lock(shard);
            for bucket in std::mem::take(&mut shard.used) {
                let Some(entry) = shard.buckets.get_mut(&bucket) else { continue };
                entry.is_listed = false;
                if !is_deferred(&entry.bucket)
                    && let Some((passed, tried)) = entry.bucket.report(1, now)
                {
                    let limit = entry.limit;
                    usage.push((Usage { bucket, limit, passed, tried }, entry.used_part(now)));
                }
            }
        }

        usage
    }

    /// Lists the fill level of each bucket that `keep` selects.
    pub(super) fn levels(&self, now: Moment, keep: fn(&BucketLevel) -> bool) -> Vec<BucketLevel> {
        let mut levels = Vec::new();
        for shard in &self.0 {
            let shard = lock(shard);
            let all = shard.buckets.iter().map(|(id, entry)| BucketLevel {
                bucket: *id,
                limit: entry.limit,
                is_shared: entry.bucket.limit().is_some(),
                remaining: entry.bucket.remaining(now),
            });
            levels.extend(all.filter(keep));
        }

        levels
    }
}

impl LockedBuckets<'_> {
    /// The shard of a bucket whose id was passed to `Buckets::lock`.
    pub(super) fn shard(&mut self, id: BucketId) -> &mut BucketShard {
        let below = self.mask & ((1 << shard_index(id)) - 1);
        &mut self.shards[below.count_ones() as usize]
    }
}

impl BucketShard {
    pub(super) fn get(&self, id: BucketId) -> Option<&Bucket> {
        self.buckets.get(&id).map(|entry| &entry.bucket)
    }

    /// Returns a bucket, and creates it if necessary. `limit` and `is_shared` apply only to a new
    /// bucket.
    pub(super) fn get_or_create(
        &mut self,
        id: BucketId,
        limit: RateLimit,
        is_shared: bool,
        now: Moment,
    ) -> &mut Bucket {
        self.make_room_for(id, now);
        &mut self.buckets.entry(id).or_insert_with(|| Entry::new(limit, is_shared, now)).bucket
    }

    /// Returns the bucket of a shared limit and lists it for the next report. The flag is `true` if
    /// the bucket was not listed before.
    pub(super) fn use_shared(
        &mut self,
        id: BucketId,
        limit: RateLimit,
        now: Moment,
    ) -> (&mut Bucket, bool) {
        self.make_room_for(id, now);
        let entry = self.buckets.entry(id).or_insert_with(|| Entry::new(limit, true, now));

        let is_first_use = !std::mem::replace(&mut entry.is_listed, true);
        if is_first_use {
            self.used.push(id);
        }
        (&mut entry.bucket, is_first_use)
    }

    /// Evicts buckets if the shard has no room for `id`. Completely refilled buckets go first,
    /// because they hold no information. The least used ones follow until a quarter of the shard is
    /// free.
    fn make_room_for(&mut self, id: BucketId, now: Moment) {
        if self.buckets.len() < SHARD_BUCKETS || self.buckets.contains_key(&id) {
            return;
        }

        self.buckets.retain(|_, entry| !entry.bucket.remaining(now).is_zero());
        let mut excess = self.buckets.len().saturating_sub(SHARD_BUCKETS * 3 / 4);
        if excess == 0 {
            return;
        }

        let mut parts: Vec<f64> = self.buckets.values().map(|it| it.used_part(now)).collect();
        let bound = *parts.select_nth_unstable_by(excess - 1, f64::total_cmp).1;
        self.buckets.retain(|_, entry| {
            let goes = excess > 0 && entry.used_part(now) <= bound;
            excess -= usize::from(goes);
            !goes
        });
    }
}

impl Entry {
    fn new(limit: RateLimit, is_shared: bool, now: Moment) -> Entry {
        let bucket = if is_shared { Bucket::shared(limit, now) } else { Bucket::new(now) };
        Entry { bucket, limit, is_listed: false }
    }

    fn used_part(&self, now: Moment) -> f64 {
        self.limit.used_part(self.bucket.remaining(now))
    }
}

fn shard_index(id: BucketId) -> usize {
    usize::from(id.0[0]) % SHARDS
}

fn lock(shard: &Mutex<BucketShard>) -> MutexGuard<'_, BucketShard> {
    shard.locked()
}

/// The number of shards: enough to make contention rare, and one for each bit of
/// `LockedBuckets::mask`.
const SHARDS: usize = 64;
const SHARD_BUCKETS: usize = NODE_BUCKETS / SHARDS;
