//! A response that waits for its client to read. It may wait for as long as its rule allows a pause,
//! unless the node needs its memory.
//!
//! A burst of stalls fills the memory within milliseconds. So while there are many, the traffic threads read
//! the memory themselves as they receive data, and end the longest stalls beyond what `stall_limit` allows.
//! A stream that has nothing to send does not stall, and is never ended.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU8, AtomicU64};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use tokio::time::Instant;

use super::body::BodyTimeouts;
use super::cuts::{self, Cut};
use super::reused_timer::Timer;
use super::stall_limit::StallLimit;
use crate::sharded::Sharded;

/// A reading takes some microseconds, and a thread receives at most about a megabyte in this time.
const MIN_READING_INTERVAL: Duration = Duration::from_millis(1);

/// The stalled responses of a node.
#[derive(Debug)]
pub struct Stalls {
    /// Each thread has a shard, with its longest stall first. Removing an entry ends its response.
    lists: Sharded<BTreeMap<Key, Waker>>,
    threads: AtomicU8,
    /// The entries of all shards, and the most that there may be.
    count: AtomicU64,
    allowed: AtomicU64,
    /// Beyond this count, the traffic threads read the memory.
    harmless: AtomicU64,
    /// None without a memory limit.
    meter: Option<Mutex<Meter>>,
}

/// The beginning of a stall, and a random number.
type Key = (Instant, u64);

#[derive(Debug)]
struct Meter {
    /// Returns the memory of the process in bytes.
    read: fn() -> Option<u64>,
    last_read: Option<Instant>,
    limit: StallLimit,
}

/// One wait. Drop it when the client has read something.
pub(crate) struct Stall {
    timer: Timer,
    /// None if the requests of many clients wait, so that a lack of memory does not end it.
    listed: Option<Listed>,
    since: Instant,
}

struct Listed {
    stalls: Arc<Stalls>,
    shard: u8,
    key: Key,
}

thread_local! {
    /// The stalls of this thread's node, its shard, and the pause that is allowed whatever a rule says.
    static NODE: RefCell<(Arc<Stalls>, u8, Duration)> = RefCell::default();
}

/// Sets these for this thread.
pub(crate) fn configure(stalls: Arc<Stalls>, min_pause: Duration) {
    let shard = stalls.threads.fetch_add(1, Relaxed);
    NODE.set((stalls, shard, min_pause));
}

/// Ends stalls if the memory is short. Call it before data is received that may have to wait in memory.
pub(crate) fn check_memory() {
    NODE.with_borrow(|(stalls, ..)| stalls.check());
}

impl Stalls {
    /// For a process that may use `limit` bytes, and uses as many as `read` returns.
    pub fn within(limit: u64, read: fn() -> Option<u64>) -> Stalls {
        let meter = Meter { read, last_read: None, limit: StallLimit::new(limit) };
        Stalls { meter: Some(Mutex::new(meter)), harmless: AtomicU64::new(0), ..Stalls::default() }
    }

