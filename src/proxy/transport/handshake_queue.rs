//! Shares a traffic thread between TLS handshakes and its open connections, which take precedence.
//!
//! A signature takes up to several milliseconds. After a time slice of such work, the thread serves
//! all other sockets, and further handshakes wait.
//!
//! As with CoDel, a burst may queue. Handshakes are shed only if the queue keeps growing and
//! waiting clients give up. The thread would otherwise sign only for clients that are about to
//! leave. As long as all clients keep waiting, shedding would only serve fewer of them.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::Instant;

/// The time that a thread spends on handshakes before other tasks get their turn.
const TIME_SLICE: Duration = Duration::from_millis(2);
/// The ratio of time for open connections to time for handshakes on a busy thread.
const PRECEDENCE: u32 = 3;
/// How often the arrivals are compared with the handshakes that were served.
const INTERVAL: Duration = Duration::from_secs(1);
/// The number of intervals of growth after which a queue is treated as overload and not as a burst.
const BURST_INTERVALS: u32 = 5;
/// The ratio of served clients to clients that give up, below which handshakes may be shed. A
/// single cancellation does not indicate overload, because a few clients always cancel.
const SERVED_PER_LEAVER: usize = 10;
/// The waiting time to which the queue is limited while it sheds handshakes.
const TARGET_WAIT: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(crate) struct HandshakeQueue {
    backlog: RefCell<Option<HandshakeBacklog<oneshot::Sender<()>>>>,
    /// Whether the task that hands out turns is running.
    is_queueing: Cell<bool>,
    /// The time spent on handshakes since other tasks last ran.
    spent: Cell<Duration>,
    /// The moving average of the time that one handshake occupies the thread.
    cost: Cell<Duration>,
}

/// The waiting handshakes, and the statistics that decide when to shed new ones.
struct HandshakeBacklog<T> {
    waiting: VecDeque<T>,
    limit: usize,
    /// The number of intervals in which the queue has grown, minus those in which it has not.
    growths: u32,
    /// The start of the current interval, to which `arrived`, `served` and `left` refer.
    since: Instant,
    arrived: usize,
    served: usize,
    left: usize,
}

/// The permission to do the expensive part of a handshake now.
pub(crate) struct HandshakeTurn<'q>(&'q HandshakeQueue);

impl HandshakeTurn<'_> {
    pub(crate) fn run<T>(self, work: impl FnOnce() -> T) -> T {
        let begun = Instant::now();
        let result = work();
        let took = begun.elapsed();

        self.0.spent.update(|spent| spent + took);
        self.0.cost.update(|cost| (7 * cost + took) / 8);
        result
    }
}

impl HandshakeQueue {
    /// Waits for a turn. Returns `None` immediately if the handshake is shed.
    pub(crate) async fn turn(self: &Rc<Self>) -> Option<HandshakeTurn<'_>> {
        if self.spent.get() >= TIME_SLICE || self.is_queueing.get() {
            self.enqueue().await.ok()?;
        }
        Some(HandshakeTurn(self))
    }

    fn enqueue(self: &Rc<Self>) -> oneshot::Receiver<()> {
        let (sender, turn) = oneshot::channel();
        let mut backlog = self.backlog.borrow_mut();

        let was_queueing = self.is_queueing.replace(true);
        if !was_queueing {
            // Reset the statistics, unless they show a recent overload. Even an overloaded queue is
            // briefly empty when its clients give up together.
            backlog.take_if(|it| {
                it.growths < BURST_INTERVALS || it.since.elapsed() > INTERVAL * 3 / 2
            });
            tokio::task::spawn_local(self.clone().hand_out_turns());
        }

        backlog.get_or_insert_with(|| HandshakeBacklog::new(Instant::now())).push(sender);
        turn
    }

    async fn hand_out_turns(self: Rc<Self>) {
        loop {
            let begun = Instant::now();
            // This polls the sockets, and runs all tasks that are ready.
            tokio::task::yield_now().await;
            let of_others = begun.elapsed().saturating_sub(self.spent.take());
            let turns = TIME_SLICE.max(of_others / PRECEDENCE).div_duration_f64(self.cost.get());

            let mut backlog = self.backlog.borrow_mut();
            let Some(backlog) = backlog.as_mut().filter(|it| !it.waiting.is_empty()) else {
                return self.is_queueing.set(false);
            };
            backlog.serve(turns.ceil() as usize, Instant::now(), |turn| turn.send(()).is_ok());
        }
    }
}

