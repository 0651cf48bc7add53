//! Decides whether a request is within all of its rate limits. Also reports this node's usage of
//! shared limits, and applies that of other nodes.
//!
//! Invariant: a request uses either all of its limits or none of them.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use tokio::sync::Notify;
use tradewind_model::limits::REPORT_BUCKETS;
use tradewind_model::lock::Locked;
use tradewind_model::moment::Moment;
use tradewind_model::reports::traffic::RefusedClient;
use tradewind_model::rule::rate_limit::{BucketId, BucketLevel, RateLimit, Usage};
use tradewind_rules::filters::{ActiveLimit, ClientBuckets, LimitClient};
use tradewind_telemetry::clock::Clock;

use super::buckets::{BucketShard, Buckets, LockedBuckets};
use super::open_requests::{OpenRequests, Permit};
use super::refusals::LimitRefusals;
use crate::phases::rate_limit::gcra::{Bucket, may_defer_report};

#[derive(Debug, Default)]
pub struct RateLimiter {
    buckets: Buckets,
    open: OpenRequests,
    refusals: Mutex<LimitRefusals>,
    /// Notified when a shared limit has new usage to report.
    pub used: Notify,
    /// The number of admitted requests that did not fit into a usage report.
    pub dropped: AtomicU64,
}

/// A limit that refuses a request.
pub(super) struct ReachedLimit<'l> {
    pub(super) limit: &'l ActiveLimit,
    /// The client's name, as reports show it.
    pub(super) client: String,
    pub(super) wait: Duration,
}

/// The check of one request against one rate limit.
struct LimitCharge<'l> {
    limit: &'l ActiveLimit,
    rate: RateLimit,
    client: LimitClient,
    buckets: ClientBuckets,
    /// The usage that is carried over from before an edit of the limit: when the edit happened, and
    /// how long that usage takes to refill.
    inherited: Option<(Moment, Duration)>,
    /// How long the client has to wait, if the limit refuses the request.
    wait: Option<Duration>,
}

