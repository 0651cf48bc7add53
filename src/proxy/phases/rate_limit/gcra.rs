//! Buckets of rate limits: the generic cell rate algorithm (GCRA), also for a limit that a fleet shares.
//!
//! The time and random numbers are arguments, so the code is deterministic.
//!
//! A request for a shared limit has to fit into two buckets. The first counts the requests that
//! this node has admitted, and is exact. The second also counts the requests of other nodes, once
//! their reports arrive. Delayed reports can arrive together, so the second bucket is larger by
//! `REPORT_DELAY_MAX`. It can be overdrawn, and then refuses requests until the debt is repaid.
//!
//! As long as all reports arrive within that delay:
//!
//! * a client that keeps to the limit is never refused;
//! * in any time `t`, a fleet admits at most `rate * t + nodes * (burst + rate * delay)` requests.
//!
//! `tests/sim/rate_limits.rs` checks both.

use std::time::Duration;

use tradewind_model::moment::Moment;
use tradewind_model::rule::rate_limit::{REPORT_DELAY_MAX, RateLimit};

/// One client's use of a rate limit.
#[derive(Clone, Debug)]
pub struct Bucket {
    /// When the bucket is full again, counting only this node's requests. The moment is in the past
    /// while the bucket is full.
    full_at: Moment,
    /// The fleet-wide state, if the fleet shares the limit.
    shared: Option<Box<FleetBucket>>,
}

/// What a node knows about the requests of a client at all nodes.
#[derive(Clone, Debug)]
struct FleetBucket {
    limit: RateLimit,
    /// When the bucket is full again, counting the admitted requests of all nodes.
    full_at: Moment,
    /// When the bucket would be full again if every attempt had been admitted. This shows whether
    /// the client exceeds the limit.
    attempts_full_at: Moment,
    /// The attempts at this node in about the last second.
    own_attempts: RecentCount,
    other_attempts: RecentCount,
    /// The fraction of a request that this node may admit while it throttles the client.
    credit: f64,
    /// The requests that this node has admitted since its last report.
    passed: u32,
    /// The requests that this node has admitted or refused since its last report.
    tried: u32,
    /// Requests that all nodes have admitted since `created`.
    admitted: u32,
    created: Moment,
}

/// A count that decays exponentially, with a time constant of one second.
#[derive(Clone, Copy, Debug, Default)]
struct RecentCount {
    value: f64,
    at: Moment,
}

impl Bucket {
    /// A full bucket of a limit that applies to each node.
    pub fn new(now: Moment) -> Bucket {
        Bucket { full_at: now, shared: None }
    }

    /// A full bucket of a limit that the fleet shares.
    pub fn shared(limit: RateLimit, now: Moment) -> Bucket {
        let mut bucket = Bucket::new(now);
        bucket.set_shared(Some(limit));
        bucket
    }

    /// Switches between a shared limit and a per-node limit (`None`). The count of this node's own
    /// requests is kept.
    pub fn set_shared(&mut self, limit: Option<RateLimit>) {
        if self.limit() == limit {
            return;
        }

        self.shared = limit.map(|limit| {
            Box::new(FleetBucket {
                limit,
                full_at: self.full_at,
                attempts_full_at: self.full_at,
                own_attempts: RecentCount::default(),
                other_attempts: RecentCount::default(),
                credit: 0.0,
                passed: 0,
                tried: 0,
                admitted: 0,
                created: self.full_at,
            })
        });
    }

    /// Admits a request: `check`, and then `commit`.
    ///
    /// # Errors
    /// The limit is reached. The error is the time after which the client may try again.
    pub fn take(&mut self, limit: &RateLimit, now: Moment) -> Result<(), Duration> {
        self.check(limit, now)?;
        self.commit(limit, now);
        Ok(())
    }

    /// Checks whether the limit admits a request, without consuming any capacity.
    ///
    /// # Errors
    /// The limit is reached. The error is the time after which the client may try again.
    pub fn check(&mut self, limit: &RateLimit, now: Moment) -> Result<(), Duration> {
        let mut wait = (self.full_at.since(now) + limit.interval()).saturating_sub(limit.filling());

        if let Some(shared) = &mut self.shared {
            let needed = shared.full_at.since(now) + limit.interval();
            wait = wait.max(needed.saturating_sub(shared.capacity()));
            if wait.is_zero() && shared.throttles(now) {
                wait = limit.interval().min(REPORT_DELAY_MAX);
            }

            if !wait.is_zero() {
                shared.count_own_attempt(now);
            }
        }

        if wait.is_zero() { Ok(()) } else { Err(wait) }
    }

    /// Counts a request that all of its limits have admitted.
    pub fn commit(&mut self, limit: &RateLimit, now: Moment) {
        self.full_at = self.full_at.max(now) + limit.interval();
        if let Some(shared) = &mut self.shared {
            shared.count_own_attempt(now);
            shared.full_at = shared.full_at.max(now) + limit.interval();
            shared.passed = shared.passed.saturating_add(1);
            shared.admitted = shared.admitted.saturating_add(1);
        }
    }

