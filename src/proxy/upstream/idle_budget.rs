//! How many idle connections to targets a traffic thread keeps, and which of them it closes first.
//!
//! Each thread has an equal share of the node's limit, so threads need no coordination. A request
//! costs a few additions to counters that only its thread writes. A thread that exceeds its share
//! scans its idle connections once and closes a batch of them.

use std::cell::Cell;
use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tradewind_telemetry::request_metrics::ThreadMetrics;

/// How far below the limit of idle connections an eviction may go, so that the next scan is not
/// needed at once. Closing this many connections delays the thread's requests by less than a
/// millisecond.
const MAX_BATCH: usize = 32;

/// The limit on one thread's idle connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MaxIdle {
    /// A fixed limit, regardless of load.
    Fixed(usize),
    /// This many connections above the thread's recent peak of concurrent exchanges. A busy target
    /// will soon need all of its connections again.
    AbovePeak(usize),
}

/// Counts the idle connections and the exchanges of one thread.
pub(crate) struct IdleBudget {
    max: MaxIdle,
    /// The thread's metrics, which hold the number of idle connections.
    tally: Arc<ThreadMetrics>,
    exchanges: Cell<usize>,
    /// The peak of concurrent exchanges in the current period.
    period_peak: Cell<usize>,
    /// The peak of concurrent exchanges in the current and the previous period.
    peak: Cell<usize>,
}

/// Counts a connection as idle until it is dropped.
pub(super) struct IdleGuard(Rc<IdleBudget>);

/// An idle connection that could be closed.
pub(super) struct EvictionCandidate {
    /// The hashed id of the rule that uses the connection's target.
    pub(super) rule: u64,
    pub(super) idle: Duration,
}

impl IdleBudget {
    pub(crate) fn new(max: MaxIdle, tally: Arc<ThreadMetrics>) -> Rc<IdleBudget> {
        let zero = Cell::default;
        Rc::new(IdleBudget { max, tally, exchanges: zero(), period_peak: zero(), peak: zero() })
    }

    /// Creates a budget that has no limit and appears in no metric.
    pub(crate) fn unlimited() -> Rc<IdleBudget> {
        IdleBudget::new(MaxIdle::Fixed(usize::MAX), Arc::default())
    }

    /// Counts one more idle connection.
    pub(super) fn guard(self: &Rc<Self>) -> IdleGuard {
        self.tally.idle_target_connections.add(1);
        IdleGuard(self.clone())
    }

    pub(super) fn exchange_begun(&self) {
        let exchanges = self.exchanges.get() + 1;
        self.exchanges.set(exchanges);
        if exchanges > self.period_peak.get() {
            self.period_peak.set(exchanges);
            self.peak.set(self.peak.get().max(exchanges));
        }
    }

    pub(super) fn exchange_ended(&self) {
        self.exchanges.set(self.exchanges.get() - 1);
    }

    /// Starts a new period, and keeps only the peak of the period that has just ended.
    pub(super) fn begin_period(&self) {
        self.peak.set(self.period_peak.replace(self.exchanges.get()));
    }

    pub(super) fn has_room(&self) -> bool {
        self.tally.idle_target_connections.get() < self.limit() as u64
    }

    pub(super) fn is_exceeded(&self) -> bool {
        self.tally.idle_target_connections.get() > self.limit() as u64
    }

    /// Returns for each candidate whether to close it, and counts the evictions.
    ///
    /// Connections are ranked by their idle time multiplied by their rule's number of idle
    /// connections, and the highest are closed. By idle time alone, a rule with very many targets
    /// would displace all other rules. By number alone, unused connections would displace the
    /// connections of a busy rule.
    pub(super) fn choose_evicted(&self, candidates: &[EvictionCandidate]) -> Vec<bool> {
        let mut evicted = vec![false; candidates.len()];
        let limit = self.limit();
        if candidates.len() <= limit {
            return evicted;
        }

        let mut of_rule = HashMap::<u64, u128>::new();
        for candidate in candidates {
            *of_rule.entry(candidate.rule).or_default() += 1;
        }
        let cost =
            |candidate: &EvictionCandidate| candidate.idle.as_nanos() * of_rule[&candidate.rule];
        let mut costs: Vec<(u128, usize)> = candidates.iter().map(cost).zip(0..).collect();

        let kept = limit - (limit / 8).min(MAX_BATCH);
        costs.select_nth_unstable(kept);
        for (_, index) in &costs[kept..] {
            evicted[*index] = true;
        }

        self.tally.evicted_target_connections.add((costs.len() - kept) as u64);
        evicted
    }

    fn limit(&self) -> usize {
        match self.max {
            MaxIdle::Fixed(limit) => limit,
            MaxIdle::AbovePeak(limit) => limit + self.peak.get(),
        }
    }
}

impl Drop for IdleGuard {
    fn drop(&mut self) {
        self.0.tally.idle_target_connections.subtract(1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// So many connections of each rule, whose idle times rise in steps of so many milliseconds.
    /// Returns how many of each rule a limit of 100 keeps.
    fn kept(rules: &[(u64, u64)]) -> Vec<usize> {
        let mut candidates = Vec::new();
        for (rule, &(count, step)) in (0..).zip(rules) {
            let idle = |rank| Duration::from_millis(rank * step);
            candidates.extend((1..=count).map(|rank| EvictionCandidate { rule, idle: idle(rank) }));
        }
        let budget = IdleBudget::new(MaxIdle::Fixed(100), Arc::default());
        let mut kept = vec![0; rules.len()];
        for (candidate, evicted) in candidates.iter().zip(budget.choose_evicted(&candidates)) {
            kept[candidate.rule as usize] += usize::from(!evicted);
        }
        kept
    }

    #[test]
    fn idle_connections_are_evicted_in_batches_above_limit() {
        assert_eq!(kept(&[(100, 1)]), [100]);
        assert_eq!(kept(&[(101, 1)]), [88]);
    }

    #[test]
    fn large_rule_does_not_evict_connections_of_quiet_rule() {
        assert_eq!(kept(&[(100, 10), (2, 5_000)]), [86, 2]);
    }

    #[test]
    fn unused_connections_are_evicted_before_busy_ones() {
        let rules = [vec![(50, 1)], vec![(1, 10_000); 60]].concat();
        assert_eq!(kept(&rules)[0], 50);
    }

    #[test]
    fn traffic_peak_temporarily_raises_only_default_idle_limit() {
        let after_peak = |max| {
            let budget = IdleBudget::new(max, Arc::default());
            (0..5_000).for_each(|_| budget.exchange_begun());
            (0..4_990).for_each(|_| budget.exchange_ended());
            [(); 3].map(|()| {
                let limit = budget.limit();
                budget.begin_period();
                limit
            })
        };
        assert_eq!(after_peak(MaxIdle::AbovePeak(100)), [5_100, 5_100, 110]);
        assert_eq!(after_peak(MaxIdle::Fixed(100)), [100; 3]);
    }
}
