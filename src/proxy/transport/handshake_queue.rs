//! Shares a traffic thread between TLS handshakes and its open connections, which take precedence.
//!
//! A signature takes up to several milliseconds. After a slice of such work, the thread serves all other
//! sockets, and further handshakes wait. As with CoDel, a burst may queue, but a queue that never empties
//! is kept short. Without that, the thread would sign only for clients that have already left.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::Instant;

/// The work on handshakes after which other tasks get their turn.
const SLICE: Duration = Duration::from_millis(2);
/// On a busy thread, open connections get this many times as much time as handshakes.
const PRECEDENCE: u32 = 3;
/// A queue that has not been empty for this long is no burst.
const INTERVAL: Duration = Duration::from_secs(2);
/// The wait to which it is then limited.
const TARGET_WAIT: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(crate) struct HandshakeQueue {
    /// None while no task hands out turns.
    backlog: RefCell<Option<Backlog<oneshot::Sender<()>>>>,
    /// The work since other tasks have had their turn.
    spent: Cell<Duration>,
    /// The moving average of one handshake's work.
    cost: Cell<Duration>,
}

/// The handshakes that wait, since the queue was last empty.
struct Backlog<T> {
    waiting: VecDeque<T>,
    limit: usize,
    /// When the present interval began, and how many have had their turn in it.
    since: Instant,
    served: usize,
}

impl HandshakeQueue {
    /// Does the expensive part of a handshake in its turn. Returns none at once if it is shed.
    pub(crate) async fn run<T>(self: &Rc<Self>, work: impl FnOnce() -> T) -> Option<T> {
        if self.spent.get() >= SLICE || self.backlog.borrow().is_some() {
            self.enqueue().await.ok()?;
        }
        let begun = Instant::now();
        let result = work();
        let took = begun.elapsed();
        self.spent.update(|spent| spent + took);
        self.cost.update(|cost| (7 * cost + took) / 8);
        Some(result)
    }

    fn enqueue(self: &Rc<Self>) -> oneshot::Receiver<()> {
        let (sender, turn) = oneshot::channel();
        let start = || {
            tokio::task::spawn_local(self.clone().hand_out_turns());
            Backlog::new(Instant::now())
        };
        self.backlog.borrow_mut().get_or_insert_with(start).push(sender);
        turn
    }

    async fn hand_out_turns(self: Rc<Self>) {
        loop {
            let begun = Instant::now();
            // This polls the sockets, and runs all tasks that are ready.
            tokio::task::yield_now().await;
            let of_others = begun.elapsed().saturating_sub(self.spent.take());
            let turns = SLICE.max(of_others / PRECEDENCE).div_duration_f64(self.cost.get());
            let mut backlog = self.backlog.borrow_mut();
            backlog.take_if(|backlog| backlog.waiting.is_empty());
            let Some(backlog) = &mut *backlog else { return };
            for turn in backlog.take(turns.ceil() as usize, Instant::now()) {
                // The handshake may have timed out.
                let _ = turn.send(());
            }
        }
    }
}

impl<T> Backlog<T> {
    fn new(now: Instant) -> Backlog<T> {
        Backlog { waiting: VecDeque::new(), limit: usize::MAX, since: now, served: 0 }
    }

    /// Drops the handshake if the queue is full.
    fn push(&mut self, handshake: T) {
        if self.waiting.len() <= self.limit {
            self.waiting.push_back(handshake);
        }
    }

    fn take(&mut self, count: usize, now: Instant) -> impl Iterator<Item = T> {
        let count = count.min(self.waiting.len());
        self.served += count;
        if now - self.since >= INTERVAL {
            self.limit =
                (self.served as f64 * TARGET_WAIT.div_duration_f64(now - self.since)) as usize;
            (self.since, self.served) = (now, 0);
        }
        self.waiting.drain(..count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many milliseconds each served handshake has waited, if one takes a millisecond.
    fn waits(arrivals: impl Fn(u64) -> usize) -> Vec<u64> {
        let start = Instant::now();
        let (mut backlog, mut waits) = (Backlog::new(start), Vec::new());
        for now in 0..30_000 {
            (0..arrivals(now)).for_each(|_| backlog.push(now));
            waits
                .extend(backlog.take(1, start + Duration::from_millis(now)).map(|came| now - came));
        }
        waits
    }

    #[test]
    fn a_burst_is_served_completely() {
        assert_eq!(waits(|now| if now < 1_000 { 5 } else { 0 }).len(), 5_000);
    }

    #[test]
    fn lasting_overload_uses_the_whole_capacity_with_short_waits() {
        for factor in [2, 10] {
            let waits = waits(|_| factor);
            assert_eq!(waits.len(), 30_000);
            assert!(waits[25_000..].iter().all(|wait| *wait <= 501), "{factor}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn other_tasks_run_between_the_handshakes_of_a_burst() {
        let (tasks, order) = (tokio::task::LocalSet::new(), Rc::new(RefCell::new(String::new())));
        let queue = Rc::new(HandshakeQueue::default());
        queue.spent.set(SLICE);
        queue.cost.set(10 * SLICE);
        for name in ['a', 'b', 'c'] {
            let (queue, order) = (queue.clone(), order.clone());
            tasks.spawn_local(async move {
                queue.run(|| order.borrow_mut().push(name)).await;
                tokio::task::spawn_local(async move { order.borrow_mut().push('-') });
            });
        }
        tasks.await;
        assert_eq!(*order.borrow(), "a-b-c-");
        assert!(queue.backlog.borrow().is_none());
    }
}
