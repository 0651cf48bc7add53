//! A response that waits for its client to read. It may wait for as long as its rule allows a pause,
//! unless the node needs its memory.
//!
//! Most waits are short, so only one that has lasted a second enters the list that all threads share.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::Instant;
use tradewind_model::lock::Locked;

use super::body::BodyTimeouts;
use super::cuts::{self, Cut};
use super::reused_timer::Timer;

/// The stalled responses of a node, the longest first. Dropping a sender ends its response.
#[derive(Debug, Default)]
pub struct Stalls(Mutex<BTreeMap<Key, oneshot::Sender<()>>>);

/// The beginning of a stall, and a random number.
type Key = (Instant, u64);

/// One wait. Drop it when the client has read something.
pub(crate) struct Stall {
    since: Instant,
    timer: Timer,
    listed: Option<Listed>,
    /// Whether the requests of many clients wait, so that a lack of memory does not end it.
    is_shared: bool,
}

struct Listed {
    stalls: Arc<Stalls>,
    key: Key,
    ended: oneshot::Receiver<()>,
}

thread_local! {
    /// The list of this thread's node, and the pause that is allowed whatever a rule says.
    static NODE: RefCell<(Arc<Stalls>, Duration)> = RefCell::default();
}

/// Sets these for this thread.
pub(crate) fn configure(stalls: Arc<Stalls>, min_pause: Duration) {
    NODE.set((stalls, min_pause));
}

impl Stalls {
    /// Ends up to `count` responses that have stalled for at least this time; returns how many.
    pub fn end_longest(&self, count: u64, stalled: Duration) -> u64 {
        let (mut all, mut ended) = (self.0.locked(), 0);
        while ended < count
            && let Some(first) = all.first_entry()
            && first.key().0.elapsed() >= stalled
        {
            first.remove();
            ended += 1;
        }
        ended
    }
}

impl Stall {
    pub(crate) fn new(timeouts: BodyTimeouts, is_shared: bool) -> Box<Stall> {
        let since = Instant::now();
        let timer = Timer::new(deadline(since, timeouts).min(since + LISTED_AFTER));
        Box::new(Stall { since, timer, listed: None, is_shared })
    }

    /// Ready when the response has to end.
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>, timeouts: BodyTimeouts) -> Poll<()> {
        let cut = loop {
            if self.listed.take_if(|it| Pin::new(&mut it.ended).poll(cx).is_ready()).is_some() {
                break Cut::Memory;
            }
            ready!(Pin::new(&mut self.timer).poll(cx));
            let (now, deadline) = (Instant::now(), deadline(self.since, timeouts));
            if now >= deadline {
                break if timeouts.is_over() { Cut::TotalTimeout } else { Cut::ClientStalled };
            }
            if !self.is_shared {
                self.listed.get_or_insert_with(|| Listed::new(self.since));
            }

            self.timer.reset(deadline);
        };
        cuts::note(cut);
        Poll::Ready(())
    }
}

/// The same for one stream, whose stall begins with the first call.
pub(crate) fn poll_stream(
    stall: &mut Option<Box<Stall>>,
    timeouts: BodyTimeouts,
    cx: &mut Context<'_>,
) -> Poll<()> {
    stall.get_or_insert_with(|| Stall::new(timeouts, false)).poll(cx, timeouts)
}

fn deadline(since: Instant, timeouts: BodyTimeouts) -> Instant {
    let idle = NODE.with_borrow(|(_, min_pause)| timeouts.idle.max(*min_pause));
    BodyTimeouts { idle, ..timeouts }.deadline(since)
}

impl Listed {
    fn new(since: Instant) -> Listed {
        let stalls = NODE.with_borrow(|(stalls, _)| stalls.clone());
        let (key, (end, ended)) = ((since, rand::random()), oneshot::channel());
        stalls.0.locked().insert(key, end);
        Listed { stalls, key, ended }
    }
}

impl Drop for Listed {
    fn drop(&mut self) {
        self.stalls.0.locked().remove(&self.key);
    }
}

const LISTED_AFTER: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use tokio::time::sleep;

    use super::*;

    /// The seconds after which a stall ends that its rule allows for so many.
    async fn stall(idle: u64, is_shared: bool) -> u64 {
        let timeouts = BodyTimeouts { idle: Duration::from_secs(idle), until: None };
        let mut stall = Stall::new(timeouts, is_shared);
        poll_fn(|cx| stall.poll(cx, timeouts)).await;
        stall.since.elapsed().as_secs()
    }

    #[tokio::test(start_paused = true)]
    async fn a_pause_lasts_as_long_as_its_rule_allows_unless_it_is_the_longest_when_memory_is_short()
     {
        let stalls = Arc::<Stalls>::default();
        configure(stalls.clone(), Duration::from_secs(60));
        let mut all = Vec::new();
        for (idle, is_shared) in [(300, true), (3_600, false), (3_600, false), (5, false)] {
            all.push(tokio::spawn(stall(idle, is_shared)));
            sleep(Duration::from_secs(10)).await;
        }
        assert_eq!(stalls.end_longest(9, Duration::from_secs(31)), 0);
        assert_eq!(stalls.end_longest(1, Duration::ZERO), 1);
        for (task, seconds) in all.into_iter().zip([300, 30, 3_600, 60]) {
            assert_eq!(task.await.unwrap(), seconds);
        }
        assert!(stalls.0.locked().is_empty());
    }
}