    /// Reads the memory, unless that has just been done, and ends the stalls that have no room.
    pub fn read_memory(&self) {
        // No thread waits for another one's reading.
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

    /// How many responses are stalled.
    pub(crate) fn count(&self) -> u64 {
        self.count.load(Relaxed)
    }

    /// Ends the longest stall if it has lasted for at least this time; returns whether there was one.
    pub fn end_longest(&self, stalled: Duration) -> bool {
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

impl Stall {
    pub(crate) fn new(timeouts: BodyTimeouts, is_shared: bool) -> Box<Stall> {
        let since = Instant::now();
        let listed = (!is_shared).then(|| Listed::new(since));
        Box::new(Stall { since, timer: Timer::new(deadline(since, timeouts)), listed })
    }

    /// Ready when the response has to end, with the reason.
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>, timeouts: BodyTimeouts) -> Poll<Cut> {
        let cut = loop {
            if self.listed.as_ref().is_some_and(|listed| listed.poll_ended(cx).is_ready()) {
                break Cut::Memory;
            }
            ready!(Pin::new(&mut self.timer).poll(cx));
            // A later response of the connection may allow a longer pause.
            let deadline = deadline(self.since, timeouts);
            if Instant::now() >= deadline {
                break if timeouts.is_over() { Cut::TotalTimeout } else { Cut::ClientStalled };
            }
            self.timer.reset(deadline);
        };
        cuts::note(cut);
        Poll::Ready(cut)
    }
}

/// The same for one stream, whose stall begins with the first call.
pub(crate) fn poll_stream(
    stall: &mut Option<Box<Stall>>,
    timeouts: BodyTimeouts,
    cx: &mut Context<'_>,
) -> Poll<Cut> {
    stall.get_or_insert_with(|| Stall::new(timeouts, false)).poll(cx, timeouts)
}

fn deadline(since: Instant, timeouts: BodyTimeouts) -> Instant {
    let idle = NODE.with_borrow(|(.., min_pause)| timeouts.idle.max(*min_pause));
    BodyTimeouts { idle, ..timeouts }.deadline(since)
}

impl Listed {
    fn new(since: Instant) -> Listed {
        let (stalls, shard) = NODE.with_borrow(|(stalls, shard, _)| (stalls.clone(), *shard));
        let key = (since, rand::random());
        stalls.count.fetch_add(1, Relaxed);
        stalls.lists.lock(shard).insert(key, Waker::noop().clone());
        stalls.check();
        Listed { stalls, shard, key }
    }

    fn poll_ended(&self, cx: &mut Context<'_>) -> Poll<()> {
        let mut list = self.stalls.lists.lock(self.shard);
        let Some(task) = list.get_mut(&self.key) else { return Poll::Ready(()) };
        task.clone_from(cx.waker());
        Poll::Pending
    }
}

impl Drop for Listed {
    fn drop(&mut self) {
        self.stalls.remove(self.shard, self.key);
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use tokio::task::JoinHandle;
    use tokio::time::sleep;

    use super::*;

    /// Begins a stall that its rule allows for so many seconds, and lets ten pass. The task returns the
    /// seconds after which the stall ends.
    async fn stall(idle: u64, is_shared: bool) -> JoinHandle<u64> {
        let timeouts = BodyTimeouts { idle: Duration::from_secs(idle), until: None };
        let mut stall = Stall::new(timeouts, is_shared);
        let task = tokio::spawn(async move {
            poll_fn(|cx| stall.poll(cx, timeouts)).await;
            stall.since.elapsed().as_secs()
        });
        sleep(Duration::from_secs(10)).await;
        task
    }

    async fn seconds(tasks: Vec<JoinHandle<u64>>) -> Vec<u64> {
        let mut seconds = Vec::new();
        for task in tasks {
            seconds.push(task.await.unwrap());
        }
        seconds
    }

    #[tokio::test(start_paused = true)]
    async fn a_pause_lasts_as_long_as_its_rule_allows_unless_it_is_the_longest_when_memory_is_short()
     {
        let stalls = Arc::<Stalls>::default();
        configure(stalls.clone(), Duration::from_secs(60));
        let mut all = Vec::new();
        for (idle, is_shared) in [(300, true), (3_600, false), (3_600, false), (5, false)] {
            all.push(stall(idle, is_shared).await);
        }
        assert!(!stalls.end_longest(Duration::from_secs(31)));
        assert!(stalls.end_longest(Duration::ZERO));
        assert_eq!(seconds(all).await, [300, 30, 3_600, 60]);
        assert_eq!(stalls.count(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_stall_on_a_full_node_ends_the_longest_whichever_thread_has_it() {
        // A node of this size always has room for two.
        for (read, expected) in [
            ((|| Some(15 << 20)) as fn() -> _, [20, 20, 100, 100]),
            (|| Some(12 << 20), [100; 4]),
            (|| None, [100; 4]),
        ] {
            let (stalls, mut all) = (Arc::new(Stalls::within(16 << 20, read)), Vec::new());
            for _ in 0..4 {
                // Each call takes the shard of another thread.
                configure(stalls.clone(), Duration::ZERO);
                all.push(stall(100, false).await);
            }
            assert_eq!(seconds(all).await, expected);
        }
    }
}
