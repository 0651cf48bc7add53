//! A response that waits for its client to read. It may wait for as long as its rule allows a pause,
//! unless the node needs its memory (`stalls`).

use std::cell::Cell;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::time::Instant;

use super::bodies::body::BodyTimeouts;
use super::cuts::{self, Cut};
use super::reused_timer::Timer;
use super::stalls::{self, StallEntry, Stalls};

/// A period in which a response waits for its client. Drop it when the client has read something.
pub(crate) struct Stall {
    timer: Timer,
    /// The entry through which a lack of memory ends the stall. `None` for a connection that many
    /// clients share, which is exempt.
    listed: Option<StallEntry>,
    since: Instant,
}

thread_local! {
    /// The pause that every client is allowed, even if its rule allows less.
    static MIN_PAUSE: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// Connects this thread to the node's `stalls`, and sets the pause that is always allowed.
pub(crate) fn configure(stalls: Arc<Stalls>, min_pause: Duration) {
    stalls::list_in(stalls);
    MIN_PAUSE.set(min_pause);
}

impl Stall {
    pub(crate) fn new(timeouts: BodyTimeouts, is_shared: bool) -> Box<Stall> {
        let since = Instant::now();
        let listed = (!is_shared).then(|| StallEntry::new(since));
        Box::new(Stall { since, timer: Timer::new(deadline(since, timeouts)), listed })
    }

    /// Returns `Ready` with the reason once the response has to end.
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>, timeouts: BodyTimeouts) -> Poll<Cut> {
        let cut = loop {
            if self.listed.as_ref().is_some_and(|listed| listed.poll_ended(cx).is_ready()) {
                break Cut::Memory;
            }

            ready!(Pin::new(&mut self.timer).poll(cx));
            // Compute the deadline again, because a later response on the connection may allow a
            // longer pause.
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

/// Polls the stall of an HTTP/2 or HTTP/3 stream, and starts it at the first call. Returns `Ready`
/// once the response has to end.
pub(crate) fn poll_stream(
    stall: &mut Option<Box<Stall>>,
    timeouts: BodyTimeouts,
    cx: &mut Context<'_>,
) -> Poll<Cut> {
    stall.get_or_insert_with(|| Stall::new(timeouts, false)).poll(cx, timeouts)
}

fn deadline(since: Instant, timeouts: BodyTimeouts) -> Instant {
    let idle = timeouts.idle.max(MIN_PAUSE.get());
    BodyTimeouts { idle, ..timeouts }.deadline(since)
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::sync::atomic::AtomicU64;
    use std::sync::atomic::Ordering::Relaxed;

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
    async fn memory_pressure_closes_longest_stalled_stream_first() {
        let stalls = Arc::<Stalls>::default();
        configure(stalls.clone(), Duration::from_mins(1));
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
    async fn new_stall_evicts_oldest_across_threads_when_memory_is_full() {
        fn growing() -> Option<u64> {
            static USED: AtomicU64 = AtomicU64::new(15 << 20);
            Some(USED.fetch_add(1, Relaxed))
        }

        // A node of this size always has room for two.
        for (read, expected) in [
            (growing as fn() -> _, [20, 20, 100, 100]),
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

    #[tokio::test(start_paused = true)]
    async fn old_process_closes_stalled_streams_above_quarter_of_memory() {
        for (used, expected) in [(60, [100, 100]), (70, [20, 100])] {
            let stalls = Arc::<Stalls>::default();
            configure(stalls.clone(), Duration::ZERO);
            let all = vec![stall(100, false).await, stall(100, false).await];
            stalls.make_room_for_successor(used, 256);
            assert_eq!(seconds(all).await, expected);
        }
    }
}
