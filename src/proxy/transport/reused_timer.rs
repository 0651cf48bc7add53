//! A timer that the requests of a connection reuse.
//!
//! For a deadline that is rarely reached, the main cost is setting and cancelling the timer. A
//! timer that will fire before the new deadline is therefore left running, and is reset when it
//! fires. At worst, an idle connection is woken once without need.

use std::cell::Cell;
use std::future::Future;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker, ready};

use tokio::task::coop::unconstrained;
use tokio::time::{Instant, Sleep, sleep_until};

/// A timer for a task that is mostly woken by other events. It registers the task's waker only
/// once, whereas `Sleep` does so at every poll.
pub(crate) struct Timer {
    sleep: Pin<Box<Sleep>>,
    registered: Option<Waker>,
}

/// Keeps the timer between requests.
#[derive(Default)]
pub(crate) struct TimerSlot(Cell<Option<Timer>>);

/// A timer that a request has taken from its `TimerSlot`, to which it returns on drop.
pub(crate) struct ReusedTimer<'d> {
    slot: &'d TimerSlot,
    timer: Option<Timer>,
}

impl Timer {
    pub(crate) fn new(until: Instant) -> Timer {
        Timer { sleep: Box::pin(sleep_until(until)), registered: None }
    }

    pub(crate) fn reset(&mut self, until: Instant) {
        self.registered = None;
        self.sleep.as_mut().reset(until);
    }

    /// Whether the timer runs and will wake this task, so that polling it would change nothing.
    #[inline]
    pub(crate) fn will_wake(&self, cx: &Context<'_>) -> bool {
        self.registered.as_ref().is_some_and(|it| it.will_wake(cx.waker()))
            && !self.sleep.is_elapsed()
    }

    /// Returns `Ready` once `deadline()` has passed. The deadline may have been extended since the
    /// timer was set.
    pub(crate) fn poll_passed(
        &mut self,
        deadline: impl Fn() -> Instant,
        cx: &mut Context<'_>,
    ) -> Poll<()> {
        loop {
            ready!(Pin::new(&mut *self).poll(cx));
            let until = deadline();
            if until <= Instant::now() {
                return Poll::Ready(());
            }
            self.reset(until);
        }
    }
}

impl Future for Timer {
    type Output = ();

    /// Polls outside the task's cooperative budget, because a busy task would otherwise never see
    /// its deadlines.
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        if self.will_wake(cx) {
            return Poll::Pending;
        }
        self.registered = Some(cx.waker().clone());
        pin!(unconstrained(self.sleep.as_mut())).poll(cx)
    }
}

impl TimerSlot {
    /// Takes the timer from the slot. If another request has it, a new timer is created on first
    /// use.
    pub(crate) fn take(&self) -> ReusedTimer<'_> {
        ReusedTimer { slot: self, timer: self.0.take() }
    }

    pub(crate) fn clear(&self) {
        self.0.take();
    }
}

impl ReusedTimer<'_> {
    pub(crate) fn poll(&mut self, until: Instant, cx: &mut Context<'_>) -> Poll<()> {
        let timer = self.timer.get_or_insert_with(|| Timer::new(until));
        if timer.sleep.deadline() > until {
            timer.reset(until);
        }
        timer.poll_passed(|| until, cx)
    }
}

impl Drop for ReusedTimer<'_> {
    fn drop(&mut self) {
        if let Some(timer) = self.timer.take() {
            self.slot.0.set(Some(timer));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn timer_fires_after_task_exhausts_coop_budget() {
        let slot = TimerSlot::default();
        let mut timer = slot.take();
        let until = Instant::now();
        tokio::time::advance(Duration::from_millis(1)).await;
        poll_fn(|cx| {
            let mut busy = 0;
            while pin!(tokio::task::coop::consume_budget()).poll(cx).is_ready() {
                busy += 1;
            }
            assert!(busy > 0);
            assert!(timer.poll(until, cx).is_ready());
            Poll::Ready(())
        })
        .await;
    }

    #[tokio::test(start_paused = true)]
    async fn reused_timer_fires_at_each_deadline() {
        let (slot, begun) = (TimerSlot::default(), Instant::now());
        let after = |millis| begun + Duration::from_millis(millis);
        let mut first = slot.take();
        assert!(poll_fn(|cx| Poll::Ready(first.poll(after(50), cx))).await.is_pending());
        drop(first);
        for (until, took) in [(30, 30), (80, 80), (60, 80), (100, 100), (200, 200)] {
            let (mut timer, mut other) = (slot.take(), slot.take());
            poll_fn(|cx| timer.poll(after(until), cx)).await;
            assert_eq!(begun.elapsed().as_millis(), took, "{until}");
            poll_fn(|cx| other.poll(after(until), cx)).await;
            drop(timer);
        }
    }
}