impl<T> HandshakeBacklog<T> {
    fn new(now: Instant) -> HandshakeBacklog<T> {
        HandshakeBacklog {
            waiting: VecDeque::new(),
            limit: usize::MAX,
            growths: 0,
            since: now,
            arrived: 0,
            served: 0,
            left: 0,
        }
    }

    /// Queues a handshake, or drops it if the queue is full.
    fn push(&mut self, handshake: T) {
        self.arrived += 1;
        if self.waiting.len() <= self.limit {
            self.waiting.push_back(handshake);
        }
    }

    /// Starts up to `count` handshakes, and updates the queue's limit once per interval. `start`
    /// returns false if the handshake's client has left.
    fn serve(&mut self, count: usize, now: Instant, mut start: impl FnMut(T) -> bool) {
        let goal = self.served.saturating_add(count);
        while self.served < goal
            && let Some(oldest) = self.waiting.pop_front()
        {
            if start(oldest) {
                self.served += 1;
            } else {
                self.left += 1;
            }
        }

        if now - self.since < INTERVAL {
            return;
        }

        let change = if self.arrived > self.served { 1 } else { -1 };
        self.growths = self.growths.saturating_add_signed(change).min(BURST_INTERVALS);
        let within_target = self.served as f64 * TARGET_WAIT.div_duration_f64(now - self.since);
        let is_shedding = self.limit < usize::MAX;
        let loses_clients = self.left * SERVED_PER_LEAVER > self.served;
        let sheds = self.growths == BURST_INTERVALS && (is_shedding || loses_clients);
        self.limit = if sheds { within_target as usize } else { usize::MAX };

        self.since = now;
        self.arrived = 0;
        self.served = 0;
        self.left = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many milliseconds each served handshake has waited, if one takes a millisecond.
    fn waits(timeout: u64, arrivals: impl Fn(u64) -> usize) -> Vec<u64> {
        let start = Instant::now();
        let (mut backlog, mut waits) = (HandshakeBacklog::new(start), Vec::new());
        for now in 0..45_000 {
            (0..arrivals(now)).for_each(|_| backlog.push(now));
            backlog.serve(1, start + Duration::from_millis(now), |came| {
                let is_waiting = now - came < timeout;
                waits.extend(is_waiting.then_some(now - came));
                is_waiting
            });
        }
        waits
    }

    #[test]
    fn handshake_burst_is_served_without_dropping_clients() {
        let arrivals = |now| if now < 1_000 { 9 } else { usize::from(now % 10 == 0) };
        assert_eq!(waits(10_000, arrivals).len(), 9_000 + 4_400);
    }

    #[test]
    fn growing_handshake_queue_does_not_shed_waiting_clients() {
        let arrivals = |now| if now < 12_000 { 1 + usize::from(now % 4 == 0) } else { 0 };
        assert_eq!(waits(10_000, arrivals).len(), 15_000);
    }

    #[test]
    fn handshake_waits_stay_short_under_sustained_overload() {
        for (factor, timeout) in [(2, 3_000), (2, 10_000), (12, 3_000), (12, 10_000)] {
            let waits = waits(timeout, |_| factor);
            assert!(waits.len() > 44_990, "{factor} {timeout}");
            // Clients leave after twice their timeout at the latest, and the queue then has to
            // drain.
            let drained = 3 * timeout as usize + 2_000;
            assert!(waits[drained..].iter().all(|wait| *wait <= 501), "{factor} {timeout}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn handshake_burst_does_not_starve_other_tasks() {
        let (tasks, order) = (tokio::task::LocalSet::new(), Rc::new(RefCell::new(String::new())));
        let queue = Rc::new(HandshakeQueue::default());
        queue.spent.set(TIME_SLICE);
        queue.cost.set(10 * TIME_SLICE);
        for name in ['a', 'b', 'c'] {
            let (queue, order) = (queue.clone(), order.clone());
            tasks.spawn_local(async move {
                queue.turn().await.unwrap().run(|| order.borrow_mut().push(name));
                tokio::task::spawn_local(async move { order.borrow_mut().push('-') });
            });
        }
        tasks.await;
        assert_eq!(*order.borrow(), "a-b-c-");
        assert!(!queue.is_queueing.get());
    }
}
