//! Counts the writes (unsafe requests) to each URL that is stored or being fetched (RFC 9111,
//! section 4.4).
//!
//! One URL can have many cache keys. Its entries and fetches share one counter, which is dropped
//! with the last of them. A write to a URL without a counter adds none, so clients cannot fill this
//! table.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::{Acquire, Release};
use std::sync::{Arc, Weak};

use super::key::{CacheKey, KeyMap};

/// The write counters of all URLs that are stored or being fetched.
#[derive(Default)]
pub(super) struct Urls(KeyMap<Weak<Counter>>);

/// The number of writes that a URL had when a fetch began.
#[derive(Clone)]
pub(super) struct UrlVersion {
    counter: Arc<Counter>,
    writes: u64,
}

struct Counter {
    url: CacheKey,
    writes: AtomicU64,
    urls: Arc<Urls>,
}

impl Urls {
    /// The key of a URL, which covers all schemes and ports.
    pub(super) fn key(host: &str, path: &str, query: Option<&str>) -> CacheKey {
        CacheKey::of(&[host.as_bytes(), path.as_bytes(), query.unwrap_or_default().as_bytes()])
    }

    pub(super) fn version(self: &Arc<Self>, url: CacheKey) -> UrlVersion {
        let mut counters = self.0.write(&url);
        let counter = counters.get(&url).and_then(Weak::upgrade).unwrap_or_else(|| {
            let counter = Arc::new(Counter { url, writes: AtomicU64::new(0), urls: self.clone() });
            counters.insert(url, Arc::downgrade(&counter));
            counter
        });
        UrlVersion { writes: counter.writes.load(Acquire), counter }
    }

    /// Counts a write, which invalidates the entries and running fetches of the URL.
    pub(super) fn count_write(&self, url: &CacheKey) {
        // The lock is released before the counter is dropped, because `Counter::drop` takes the
        // same lock.
        let counter = self.0.read(url).get(url).and_then(Weak::upgrade);
        if let Some(counter) = counter {
            counter.writes.fetch_add(1, Release);
        }
    }

    pub(super) fn shrink(&self) {
        self.0.shrink();
    }
}

impl UrlVersion {
    pub(super) fn url(&self) -> &CacheKey {
        &self.counter.url
    }

    /// Whether the URL has had no write since this version was taken.
    pub(super) fn is_current(&self) -> bool {
        self.counter.writes.load(Acquire) == self.writes
    }
}

impl Drop for Counter {
    fn drop(&mut self) {
        let mut counters = self.urls.0.write(&self.url);
        // Remove only a dead counter. Another thread may already have inserted a new one for the
        // URL.
        if counters.get(&self.url).is_some_and(|counter| counter.strong_count() == 0) {
            counters.remove(&self.url);
        }
    }
}
