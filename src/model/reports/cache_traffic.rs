//! What the response cache did with requests, as counts that add up over nodes.

use crate::words;

words! {
    /// How the cache answered a request of a rule with the filter `cache`.
    pub enum CacheResult {
        /// A fresh stored response was served.
        Hit = "hit",
        /// A stale response was served, during revalidation or because the targets fail.
        Stale = "stale",
        /// A stored response was served after the target confirmed it.
        Revalidated = "revalidated",
        /// The request shared a response that another request was fetching.
        Collapsed = "collapsed",
        /// The response came from a parent's cache.
        Parent = "parent",
        /// The response came from a target.
        Miss = "miss",
        /// The request cannot use the cache.
        Bypass = "bypass",
    }
}

/// Request counts for rules with a cache.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CacheRequests {
    /// The number of requests with each result, in the order of `CacheResult::ALL`.
    pub by_result: [u64; CacheResult::ALL.len()],
    /// The stale responses that were sent because the targets failed.
    pub hidden_failures: u64,
}

/// How much the cache of one node holds, or the caches of several nodes together.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CacheSize {
    /// The memory in use.
    pub bytes: u64,
    /// The memory that may be used.
    pub limit_bytes: u64,
    /// The number of keys with stored responses.
    pub entries: u64,
}

/// The part of a traffic summary that covers the cache.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CacheSummary {
    /// The requests of all rules with a cache.
    pub total: CacheRequests,
    /// What the cache holds at the time of the summary.
    pub size: CacheSize,
}

/// The requests of one rule with a cache.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RuleCacheTraffic {
    /// The rule's requests, by cache result.
    pub requests: CacheRequests,
    /// The most frequent reason why a response was not stored, and the number of those responses.
    pub unstored: Option<(String, u64)>,
}

/// How cookies have affected the cache of one rule.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RuleCookies {
    /// The responses that were not stored because their requests had a cookie.
    pub misses: u64,
    /// The cookie name in the last `Set-Cookie` header that was withheld from a client.
    pub dropped: Option<String>,
}

impl RuleCacheTraffic {
    /// The key by which a summary prefers rules: those with hidden failures, and then the busiest.
    pub fn importance(&self) -> (u64, u64) {
        (self.requests.hidden_failures, self.requests.total())
    }
}

impl RuleCookies {
    /// The key by which a summary prefers rules: those that drop a cookie, and then by misses.
    pub fn importance(&self) -> (bool, u64) {
        (self.dropped.is_some(), self.misses)
    }
}

impl CacheResult {
    /// Whether the request was answered without a round trip of its own to a target.
    pub fn is_reuse(self) -> bool {
        use CacheResult::{Collapsed, Hit, Parent, Stale};
        matches!(self, Hit | Stale | Collapsed | Parent)
    }
}

impl CacheRequests {
    /// The number of requests with this result.
    pub fn with(&self, result: CacheResult) -> u64 {
        self.by_result[result as usize]
    }

    /// The total number of requests.
    pub fn total(&self) -> u64 {
        self.by_result.iter().sum()
    }

    /// The requests that a cache answered by itself.
    pub fn reused(&self) -> u64 {
        let results = CacheResult::ALL.into_iter().filter(|result| result.is_reuse());
        results.map(|result| self.with(result)).sum()
    }

    /// Adds the counts of `more`.
    pub fn add(&mut self, more: &CacheRequests) {
        for (sum, count) in self.by_result.iter_mut().zip(more.by_result) {
            *sum += count;
        }
        self.hidden_failures += more.hidden_failures;
    }

    /// The requests since an earlier reading of the same counters.
    pub fn since(&self, earlier: &CacheRequests) -> CacheRequests {
        let difference = |at: usize| self.by_result[at].saturating_sub(earlier.by_result[at]);
        CacheRequests {
            by_result: std::array::from_fn(difference),
            hidden_failures: self.hidden_failures.saturating_sub(earlier.hidden_failures),
        }
    }
}

impl CacheSize {
    /// Adds the cache of another node.
    pub fn add(&mut self, more: CacheSize) {
        self.bytes = self.bytes.saturating_add(more.bytes);
        self.limit_bytes = self.limit_bytes.saturating_add(more.limit_bytes);
        self.entries = self.entries.saturating_add(more.entries);
    }
}