impl RateLimiter {
    /// Counts a request as open under a limit of `most` concurrent requests. Returns no permit if
    /// the limit is reached in a dry run.
    pub(super) fn open<'l>(
        &self,
        limit: &'l ActiveLimit,
        most: u32,
        client: &LimitClient,
    ) -> Result<Option<Permit>, ReachedLimit<'l>> {
        match self.open.open(limit.buckets(client).own, most) {
            None => self.refuse(limit, client, Duration::ZERO).map(|()| None),
            permit => Ok(permit),
        }
    }

    /// The number of open requests that a client has under a limit with `inFlight`.
    pub(crate) fn open_count(&self, limit: &ActiveLimit, client: &LimitClient) -> u32 {
        self.open.count(limit.buckets(client).own)
    }

    /// Admits or refuses a request. `limits` lists the request's limits, each with its rate and with
    /// the client's identity under that limit, such as an address or a key.
    ///
    /// # Errors
    /// Fails if a limit is reached and is not a dry run. The error has the limit with the longest
    /// wait.
    pub(super) fn admit<'l>(
        &self,
        limits: impl Iterator<Item = (&'l ActiveLimit, RateLimit, LimitClient)>,
        clock: &Clock,
    ) -> Result<(), ReachedLimit<'l>> {
        let now = clock.now();
        let mut charges = limits.map(|(limit, rate, client)| {
            let inherited = self.inherited((limit, rate), &client, clock, now);
            LimitCharge {
                limit,
                rate,
                buckets: limit.buckets(&client),
                client,
                inherited,
                wait: None,
            }
        });

        let Some(first) = charges.next() else { return Ok(()) };
        match charges.next() {
            None if first.buckets.ambiguous.is_none() => self.admit_by_one(&first, now),
            second => {
                self.admit_by_all([first].into_iter().chain(second).chain(charges).collect(), now)
            }
        }
    }

    /// Admits a request with a single bucket. This common case needs only one lock and one lookup.
    fn admit_by_one<'l>(
        &self,
        charge: &LimitCharge<'l>,
        now: Moment,
    ) -> Result<(), ReachedLimit<'l>> {
        let id = charge.buckets.own;
        let taken =
            self.bucket(charge, id, &mut self.buckets.shard(id), now).take(&charge.rate, now);
        taken.or_else(|wait| self.refuse(charge.limit, &charge.client, wait))
    }

    /// Counts a request over a limit, and refuses it unless the limit is a dry run.
    fn refuse<'l>(
        &self,
        limit: &'l ActiveLimit,
        client: &LimitClient,
        wait: Duration,
    ) -> Result<(), ReachedLimit<'l>> {
        let client = self.count_refusal(limit, client);
        if limit.is_dry_run { Ok(()) } else { Err(ReachedLimit { limit, client, wait }) }
    }

    /// Counts a request over a limit, and returns the client's name as reports show it.
    fn count_refusal(&self, limit: &ActiveLimit, client: &LimitClient) -> String {
        let client = limit.reported(client);
        self.refusals().count(limit, &client);
        client
    }

    /// Admits a request that has several buckets, which are locked together.
    fn admit_by_all<'l>(
        &self,
        mut charges: Vec<LimitCharge<'l>>,
        now: Moment,
    ) -> Result<(), ReachedLimit<'l>> {
        // Check all limits before charging any.
        let mut locked = self.buckets.lock(charges.iter().flat_map(|it| all_ids(it.buckets)));
        for charge in &mut charges {
            let id = deciding_id(charge.buckets, &mut locked);
            if id != charge.buckets.own {
                // Create the client's own bucket too. Its existence shows `deciding_id` that this
                // client is active, in case another client has the same name.
                self.bucket(charge, charge.buckets.own, locked.shard(charge.buckets.own), now);
            }

            let bucket = self.bucket(charge, id, locked.shard(id), now);
            charge.wait = bucket.check(&charge.rate, now).err();
        }

        // Charge the request unless an enforced limit refuses it.
        let enforced = charges.iter().filter(|charge| !charge.limit.is_dry_run);
        let refusing = enforced.filter_map(|charge| Some((charge, charge.wait?)));
        let refusal = refusing.max_by_key(|(_, wait)| *wait);
        if refusal.is_none() {
            for charge in charges.iter().filter(|charge| charge.wait.is_none()) {
                self.commit(charge, &mut locked, now);
            }
        }
        drop(locked);

        // Count the refusals, but only once if two limits of one rule refuse.
        let mut refused: Vec<_> = charges.iter().filter(|charge| charge.wait.is_some()).collect();
        refused.dedup_by_key(|charge| (&charge.limit.rule, charge.limit.is_dry_run));
        for charge in refused {
            self.count_refusal(charge.limit, &charge.client);
        }

        let Some((LimitCharge { limit, client, .. }, wait)) = refusal else { return Ok(()) };
        Err(ReachedLimit { limit, client: limit.reported(client), wait })
    }

    /// How long a client has to wait if it has reached a limit. Changes no bucket and counts nothing.
    pub(crate) fn wait_of(
        &self,
        (limit, rate): (&ActiveLimit, RateLimit),
        client: &LimitClient,
        clock: &Clock,
    ) -> Option<Duration> {
        let now = clock.now();
        let inherited = self.inherited((limit, rate), client, clock, now);

        let buckets = limit.buckets(client);
        let mut locked = self.buckets.lock(all_ids(buckets));
        let id = deciding_id(buckets, &mut locked);
        let mut copy = locked.shard(id).get(id).cloned().unwrap_or_else(|| Bucket::new(now));
        drop(locked);

        copy.set_shared(limit.is_shared.then_some(rate));
        if let Some((edited_at, used)) = inherited {
            copy.inherit(edited_at, used);
        }
        copy.check(&rate, now).err()
    }

    /// Takes the usage of shared limits since the last call. If it does not fit into one report,
    /// clients with admitted requests take precedence, ordered by how much of their limit they have
    /// used.
    ///
    /// With `deferring_nodes`, the number of nodes that do the same, slight usage is left for a later
    /// report.
    pub fn report(&self, deferring_nodes: Option<usize>, now: Moment) -> Vec<Usage> {
        let is_deferred = |bucket: &Bucket| {
            deferring_nodes.is_some_and(|nodes| may_defer_report(bucket, nodes, now))
        };
        let mut usage = self.buckets.take_usage(is_deferred, now);
        if usage.len() > REPORT_BUCKETS {
            usage.select_nth_unstable_by(REPORT_BUCKETS, |(a, a_part), (b, b_part)| {
                (b.passed > 0).cmp(&(a.passed > 0)).then(b_part.total_cmp(a_part))
            });
            let left_out = usage.drain(REPORT_BUCKETS..);
            self.dropped.fetch_add(left_out.map(|(it, _)| u64::from(it.passed)).sum(), Relaxed);
        }

        usage.into_iter().map(|(usage, _)| usage).collect()
    }

    /// Applies the usage of shared limits that other nodes have reported.
    pub fn learn(&self, usage: &[Usage], now: Moment) {
        for &Usage { bucket, limit, passed, tried } in usage {
            let mut shard = self.buckets.shard(bucket);
            shard.get_or_create(bucket, limit, true, now).learn(passed, tried, now, rand::random());
        }
    }

    /// The levels of the buckets that are worth keeping across a restart.
    pub fn levels(&self, now: Moment) -> Vec<BucketLevel> {
        self.buckets.levels(now, |level| level.remaining >= KEPT_REMAINING_MIN)
    }

    /// Restores bucket levels that were saved `age` ago, unless the current level is higher.
    pub fn restore(&self, levels: &[BucketLevel], age: Duration, now: Moment) {
        for level in levels.iter().filter(|level| level.remaining > age) {
            let mut shard = self.buckets.shard(level.bucket);
            let bucket = shard.get_or_create(level.bucket, level.limit, level.is_shared, now);
            bucket.restore(now + level.remaining.saturating_sub(age));
        }
    }

    /// The clients that were refused since the last call, the most frequent first.
    pub fn refused(&self) -> Vec<RefusedClient> {
        self.refusals().take_clients()
    }

    /// Writes the refusals by rule as Prometheus text.
    pub fn write_metrics(&self, out: &mut String) {
        self.refusals().write_metrics(out);
    }

    fn commit(&self, charge: &LimitCharge<'_>, locked: &mut LockedBuckets<'_>, now: Moment) {
        let deciding = deciding_id(charge.buckets, locked);
        let own = charge.buckets.own;

        self.bucket(charge, deciding, locked.shard(deciding), now).commit(&charge.rate, now);
        if deciding != own {
            self.bucket(charge, own, locked.shard(own), now).commit(&charge.rate, now);
        }
    }

    /// Returns one of the client's buckets, updated to the current limit. A shared bucket is also
    /// listed for the next report.
    fn bucket<'b>(
        &self,
        charge: &LimitCharge<'_>,
        id: BucketId,
        shard: &'b mut BucketShard,
        now: Moment,
    ) -> &'b mut Bucket {
        let (limit, is_shared) = (charge.rate, charge.limit.is_shared);
        let bucket = if is_shared {
            let (bucket, is_first_use) = shard.use_shared(id, limit, now);
            if is_first_use {
                self.used.notify_one();
            }
            bucket
        } else {
            shard.get_or_create(id, limit, false, now)
        };

        bucket.set_shared(is_shared.then_some(limit));
        if let Some((edited_at, used)) = charge.inherited {
            bucket.inherit(edited_at, used);
        }
        bucket
    }

    /// Computes the usage that a client carries over from before a recent edit of the limit.
    ///
    /// Returns the time of the edit, and how long the new rate takes to refill that usage. At most
    /// the new burst is carried over.
    fn inherited(
        &self,
        (limit, rate): (&ActiveLimit, RateLimit),
        client: &LimitClient,
        clock: &Clock,
        now: Moment,
    ) -> Option<(Moment, Duration)> {
        let recent =
            limit.earlier_buckets(client, |it| clock.at(it.replaced_at) + rate.filling() > now);

        let carried = recent.filter_map(|(earlier, buckets)| {
            let edited_at = clock.at(earlier.replaced_at);
            let mut locked = self.buckets.lock(all_ids(buckets));
            let id = deciding_id(buckets, &mut locked);
            let remaining = locked.shard(id).get(id)?.remaining(edited_at);

            let requests = remaining.div_duration_f64(earlier.limit.interval());
            let requests = requests.min(f64::from(rate.burst));
            Some((edited_at, rate.interval().mul_f64(requests)))
        });
        carried.max_by_key(|(edited_at, used)| *edited_at + *used)
    }

    pub(super) fn refusals(&self) -> MutexGuard<'_, LimitRefusals> {
        self.refusals.locked()
    }
}

