//! The buckets of all rate limits, which the traffic threads share.
//!
//! Invariants: the node has at most `BUCKETS`, and forgets those first that have used the least of their
//! limit.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::Notify;

use crate::filters::ActiveLimit;
use crate::model::moment::Moment;
use crate::model::rate_limit::{BucketId, OthersUsage, Usage};
use crate::model::traffic::RefusedClient;
use crate::routing::rate_limit::Bucket;

/// Decides whether requests are within the limits of their rules.
#[derive(Debug)]
pub(crate) struct RateLimiter {
    shards: Box<[Mutex<Shard>]>,
    /// How many nodes share limits.
    nodes: AtomicU32,
    /// Something was used of a shared limit.
    pub(crate) used: Notify,
    refused: Mutex<Vec<RefusedClient>>,
    /// Requests that were refused, and that would have been.
    pub(crate) refusals: [AtomicU64; 2],
}

#[derive(Debug, Default)]
struct Shard {
    buckets: HashMap<BucketId, Entry>,
    /// Buckets of shared limits that were used since the last report.
    used: Vec<BucketId>,
}

#[derive(Debug)]
struct Entry {
    bucket: Bucket,
    filling: Duration,
    is_noted: bool,
}

impl Default for RateLimiter {
    fn default() -> RateLimiter {
        RateLimiter {
            shards: (0..SHARDS).map(|_| Mutex::default()).collect(),
            nodes: AtomicU32::new(1),
            used: Notify::new(),
            refused: Mutex::default(),
            refusals: Default::default(),
        }
    }
}

impl RateLimiter {
    /// Lets a request of this client in, or says after which time the next one may come.
    ///
    /// # Errors
    /// The limit is reached.
    pub(crate) fn take(
        &self,
        limit: &ActiveLimit,
        client: &str,
        now: Moment,
    ) -> Result<(), Duration> {
        let id = limit.bucket(client);
        let taken = {
            let mut shard = self.shard(id);
            let shard = &mut *shard;
            shard.make_room(now);
            let entry = shard.buckets.entry(id).or_insert_with(|| Entry {
                bucket: match limit.is_shared {
                    true => Bucket::shared(limit.limit, now),
                    false => Bucket::new(now),
                },
                filling: limit.limit.filling(),
                is_noted: false,
            });
            if limit.is_shared && !std::mem::replace(&mut entry.is_noted, true) {
                shard.used.push(id);
                self.used.notify_one();
            }
            entry.bucket.take(&limit.limit, now)
        };
        if taken.is_err() {
            self.note_refusal(limit, limit.reported(client));
        }
        taken
    }

    /// What was used of shared limits since the last call, where it matters to others.
    pub(crate) fn report(&self, now: Moment) -> Vec<Usage> {
        let nodes = self.nodes.load(Relaxed) as usize;
        let mut usage = Vec::new();
        for shard in &self.shards {
            let mut shard = shard.lock().unwrap_or_else(PoisonError::into_inner);
            for bucket in std::mem::take(&mut shard.used) {
                let Some(entry) = shard.buckets.get_mut(&bucket) else { continue };
                entry.is_noted = false;
                let Some(limit) = entry.bucket.limit().filter(|_| usage.len() < REPORTED) else {
                    continue;
                };
                if let Some((passed, tried)) = entry.bucket.report(nodes, now) {
                    usage.push(Usage { bucket, limit, passed, tried });
                }
            }
        }
        usage
    }

    /// What others have used of shared limits.
    pub(crate) fn learn(&self, others: &OthersUsage, now: Moment) {
        self.nodes.store(others.nodes.max(1), Relaxed);
        for Usage { bucket, limit, passed, tried } in &others.usage {
            let mut shard = self.shard(*bucket);
            shard.make_room(now);
            let entry = shard.buckets.entry(*bucket).or_insert_with(|| Entry {
                bucket: Bucket::shared(*limit, now),
                filling: limit.filling(),
                is_noted: false,
            });
            entry.bucket.learn(*passed, *tried, now, rand::random());
        }
    }