    /// Applies a report from other nodes, which admitted `passed` out of `tried` requests. `chance`
    /// is a random number from 0 to 1.
    pub fn learn(&mut self, passed: u32, tried: u32, now: Moment, chance: f64) {
        let Some(shared) = &mut self.shared else { return };

        shared.full_at = shared.full_at.max(now) + shared.limit.interval() * passed;
        shared.admitted = shared.admitted.saturating_add(passed);
        shared.count_attempts(tried, now);
        shared.other_attempts.add(tried, now);

        // Randomise the credit. If each node may admit only a fraction of a request, they would
        // otherwise all admit or all refuse together.
        shared.credit = chance;
    }

    /// Returns how many requests this node has admitted and seen since the last report, if any.
    ///
    /// The arguments are unused.
    pub fn report(&mut self, _nodes: usize, _now: Moment) -> Option<(u32, u32)> {
        let shared = self.shared.as_mut().filter(|shared| shared.tried > 0)?;
        Some((std::mem::take(&mut shared.passed), std::mem::take(&mut shared.tried)))
    }

    /// Restores earlier use of the limit, unless the bucket already records more. The restored use
    /// is not reported to other nodes.
    pub fn restore(&mut self, full_at: Moment) {
        match &mut self.shared {
            Some(shared) => shared.full_at = shared.full_at.max(full_at),
            None => self.full_at = self.full_at.max(full_at),
        }
    }

    /// Carries over the capacity that was `used` under the previous version of the limit, which
    /// ended at `replaced_at`. Calling this again changes nothing.
    pub fn inherit(&mut self, replaced_at: Moment, used: Duration) {
        // Add the requests that other nodes have admitted since the replacement, but only for a new
        // bucket. A bucket can be older during a rollout or after a revert. Its count then includes
        // requests that have expired, or are already part of `used`.
        let since = self.shared.as_ref().filter(|it| it.created + REPORT_DELAY_MAX >= replaced_at);
        let since = since.map_or(Duration::ZERO, |it| it.limit.interval() * it.admitted);
        self.restore(replaced_at + used + since);
    }

    /// The limit, if the fleet shares it.
    pub fn limit(&self) -> Option<RateLimit> {
        self.shared.as_ref().map(|shared| shared.limit)
    }

    /// The time until the bucket is full. If it is zero, the bucket is equivalent to a new one.
    pub fn remaining(&self, now: Moment) -> Duration {
        self.shared.as_ref().map_or(self.full_at, |shared| shared.full_at).since(now)
    }
}

/// Whether a bucket's unreported usage is so small that it can wait for further requests, in a fleet of
/// this many `nodes`.
///
/// All nodes together then defer no more than the limit refills in `DEFERRED_REFILL`, which has the
/// effect of that much extra delay. They defer less the closer the client is to its limit, and nothing
/// once it is refused.
pub fn may_defer_report(bucket: &Bucket, nodes: usize, now: Moment) -> bool {
    let Some(shared) = &bucket.shared else { return false };
    let room = 1.0 - shared.limit.used_part(bucket.remaining(now));
    let share = DEFERRED_REFILL.div_duration_f64(shared.limit.interval()) / nodes as f64;
    shared.tried == shared.passed && f64::from(shared.passed) <= share * room
}

impl FleetBucket {
    /// The size of the fleet's bucket, as the time in which it fills.
    fn capacity(&self) -> Duration {
        self.limit.filling() + REPORT_DELAY_MAX
    }

    /// Whether to refuse a request although there is capacity, because other nodes compete for that
    /// capacity.
    ///
    /// Without throttling, all nodes would spend the same capacity before their reports arrive, and
    /// the client would see floods alternate with long refusals. Instead, each node admits the same
    /// fraction of its attempts, so that the fleet spends the capacity in about a second. Only
    /// clients above the limit are throttled.
    fn throttles(&mut self, now: Moment) -> bool {
        let is_over_limit = self.attempts_full_at.since(now) > self.capacity();
        let others = self.other_attempts.at(now);
        if !is_over_limit || others < COMPETING_ATTEMPTS_MIN {
            return false;
        }

        let room = self.capacity().saturating_sub(self.full_at.since(now));
        let room = room.div_duration_f64(self.limit.interval());
        self.credit += (room / (self.own_attempts.at(now) + others)).min(1.0);

        if self.credit < 1.0 {
            return true;
        }
        self.credit -= 1.0;
        false
    }

    fn count_own_attempt(&mut self, now: Moment) {
        self.count_attempts(1, now);
        self.own_attempts.add(1, now);
        self.tried = self.tried.saturating_add(1);
    }

