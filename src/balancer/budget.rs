//! The retry budget of a rule: a share of its recent successes, plus a fixed minimum.
//!
//! The idea is Finagle's. A fixed number of retries per request can turn an overload into a retry
//! storm, but a share of the load cannot.
//!
//! The counts are a sliding window of ten slots, which the traffic threads share without a lock.
//! Threads that race when the slot changes may lose a count or two, so the limit may be off by as
//! much.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU32, AtomicU64};

use tradewind_model::moment::Moment;
use tradewind_model::rule::RetryBudget;

/// The recent successes and retries of one rule.
///
/// The fields that a request without retries writes come first, so that they are adjacent in
/// memory.
#[derive(Debug, Default)]
#[repr(C)]
pub struct Budget {
    /// The number of the current period (a tenth of the window), shifted left by one bit. The
    /// lowest bit is `REPEATED`. The value is 0 until the first use.
    number: AtomicU64,
    /// The successes in each of the last ten periods, indexed by the period's number modulo
    /// `SLOTS`.
    successes: [AtomicU32; SLOTS],
    repeats: [AtomicU32; SLOTS],
    /// Requests that ended in a timeout although they asked for a retry.
    timeouts: [AtomicU32; SLOTS],
}

impl Budget {
    /// Records a successful request, which adds to the budget.
    pub fn earn(&self, terms: &RetryBudget, now: Moment) {
        self.successes[self.slot(terms, now)].fetch_add(1, Relaxed);
    }

    /// Takes one retry from the budget. Returns `false` if none is left.
    pub(crate) fn spend(&self, terms: &RetryBudget, now: Moment) -> bool {
        let slot = self.slot(terms, now);
        let (successes, repeats) = self.sums();
        let allowed = f64::from(repeats) + 1.0 <= allowance(terms, successes);

        if allowed {
            self.repeats[slot].fetch_add(1, Relaxed);
            // Set the flag after counting the retry. If it were set first, a thread that advances
            // the window in between could clear it.
            self.number.fetch_or(REPEATED, Relaxed);
        }
        allowed
    }

    /// Records a request that ended in a timeout, after a retry or because it was denied one.
    pub(crate) fn timed_out(&self, terms: &RetryBudget, now: Moment) {
        self.timeouts[self.slot(terms, now)].fetch_add(1, Relaxed);
        self.number.fetch_or(REPEATED, Relaxed);
    }

    /// Whether the budget allows a retry after a timeout.
    ///
    /// The fixed minimum does not apply while most attempts fail. The targets are still working on
    /// the first attempts, so retries would prolong an overload.
    pub(crate) fn allows_timeout(&self, terms: &RetryBudget, now: Moment) -> bool {
        if self.number.load(Relaxed) & REPEATED == 0 {
            return true;
        }

        self.slot(terms, now);
        let (successes, repeats) = self.sums();
        let timeouts = sum(&self.timeouts);
        let is_overloaded =
            timeouts >= MIN_TIMEOUTS && timeouts.saturating_add(repeats) > successes;

        let min_per_second = if is_overloaded { 0 } else { terms.min_per_second };
        f64::from(repeats) + 1.0 <= allowance(&RetryBudget { min_per_second, ..*terms }, successes)
    }

    /// Returns the unused fraction of the budget, from 0.0 to 1.0, or `None` if there were no
    /// recent retries.
    pub fn remaining(&self, terms: &RetryBudget, now: Moment) -> Option<f64> {
        if self.number.load(Relaxed) & REPEATED == 0 {
            return None;
        }

        self.slot(terms, now);
        let (successes, repeats) = self.sums();
        let allowance = allowance(terms, successes);
        (repeats > 0).then(|| (1.0 - f64::from(repeats) / allowance).max(0.0))
    }

    /// Advances the window to `now`, clears the expired slots, and returns the index of the current
    /// slot.
    fn slot(&self, terms: &RetryBudget, now: Moment) -> usize {
        let number = period_number(terms, now);
        let found = self.number.load(Relaxed);
        let before = found >> 1;
        let repeated = found & REPEATED;

        // Move the window if a new period has begun. A slightly older period only means that this
        // thread's time lags behind another's. A period that is more than a window older means that
        // the window's length has changed, which resets all slots.
        if number > before || number + (SLOTS as u64) < before {
            let gone = number.checked_sub(before).unwrap_or(u64::MAX).min(SLOTS as u64);
            let kept = if gone < SLOTS as u64 { repeated } else { 0 };
            let next = number << 1 | kept;

            if self.number.compare_exchange(found, next, Relaxed, Relaxed).is_ok() {
                for left in (number + 1 - gone..=number).map(slot) {
                    self.successes[left].store(0, Relaxed);
                    // Clear these counters only if they were used. Retries are rare, and with very
                    // many rules the counters are not in the CPU cache.
                    if repeated != 0 {
                        self.repeats[left].store(0, Relaxed);
                        self.timeouts[left].store(0, Relaxed);
                    }
                }
            }
        }

        slot(number)
    }

    /// Returns the numbers of successes and of retries in the window.
    fn sums(&self) -> (u32, u32) {
        (sum(&self.successes), sum(&self.repeats))
    }
}

fn sum(slots: &[AtomicU32; SLOTS]) -> u32 {
    slots.iter().fold(0, |sum, slot| sum.saturating_add(slot.load(Relaxed)))
}