    /// Who was refused since the last call, the most frequent first.
    pub(crate) fn refused(&self) -> Vec<RefusedClient> {
        let mut refused =
            std::mem::take(&mut *self.refused.lock().unwrap_or_else(PoisonError::into_inner));
        refused.sort_by_key(|one| std::cmp::Reverse(one.requests));
        refused
    }

    fn note_refusal(&self, limit: &ActiveLimit, client: String) {
        self.refusals[usize::from(limit.is_dry_run)].fetch_add(1, Relaxed);
        let mut refused = self.refused.lock().unwrap_or_else(PoisonError::into_inner);
        let is_same = |one: &&mut RefusedClient| {
            one.client == client && one.limit == limit.rate && one.rule == limit.rule
        };
        if let Some(known) = refused.iter_mut().find(is_same) {
            known.requests += 1;
            return;
        }
        let new = RefusedClient {
            rule: limit.rule.clone(),
            limit: limit.rate.clone(),
            client,
            requests: 1,
            is_dry_run: limit.is_dry_run,
        };
        if refused.len() < REFUSED {
            refused.push(new);
        } else if let Some(least) = refused.iter_mut().min_by_key(|one| one.requests) {
            // So a client that is refused often remains, whoever comes between.
            *least = RefusedClient { requests: least.requests + 1, ..new };
        }
    }

    fn shard(&self, id: BucketId) -> MutexGuard<'_, Shard> {
        self.shards[usize::from(id.0[0]) % SHARDS].lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Shard {
    /// Forgets buckets if there is no room for another one: the full ones, which say nothing, or else the
    /// quarter that is fullest.
    fn make_room(&mut self, now: Moment) {
        if self.buckets.len() < BUCKETS / SHARDS {
            return;
        }
        self.buckets.retain(|_, entry| !entry.bucket.remaining(now).is_zero());
        let most = BUCKETS / SHARDS * 3 / 4;
        let Some(excess) = self.buckets.len().checked_sub(most).filter(|excess| *excess > 0) else {
            return;
        };
        let used = |entry: &Entry| {
            entry.bucket.remaining(now).as_secs_f64() / entry.filling.as_secs_f64().max(1e-9)
        };
        let mut shares: Vec<f64> = self.buckets.values().map(used).collect();
        let (_, bound, _) = shares.select_nth_unstable_by(excess - 1, f64::total_cmp);
        let (bound, mut left) = (*bound, excess);
        self.buckets.retain(|_, entry| {
            let goes = left > 0 && used(entry) <= bound;
            left -= usize::from(goes);
            !goes
        });
    }
}

/// Buckets at a node: about 100 bytes each, 300 of a shared limit.
const BUCKETS: usize = 131_072;
/// Threads seldom wait for each other.
const SHARDS: usize = 64;
/// Buckets in one report.
const REPORTED: usize = 512;
/// Clients that are counted when they are refused.
const REFUSED: usize = 32;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::rate_limit::RateLimit;

    #[test]
    fn many_clients_do_not_displace_a_busy_one() {
        let (limiter, now) = (RateLimiter::default(), Moment::START);
        let limit = RateLimit { count: 10, window: Duration::from_secs(60), burst: 10 };
        let usage = |number: u32, passed: u32| {
            let bucket =
                BucketId(*blake3::hash(&number.to_le_bytes()).as_bytes().first_chunk().unwrap());
            OthersUsage { nodes: 2, usage: vec![Usage { bucket, limit, passed, tried: passed }] }
        };
        limiter.learn(&usage(0, 9), now);
        for number in 1..500_000 {
            limiter.learn(&usage(number, 1), now);
        }
        let held: usize = limiter.shards.iter().map(|it| it.lock().unwrap().buckets.len()).sum();
        assert!((BUCKETS / 2..=BUCKETS).contains(&held), "{held}");
        let busy = usage(0, 0).usage[0].bucket;
        let left = limiter.shard(busy).buckets[&busy].bucket.remaining(now);
        assert_eq!(left, Duration::from_secs(54));
    }
}
