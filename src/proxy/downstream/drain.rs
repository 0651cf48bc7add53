//! How the traffic threads drain: listeners accept for a grace period, and connections close after
//! it. Closing a listener at once would reset the connections that wait in its backlog.

use std::future::Future;
use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

/// What the traffic threads do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    Serving,
    Draining(DrainCause),
    Ended,
}

/// Why the traffic threads drain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DrainCause {
    Shutdown,
    /// Another process serves the sockets, and only that one receives new rules and purges.
    HandOver,
}

/// Says how long a listener goes on accepting.
pub(crate) struct AcceptGrace<F> {
    phase: watch::Receiver<Phase>,
    /// The end of the grace period, once it has begun.
    until: Option<Instant>,
    on_drain: F,
}

impl<F: Fn()> AcceptGrace<F> {
    /// `on_drain` is called once, when the grace period begins.
    pub(crate) fn new(phase: watch::Receiver<Phase>, on_drain: F) -> AcceptGrace<F> {
        AcceptGrace { phase, until: None, on_drain }
    }

    /// The next accepted connection; `None` once the grace period is over, even if more arrive.
    pub(crate) async fn next<T>(&mut self, accept: impl Future<Output = T>) -> Option<T> {
        let mut accept = pin!(accept);
        // Checked each time: while connections keep arriving, `changed` is never awaited.
        while !self.is_over() {
            tokio::select! {
                biased;
                accepted = &mut accept => return Some(accepted),
                () = self.changed() => {}
            }
        }
        None
    }

    /// Costs a lock that is hardly ever contended or, during the grace period, a look at the clock.
    fn is_over(&mut self) -> bool {
        if let Some(until) = self.until {
            return Instant::now() >= until;
        }
        // A dropped sender ends the traffic threads, too.
        let draining = *self.phase.borrow() != Phase::Serving || self.phase.has_changed().is_err();
        if draining {
            (self.on_drain)();
            self.until = Some(Instant::now() + ACCEPT_GRACE);
        }
        false
    }

    /// Waits until `is_over` may return something else.
    async fn changed(&mut self) {
        match self.until {
            // An error is a change, too: the sender was dropped.
            None => drop(self.phase.changed().await),
            Some(until) => sleep_until(until).await,
        }
    }
}

/// Resolves when the connection is to be closed: to true after the grace period of a drain, to
/// false at once where the control side has dropped the phase.
///
/// The inner future is polled only after a change: a connection's task is woken a few times per
/// request, always as the same task, and a single registration is enough.
pub(crate) struct DrainSignal<F> {
    signal: Pin<Box<F>>,
    phase: watch::Receiver<Phase>,
    is_registered: bool,
}

impl DrainSignal<()> {
    pub(crate) fn new(phase: watch::Receiver<Phase>) -> DrainSignal<impl Future<Output = bool>> {
        DrainSignal::with_hand_over_grace(phase, ACCEPT_GRACE)
    }

    /// Like `new`, but the grace period has this length if the cause is a hand-over.
    pub(crate) fn with_hand_over_grace(
        phase: watch::Receiver<Phase>,
        grace: Duration,
    ) -> DrainSignal<impl Future<Output = bool>> {
        DrainSignal { signal: Box::pin(drained(phase.clone(), grace)), phase, is_registered: false }
    }
}

impl<F: Future<Output = bool>> Future for DrainSignal<F> {
    type Output = bool;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<bool> {
        if self.is_registered && matches!(self.phase.has_changed(), Ok(false)) {
            return Poll::Pending;
        }
        self.is_registered = true;
        self.signal.as_mut().poll(cx)
    }
}

async fn drained(mut phase: watch::Receiver<Phase>, hand_over_grace: Duration) -> bool {
    let grace = match phase.wait_for(|phase| *phase != Phase::Serving).await.as_deref() {
        Ok(Phase::Draining(DrainCause::HandOver)) => hand_over_grace,
        Ok(_) => ACCEPT_GRACE,
        Err(_) => return false,
    };
    // A request may be on its way already; its response will say that the connection closes.
    tokio::time::sleep(grace).await;
    true
}

/// How long a draining node still accepts connections and requests; each response says that the
/// connection closes. Requests that were sent before the client could know arrive within this time,
/// and a client that sends two requests a second learns it from a response: only idle connections
/// are closed without one.
pub(crate) const ACCEPT_GRACE: Duration = Duration::from_millis(500);
