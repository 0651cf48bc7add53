//! How the traffic threads drain: listeners accept for a grace period, and connections close after
//! it. Closing a listener at once would reset the connections that wait in its backlog.

use std::future::Future;
use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

/// The lifecycle phase of the traffic threads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TrafficPhase {
    Serving,
    Draining(DrainCause),
    Ended,
}

/// Why the traffic threads drain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DrainCause {
    Shutdown,
    /// A new process has taken over the sockets. This process receives no more rules or purges.
    HotRestart,
}

/// Keeps a listener accepting until the grace period of a drain is over.
pub(crate) struct AcceptGrace<F> {
    phase: watch::Receiver<TrafficPhase>,
    /// The end of the grace period, once it has begun.
    until: Option<Instant>,
    on_drain: F,
}

impl<F: Fn()> AcceptGrace<F> {
    /// Watches `phase`, and calls `on_drain` once when the grace period begins.
    pub(crate) fn new(phase: watch::Receiver<TrafficPhase>, on_drain: F) -> AcceptGrace<F> {
        AcceptGrace { phase, until: None, on_drain }
    }

    /// Waits for the next connection. Returns `None` once the grace period is over, even if more
    /// connections arrive.
    pub(crate) async fn next<T>(&mut self, accept: impl Future<Output = T>) -> Option<T> {
        let mut accept = pin!(accept);
        // Check before each accept, because the `select!` never reaches `changed` while connections
        // keep arriving.
        while !self.is_over() {
            tokio::select! {
                biased;
                accepted = &mut accept => return Some(accepted),
                () = self.changed() => {}
            }
        }
        None
    }

    /// Whether the grace period is over. Starts the period if a drain has begun.
    ///
    /// Costs a rarely contended lock or, during the grace period, a clock read.
    fn is_over(&mut self) -> bool {
        if let Some(until) = self.until {
            return Instant::now() >= until;
        }

        // Treat a dropped sender as a drain, because it also ends the traffic threads.
        let draining =
            *self.phase.borrow() != TrafficPhase::Serving || self.phase.has_changed().is_err();
        if draining {
            (self.on_drain)();
            self.until = Some(Instant::now() + ACCEPT_GRACE);
        }
        false
    }

    /// Waits until the result of `is_over` may have changed.
    async fn changed(&mut self) {
        match self.until {
            // Ignore the error. It means that the sender was dropped, which `is_over` detects.
            None => drop(self.phase.changed().await),
            Some(until) => sleep_until(until).await,
        }
    }
}

/// A future that resolves when a connection should close. It yields true after the grace period of
/// a drain. It yields false at once if the sender of the `TrafficPhase` is dropped.
///
/// After its first poll, the inner future is skipped until the phase changes. This is safe because
/// the same task always polls it, so the first waker stays valid. It saves work, as that task wakes
/// several times per request.
pub(crate) struct DrainSignal<F> {
    signal: Pin<Box<F>>,
    phase: watch::Receiver<TrafficPhase>,
    is_registered: bool,
}

impl DrainSignal<()> {
    pub(crate) fn new(
        phase: watch::Receiver<TrafficPhase>,
    ) -> DrainSignal<impl Future<Output = bool>> {
        DrainSignal::with_hot_restart_grace(phase, ACCEPT_GRACE)
    }

    /// Like `new`, but the grace period lasts for `grace` if a hot restart causes the drain.
    pub(crate) fn with_hot_restart_grace(
        phase: watch::Receiver<TrafficPhase>,
        grace: Duration,
    ) -> DrainSignal<impl Future<Output = bool>> {
        DrainSignal { signal: Box::pin(drained(phase.clone(), grace)), phase, is_registered: false }
    }
}

impl<F> DrainSignal<F> {
    pub(crate) fn into_phase(self) -> watch::Receiver<TrafficPhase> {
        self.phase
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

/// Every connection holds this future, so it is kept small: an `async fn` would store its arguments
/// twice, and the timer is boxed.
#[expect(clippy::manual_async_fn)]
fn drained(
    mut phase: watch::Receiver<TrafficPhase>,
    hot_restart_grace: Duration,
) -> impl Future<Output = bool> {
    async move {
        while *phase.borrow_and_update() == TrafficPhase::Serving {
            if phase.changed().await.is_err() {
                return false;
            }
        }

        // Wait for a request that may already be in flight, so that its response can announce that
        // the connection closes.
        let is_hot_restart = *phase.borrow() == TrafficPhase::Draining(DrainCause::HotRestart);
        Box::pin(sleep(if is_hot_restart { hot_restart_grace } else { ACCEPT_GRACE })).await;
        true
    }
}

/// How long a draining node still accepts connections and requests.
///
/// Each response in this period announces that the connection closes. The period is long enough for
/// requests in flight to arrive, and for a client that sends two requests a second to receive such
/// a response. Only idle connections are closed without notice.
pub(crate) const ACCEPT_GRACE: Duration = Duration::from_millis(500);
