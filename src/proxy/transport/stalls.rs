//! Tracks the stalled responses and uploads of a node, and ends some of them when memory is short.
//!
//! A burst of stalls fills the memory within milliseconds. While there are many stalls, the traffic
//! threads therefore measure the memory themselves as they receive data. They end the longest
//! stalls until the number from `stall_limit` is met. A stream that has nothing to send does not
//! stall, and is never ended.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU8, AtomicU64};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use tokio::time::Instant;

use super::stall_limit::StallLimit;
use crate::sharded::Sharded;

/// Divides the memory limit to give the share that the old process may keep after a hot restart: a
/// quarter. Above that it ends paused responses, because both processes share the limit.
const HOT_RESTART_DIVISOR: u64 = 4;
/// The stall duration from which a response is considered paused. A slow client that keeps reading
/// causes shorter stalls.
const PAUSED_AFTER: Duration = Duration::from_secs(15);
/// The minimum time between two memory readings. A reading takes some microseconds, and a thread
/// receives at most about a megabyte per interval.
const MIN_READING_INTERVAL: Duration = Duration::from_millis(1);

/// The stalled responses of a node.
#[derive(Debug)]
pub struct Stalls {
    /// The stalls, longest first, in one shard per thread. Removing an entry ends its response.
    lists: Sharded<BTreeMap<Key, Waker>>,
    threads: AtomicU8,
    /// The number of stalls in all shards.
    count: AtomicU64,
    /// The current limit for `count`.
    allowed: AtomicU64,
    /// The number of stalls above which the traffic threads measure the memory.
    harmless: AtomicU64,
    /// Measures the memory. `None` if the node has no memory limit.
    meter: Option<Mutex<Meter>>,
}

/// The start of a stall, and a random number that makes the key unique.
type Key = (Instant, u64);

#[derive(Debug)]
struct Meter {
    /// Returns the memory of the process in bytes.
    read: fn() -> Option<u64>,
    last_read: Option<Instant>,
    limit: StallLimit,
}

/// Keeps a stall listed in `Stalls` until it is dropped.
pub(super) struct StallEntry {
    stalls: Arc<Stalls>,
    shard: u8,
    key: Key,
}

thread_local! {
    /// The node's stalls, and this thread's shard in them.
    static NODE: RefCell<(Arc<Stalls>, u8)> = RefCell::default();
}

/// Assigns this thread a shard of `stalls`, in which it lists its stalls from now on.
pub(super) fn list_in(stalls: Arc<Stalls>) {
    let shard = stalls.threads.fetch_add(1, Relaxed);
    NODE.set((stalls, shard));
}

/// Ends stalls if the memory is short. Call it before data is received that may have to wait in memory.
pub(crate) fn check_memory() {
    NODE.with_borrow(|(stalls, _)| stalls.check());
}

impl Stalls {
    /// Creates the list for a process that may use `limit` bytes. `read` returns its current memory
    /// use.
    pub fn within(limit: u64, read: fn() -> Option<u64>) -> Stalls {
        let meter = Meter { read, last_read: None, limit: StallLimit::new(limit) };
        Stalls { meter: Some(Mutex::new(meter)), harmless: AtomicU64::new(0), ..Stalls::default() }
    }

    /// Measures the memory, unless that has just been done, and ends the longest stalls while there
    /// are too many.
    pub fn read_memory(&self) {
        // With `try_lock`, no thread waits for another thread's reading.
        if let Some(Ok(mut meter)) = self.meter.as_ref().map(Mutex::try_lock)
            && let now = Instant::now()
            && meter.last_read.is_none_or(|last| now - last >= MIN_READING_INTERVAL)
        {
            meter.last_read = Some(now);
            if let Some(used) = (meter.read)() {
                self.allowed.store(meter.limit.update(used, self.count(), now), Relaxed);
                self.harmless.store(meter.limit.harmless(used), Relaxed);
            }
        }

        while self.count() > self.allowed.load(Relaxed) && self.end_longest(Duration::ZERO) {}
    }

    /// Ends the paused responses of a process that has handed over, if it uses much of its `limit`.
    pub fn make_room_for_successor(&self, used: u64, limit: u64) {
        if used > limit / HOT_RESTART_DIVISOR {
            while self.end_longest(PAUSED_AFTER) {}
        }
    }

    /// How many responses are stalled.
    pub(crate) fn count(&self) -> u64 {
        self.count.load(Relaxed)
    }

    /// Ends the longest stall if it has lasted for at least `stalled`. Returns whether there was
    /// such a stall.
    pub(crate) fn end_longest(&self, stalled: Duration) -> bool {
        let firsts = self.lists.each().map(|list| list.keys().next().copied());
        let longest = firsts.zip(0..).filter_map(|(key, shard)| Some((key?, shard))).min();
        let Some((key, shard)) = longest.filter(|((since, _), _)| since.elapsed() >= stalled)
        else {
            return false;
        };

        if let Some(task) = self.remove(shard, key) {
            task.wake();
        }
        true
    }

    fn check(&self) {
        if self.count() > self.harmless.load(Relaxed).min(self.allowed.load(Relaxed)) {
            self.read_memory();
        }
    }

    fn remove(&self, shard: u8, key: Key) -> Option<Waker> {
        let task = self.lists.lock(shard).remove(&key)?;
        self.count.fetch_sub(1, Relaxed);
        Some(task)
    }
}

impl Default for Stalls {
    fn default() -> Stalls {
        Stalls {
            lists: Sharded::default(),
            threads: AtomicU8::new(0),
            count: AtomicU64::new(0),
            allowed: AtomicU64::new(u64::MAX),
            harmless: AtomicU64::new(u64::MAX),
            meter: None,
        }
    }
}

impl StallEntry {
    pub(super) fn new(since: Instant) -> StallEntry {
        let (stalls, shard) = NODE.with_borrow(Clone::clone);
        let key = (since, rand::random());

        stalls.count.fetch_add(1, Relaxed);
        stalls.lists.lock(shard).insert(key, Waker::noop().clone());
        stalls.check();
        StallEntry { stalls, shard, key }
    }

    /// Returns `Ready` once the node has ended the stall to free its memory.
    pub(super) fn poll_ended(&self, cx: &mut Context<'_>) -> Poll<()> {
        let mut list = self.stalls.lists.lock(self.shard);
        let Some(task) = list.get_mut(&self.key) else { return Poll::Ready(()) };
        task.clone_from(cx.waker());
        Poll::Pending
    }
}

impl Drop for StallEntry {
    fn drop(&mut self) {
        self.stalls.remove(self.shard, self.key);
    }
}
