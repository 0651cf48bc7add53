//! Counts what the response cache does with requests. Only rules with a cache have these counters.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Mutex, OnceLock};

use tradewind_model::lock::Locked;
use tradewind_model::reports::cache_traffic::{CacheRequests, CacheResult};
use tradewind_model::reports::traffic::Requests;

use crate::metric_text;

/// An upper bound on the number of distinct reasons for not storing a response.
const REASONS_MAX: usize = 40;
/// How much of a cookie's name is reported, in characters.
const COOKIE_NAME_MAX: usize = 80;

/// What the cache did with one request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CacheUse {
    pub result: CacheResult,
    /// Why the response was not stored.
    pub unstored: Option<&'static str>,
    /// Whether a stale response was sent because the targets failed.
    pub hides_failure: bool,
}

/// The counters of one rule with a cache.
#[derive(Debug, Default)]
pub struct CacheCounters {
    by_result: [AtomicU64; CacheResult::ALL.len()],
    hidden_failures: AtomicU64,
    /// The number of responses with a status of 500 or above that were served from the cache.
    reused_errors: AtomicU64,
    /// The number of background fetches, which no client waited for.
    background: AtomicU64,
    background_failures: AtomicU64,
    /// The responses that were not stored since the last summary, by reason.
    unstored: ReasonCounts,
    cookie_misses: AtomicU64,
    dropped_cookie: Mutex<Option<String>>,
    summarized: Mutex<CacheRequests>,
}

/// Counts the responses that the cache did not store, by reason. Each new reason claims the first
/// free slot and keeps it, so counting needs no lock.
#[derive(Debug)]
pub struct ReasonCounts([(OnceLock<&'static str>, AtomicU64); REASONS_MAX]);

impl CacheCounters {
    /// Counts a request whose response has begun.
    pub fn count(&self, cache: CacheUse, status: u16) {
        self.by_result[cache.result as usize].fetch_add(1, Relaxed);
        if cache.hides_failure {
            self.hidden_failures.fetch_add(1, Relaxed);
        }
        if status >= 500 && cache.result.is_reuse() {
            self.reused_errors.fetch_add(1, Relaxed);
        }
        if let Some(reason) = cache.unstored {
            self.unstored.count(reason);
        }
    }

    /// Counts a fetch that no client has waited for.
    pub fn count_background(&self, status: u16) {
        self.background.fetch_add(1, Relaxed);
        if status >= 500 {
            self.background_failures.fetch_add(1, Relaxed);
        }
    }

    /// Counts a response that was not stored because its request had a cookie.
    pub fn count_cookie_miss(&self) {
        self.cookie_misses.fetch_add(1, Relaxed);
    }

    /// Records the name of a cookie whose `Set-Cookie` header was withheld from a client.
    pub fn note_dropped_cookie(&self, name: &[u8]) {
        let name = name.escape_ascii().take(COOKIE_NAME_MAX).map(char::from).collect();
        *self.dropped_cookie.locked() = Some(name);
    }

    /// The misses that cookies have caused since the last call, and the last dropped cookie.
    pub fn take_cookies(&self) -> (u64, Option<String>) {
        (self.cookie_misses.swap(0, Relaxed), self.dropped_cookie.locked().take())
    }

    /// The total request counts so far.
    pub(crate) fn requests(&self) -> CacheRequests {
        CacheRequests {
            by_result: self.by_result.each_ref().map(|count| count.load(Relaxed)),
            hidden_failures: self.hidden_failures.load(Relaxed),
        }
    }

    /// Converts a rule's counts of client requests into counts of requests to its targets, which
    /// rollouts compare. Cache hits are excluded, and a stale response that hides a failure is
    /// counted as a failed request.
    pub fn at_targets(&self, all: Requests) -> Requests {
        let requests = self.requests();
        let reused_errors = self.reused_errors.load(Relaxed);
        Requests {
            answered: all.answered.saturating_sub(requests.reused())
                + requests.hidden_failures
                + self.background.load(Relaxed),
            failed: all.failed.saturating_sub(reused_errors)
                + requests.hidden_failures
                + self.background_failures.load(Relaxed),
        }
    }

    /// Returns the request counts since the last call, and the most frequent reason why a response
    /// was not stored.
    pub fn take(&self) -> (CacheRequests, Option<(&'static str, u64)>) {
        let now = self.requests();
        let mut summarized = self.summarized.locked();
        let earlier = std::mem::replace(&mut *summarized, now);

        let counts = self.unstored.used().map(|(reason, count)| (reason, count.swap(0, Relaxed)));
        let unstored = counts.filter(|(_, count)| *count > 0).max_by_key(|(_, count)| *count);
        (now.since(&earlier), unstored)
    }
}

impl ReasonCounts {
    /// Counts a response that was not stored.
    pub fn count(&self, reason: &'static str) {
        let slot = self.0.iter().find(|(word, _)| *word.get_or_init(|| reason) == reason);
        if let Some((_, count)) = slot {
            count.fetch_add(1, Relaxed);
        }
    }

    /// Writes the counts as Prometheus text.
    pub(crate) fn write(&self, out: &mut String) {
        let counts = self.used().map(|(reason, count)| ([("reason", reason)], count.load(Relaxed)));
        let help = "Responses that the cache did not store, by reason.";
        metric_text::samples("tradewind_cache_unstored_total", "counter", help, counts, out);
    }

    fn used(&self) -> impl Iterator<Item = (&'static str, &AtomicU64)> {
        self.0.iter().map_while(|(word, count)| Some((*word.get()?, count)))
    }
}

impl Default for ReasonCounts {
    fn default() -> ReasonCounts {
        ReasonCounts(std::array::from_fn(|_| Default::default()))
    }
}

/// Writes the samples of one rule; `counts` are in the order of `CacheResult::ALL`.
pub(crate) fn write_results(name: &str, rule: &str, counts: &[u64], out: &mut String) {
    for (result, count) in CacheResult::ALL.iter().zip(counts).filter(|(_, count)| **count > 0) {
        metric_text::sample(name, &[("rule", rule), ("result", result.as_str())], count, out);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn used(result: CacheResult) -> CacheUse {
        CacheUse { result, unstored: None, hides_failure: false }
    }

    #[test]
    fn upstream_stats_exclude_cache_hits_but_include_masked_failures() {
        let counters = CacheCounters::default();
        (0..90).for_each(|_| counters.count(used(CacheResult::Hit), 200));
        counters.count(used(CacheResult::Hit), 503);
        counters.count(used(CacheResult::Miss), 503);
        (0..5).for_each(|_| counters.count(used(CacheResult::Revalidated), 200));
        let hiding = CacheUse { hides_failure: true, ..used(CacheResult::Stale) };
        (0..3).for_each(|_| counters.count(hiding, 200));
        let seen = counters.at_targets(Requests { answered: 100, failed: 2 });
        assert_eq!(seen, Requests { answered: 9, failed: 4 });
    }

    #[test]
    fn cache_summary_reports_top_uncacheable_reason_per_interval() {
        let counters = CacheCounters::default();
        let miss = |reason| CacheUse { unstored: Some(reason), ..used(CacheResult::Miss) };
        for reason in ["private", "set_cookie", "set_cookie"] {
            counters.count(miss(reason), 200);
        }
        let (requests, unstored) = counters.take();
        assert_eq!((requests.total(), unstored), (3, Some(("set_cookie", 2))));
        counters.count(miss("private"), 200);
        let (requests, unstored) = counters.take();
        assert_eq!((requests.total(), unstored), (1, Some(("private", 1))));
        assert_eq!(counters.take(), (CacheRequests::default(), None));
    }
}