fn slot(number: u64) -> usize {
    (number % SLOTS as u64) as usize
}

/// How many retries are allowed in a window with this many successes.
fn allowance(terms: &RetryBudget, successes: u32) -> f64 {
    f64::from(successes) * terms.ratio
        + f64::from(terms.min_per_second) * terms.window.as_secs_f64()
}

fn period_number(terms: &RetryBudget, now: Moment) -> u64 {
    let length = u64::try_from(terms.window.as_nanos()).unwrap_or(u64::MAX) / SLOTS as u64;
    now.as_nanos() / length.max(1) + SLOTS as u64
}

/// The number of periods into which the window is divided.
const SLOTS: usize = 10;
/// How many timeouts a window must have to indicate an overload, however few requests the rule has.
const MIN_TIMEOUTS: u32 = 3;
/// The bit of `Budget::number` that is set while the window may contain retries or timeouts.
const REPEATED: u64 = 1;

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const TERMS: RetryBudget =
        RetryBudget { ratio: 0.2, min_per_second: 1, window: Duration::from_secs(10) };

    fn at(millis: u64) -> Moment {
        Moment::START + Duration::from_millis(millis)
    }

    fn spend_all(budget: &Budget, terms: &RetryBudget, now: Moment) -> usize {
        (0..10_000).take_while(|_| budget.spend(terms, now)).count()
    }

    #[test]
    fn retry_budget_allows_minimum_without_traffic() {
        let budget = Budget::default();
        assert_eq!(budget.remaining(&TERMS, at(5)), None);
        assert_eq!(spend_all(&budget, &TERMS, at(5)), 10, "one a second for ten seconds");
        assert_eq!(budget.remaining(&TERMS, at(5)), Some(0.0));
    }

    #[test]
    fn retry_budget_grows_with_recent_requests() {
        let budget = Budget::default();
        for millis in 0..1_000 {
            budget.earn(&TERMS, at(millis * 10));
        }
        assert_eq!(spend_all(&budget, &TERMS, at(9_999)), 210);
        assert_eq!(spend_all(&budget, &TERMS, at(14_000)), 0, "half a window later");
        assert_eq!(spend_all(&budget, &TERMS, at(30_000)), 10, "all of it is forgotten");
    }

    #[test]
    fn spent_retries_expire_as_window_slides() {
        let budget = Budget::default();
        assert!(budget.spend(&TERMS, at(500)));
        assert!(budget.spend(&TERMS, at(9_500)));
        assert!(budget.spend(&TERMS, at(9_600)));
        assert_eq!(budget.remaining(&TERMS, at(10_400)), Some(0.8), "the first one has left");
        assert_eq!(budget.remaining(&TERMS, at(18_999)), Some(0.8));
        assert_eq!(budget.remaining(&TERMS, at(19_000)), None, "so have the others");
        assert!(budget.spend(&TERMS, at(19_500)));
        assert_eq!(budget.remaining(&TERMS, at(90_000)), None, "a pause is longer than a window");
        assert_eq!(spend_all(&budget, &TERMS, at(90_001)), 10);
    }

    #[test]
    fn retry_budget_handles_late_timestamps_and_window_changes() {
        let budget = Budget::default();
        budget.earn(&TERMS, at(9_999));
        budget.earn(&TERMS, at(10_001));
        budget.earn(&TERMS, at(9_999));
        assert_eq!(budget.sums().0, 3, "being behind forgets nothing");
        let longer = RetryBudget { window: Duration::from_secs(10_000), ..TERMS };
        budget.earn(&longer, at(10_002));
        assert_eq!(budget.sums().0, 4, "nor does a window that begins nearby");
        budget.earn(&TERMS, at(600_000));
        assert_eq!(budget.sums().0, 1);
        budget.earn(&longer, at(600_001));
        assert_eq!(budget.sums().0, 1, "of another window nothing is kept");
    }

    #[test]
    fn timeout_retries_stop_while_most_attempts_time_out() {
        let budget = Budget::default();
        for _ in 0..5 {
            assert!(budget.allows_timeout(&TERMS, at(0)) && budget.spend(&TERMS, at(0)));
        }
        (0..3).for_each(|_| budget.timed_out(&TERMS, at(1_000)));
        assert!(!budget.allows_timeout(&TERMS, at(1_000)), "the repeats have timed out too");
        assert!(budget.spend(&TERMS, at(1_000)), "other failures keep the minimum");
        (0..9).for_each(|_| budget.earn(&TERMS, at(2_000)));
        assert!(budget.allows_timeout(&TERMS, at(2_000)), "half of the attempts succeed");
        (0..50).for_each(|_| budget.timed_out(&TERMS, at(3_000)));
        assert!(!budget.allows_timeout(&TERMS, at(12_000)));
        assert!(budget.allows_timeout(&TERMS, at(13_000)), "the window has passed");
    }

    #[test]
    fn zero_retry_budget_allows_no_retries() {
        let budget = Budget::default();
        let terms = RetryBudget { ratio: 0.0, min_per_second: 0, ..TERMS };
        budget.earn(&terms, at(0));
        assert!(!budget.spend(&terms, at(0)));
        assert_eq!(budget.remaining(&terms, at(0)), None);
    }
}