    fn count_attempts(&mut self, count: u32, now: Moment) {
        let interval = self.limit.interval();
        // Cap the backlog of attempts, so that throttling ends soon after the client has slowed
        // down.
        let cap = now + self.capacity() + REPORT_DELAY_MAX.max(interval * 2);
        self.attempts_full_at = (self.attempts_full_at.max(now) + interval * count).min(cap);
    }
}

impl RecentCount {
    fn at(&self, now: Moment) -> f64 {
        self.value * (-now.since(self.at).as_secs_f64()).exp()
    }

    fn add(&mut self, count: u32, now: Moment) {
        *self = RecentCount { value: self.at(now) + f64::from(count), at: now };
    }
}

/// The attempts per second at other nodes from which throttling applies. Below this rate, two nodes
/// rarely spend the same capacity.
const COMPETING_ATTEMPTS_MIN: f64 = 2.0;
/// The part of `REPORT_DELAY_MAX` that deferred reports may use up.
const DEFERRED_REFILL: Duration = Duration::from_millis(250);

#[cfg(test)]
mod tests {
    use super::*;

    const TEN_A_SECOND: RateLimit =
        RateLimit { count: 10, window: Duration::from_secs(1), burst: 10 };

    fn ms(millis: u64) -> Moment {
        Moment::START + Duration::from_millis(millis)
    }

    #[test]
    fn token_bucket_allows_burst_then_steady_rate() {
        let limit = RateLimit { burst: 3, ..TEN_A_SECOND };
        for mut bucket in [Bucket::new(ms(0)), Bucket::shared(limit, ms(0))] {
            let passed = (0..10).filter(|_| bucket.take(&limit, ms(0)).is_ok()).count();
            assert_eq!(passed, 3);
            assert_eq!(bucket.take(&limit, ms(40)), Err(Duration::from_millis(60)));
            assert_eq!(bucket.take(&limit, ms(100)), Ok(()));
            assert!(bucket.take(&limit, ms(199)).is_err() && bucket.take(&limit, ms(200)).is_ok());
            let passed = (200..10_200).filter(|at| bucket.take(&limit, ms(*at)).is_ok()).count();
            assert_eq!(passed, 99);
            assert!(!bucket.remaining(ms(10_300)).is_zero());
            assert!(bucket.remaining(ms(10_800)).is_zero());
        }
    }

    #[test]
    fn shared_bucket_reports_first_request_once() {
        let limit = RateLimit { count: 1_000, window: Duration::from_hours(1), burst: 10 };
        let mut bucket = Bucket::shared(limit, ms(0));
        assert!(bucket.take(&limit, ms(0)).is_ok());
        assert_eq!(bucket.report(1, ms(10)), Some((1, 1)));
        assert_eq!(bucket.report(1, ms(20)), None);
    }

    #[test]
    fn overdrawn_bucket_returns_accurate_retry_delay() {
        let mut bucket = Bucket::shared(TEN_A_SECOND, ms(0));
        assert!(bucket.take(&TEN_A_SECOND, ms(0)).is_ok());
        bucket.learn(599, 599, ms(0), 0.0);
        assert_eq!(bucket.take(&TEN_A_SECOND, ms(0)), Err(Duration::from_millis(58_100)));
        assert!(bucket.take(&TEN_A_SECOND, ms(58_099)).is_err());
        assert!(bucket.take(&TEN_A_SECOND, ms(58_100)).is_ok());
    }

    #[test]
    fn isolated_node_enforces_full_rate_limit() {
        let limit = RateLimit { burst: 1, ..TEN_A_SECOND };
        let mut bucket = Bucket::shared(limit, ms(0));
        bucket.learn(5, 500, ms(0), 0.0);
        let passed = (20_000..30_000).filter(|at| bucket.take(&limit, ms(*at)).is_ok()).count();
        assert_eq!(passed, 100);
    }

    #[test]
    fn inherited_bucket_usage_is_added_only_once() {
        let used = Duration::from_millis(500);
        let mut bucket = Bucket::shared(TEN_A_SECOND, ms(5_000));
        bucket.learn(3, 3, ms(5_000), 0.0);
        for _ in 0..2 {
            bucket.inherit(ms(5_000), used);
            assert_eq!(bucket.remaining(ms(5_000)), Duration::from_millis(800));
        }
        let mut older = Bucket::shared(TEN_A_SECOND, ms(0));
        older.learn(10, 10, ms(0), 0.0);
        older.inherit(ms(5_000), used);
        assert_eq!(older.remaining(ms(5_000)), used, "its own requests are repaid");
    }

    #[test]
    fn changing_rate_limit_scope_preserves_local_usage() {
        let mut bucket = Bucket::new(ms(0));
        bucket.commit(&TEN_A_SECOND, ms(0));
        bucket.set_shared(Some(TEN_A_SECOND));
        bucket.learn(4, 4, ms(0), 0.0);
        assert_eq!(bucket.remaining(ms(0)), Duration::from_millis(500));
        bucket.set_shared(None);
        assert_eq!(bucket.remaining(ms(0)), Duration::from_millis(100));
    }
}