fn all_ids(buckets: ClientBuckets) -> impl Iterator<Item = BucketId> {
    let further = buckets.ambiguous.into_iter().flat_map(|it| [it.common, it.namesake]);
    std::iter::once(buckets.own).chain(further)
}

/// Selects the bucket against which a client's request is checked.
///
/// A key and an address can have the same text. While only one such client is active, it uses
/// their common bucket, because other nodes report its requests under that id. If both clients are
/// active, each uses its own bucket.
fn deciding_id(buckets: ClientBuckets, locked: &mut LockedBuckets<'_>) -> BucketId {
    match buckets.ambiguous {
        Some(it) if locked.shard(it.namesake).get(it.namesake).is_none() => it.common,
        _ => buckets.own,
    }
}

/// A bucket is saved across a restart only if it needs at least this long to refill. Other buckets
/// are full again by the time the restart ends.
const KEPT_REMAINING_MIN: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests {
    use tradewind_model::limits::NODE_BUCKETS;

    use super::*;

    #[test]
    fn full_rate_limit_report_keeps_heaviest_clients() {
        let (limiter, now) = (RateLimiter::default(), Moment::START);
        let limit = RateLimit { count: 10, window: Duration::from_mins(1), burst: 10 };
        let id = |number: u128| BucketId(number.to_le_bytes());
        for number in 0..2_000 {
            let mut shard = limiter.buckets.shard(id(number));
            for _ in 0..if number % 100 == 63 { 5 } else { 1 } {
                shard.use_shared(id(number), limit, now).0.commit(&limit, now);
            }
        }
        let report = limiter.report(None, now);
        assert_eq!(report.len(), REPORT_BUCKETS);
        assert_eq!(report.iter().filter(|usage| usage.passed == 5).count(), 20);
        assert_eq!(limiter.dropped.load(Relaxed), 2_000 - REPORT_BUCKETS as u64);
    }

    #[test]
    fn deferred_usage_is_reported_with_later_requests() {
        let (limiter, now) = (RateLimiter::default(), Moment::START);
        let limit = RateLimit { count: 6_000, window: Duration::from_mins(1), burst: 6_000 };
        let id = BucketId([1; 16]);

        let reported = [(); 10].map(|()| {
            limiter.buckets.shard(id).use_shared(id, limit, now).0.commit(&limit, now);
            limiter.report(Some(6), now).first().map_or(0, |usage| usage.passed)
        });

        assert_eq!(reported, [0, 0, 0, 0, 5, 0, 0, 0, 0, 5]);
    }

    #[test]
    #[ignore = "slow"]
    fn rate_limiter_keeps_busy_client_when_flooded_with_others() {
        let (limiter, now) = (RateLimiter::default(), Moment::START);
        let limit = RateLimit { count: 10, window: Duration::from_mins(1), burst: 10 };
        let usage = |number: u32, passed: u32| {
            let bucket =
                BucketId(*blake3::hash(&number.to_le_bytes()).as_bytes().first_chunk().unwrap());
            Usage { bucket, limit, passed, tried: passed }
        };
        limiter.learn(&[usage(0, 9)], now);
        for number in 1..500_000 {
            limiter.learn(&[usage(number, 1)], now);
        }
        let levels = limiter.levels(now);
        assert!((NODE_BUCKETS / 2..=NODE_BUCKETS).contains(&levels.len()), "{}", levels.len());
        let busy = levels.iter().find(|level| level.bucket == usage(0, 0).bucket).unwrap();
        assert_eq!(busy.remaining, Duration::from_secs(54));
    }
}
