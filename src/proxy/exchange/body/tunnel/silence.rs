//! Decides when an idle tunnel has to end.
//!
//! Socket buffers can hold megabytes for a slow reader. When a tunnel seems idle, the node
//! therefore queries the kernel, and treats bytes that still leave a socket as activity.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::time::Instant;

use super::Running;
use crate::transport::bodies::body::BodyTimeouts;
use crate::transport::cuts::{self, Cut};
use crate::transport::displaceable::DisplaceableEntry;
use crate::transport::reused_timer::Timer;
use crate::transport::splice::tunnel::SharedEnd;

/// How often the kernel is queried within `timeouts.idle`.
const CHECKS_PER_TIMEOUT: u32 = 8;
/// The shortest interval between checks of a half-closed tunnel. The interval grows while the
/// tunnel is silent. Most tunnels close before the first check.
const MIN_HALF_CLOSED_INTERVAL: Duration = Duration::from_secs(1);
const MAX_HALF_CLOSED_INTERVAL: Duration = Duration::from_secs(10);

/// Why a tunnel ends before both sides have closed it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Silent {
    /// `timeouts.idle` or `timeouts.total` has expired.
    Expired,
    /// The side that has stopped sending no longer answers keep-alive probes, and all its bytes
    /// have been delivered.
    PeerGone,
    /// The tunnel is half-closed, and a new client needs its slot.
    Displaced,
}

pub(super) struct SilenceWatch<'w, 't, 'e> {
    running: &'w Running<'t>,
    client: &'w SharedEnd<'e>,
    target: &'w SharedEnd<'e>,
    timeouts: &'w BodyTimeouts,
    timer: Timer,
    was_half_closed: bool,
    /// The time of the last activity. `undelivered` and `listed` refer to the silence since then.
    since: Instant,
    /// The undelivered bytes of both sockets at the last check.
    undelivered: Option<u32>,
    listed: Option<Box<DisplaceableEntry>>,
}

impl<'w, 't, 'e> SilenceWatch<'w, 't, 'e> {
    pub(super) fn new(
        running: &'w Running<'t>,
        client: &'w SharedEnd<'e>,
        target: &'w SharedEnd<'e>,
        timeouts: &'w BodyTimeouts,
    ) -> Self {
        let since = running.moved.get();
        let first_check = timeouts.deadline(since).min(since + timeouts.idle / CHECKS_PER_TIMEOUT);

        SilenceWatch {
            running,
            client,
            target,
            timeouts,
            timer: Timer::new(first_check),
            was_half_closed: false,
            since,
            undelivered: None,
            listed: None,
        }
    }

    /// Ready when the tunnel has to end. Call it whenever the two directions have been polled.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Silent> {
        // Restart the silence after activity.
        if self.running.moved.get() > self.since {
            self.since = self.running.moved.get();
            self.undelivered = None;
            self.listed = None;
        }

        // Check more often once one side has closed.
        if !self.was_half_closed && self.running.is_half_closed() {
            self.was_half_closed = true;
            self.timer.reset(self.next_check(self.since));
        }

        loop {
            // Close the tunnel if a new client needs its slot.
            if self.listed.as_ref().is_some_and(|listed| listed.poll_ended(cx).is_ready()) {
                cuts::note(Cut::HalfClosed);
                return Poll::Ready(Silent::Displaced);
            }
            ready!(Pin::new(&mut self.timer).poll(cx));

            // The kernel is not queried if the tunnel was active recently.
            let now = Instant::now();
            let first_check = self.next_check(self.since);
            if now < first_check {
                self.timer.reset(first_check);
                continue;
            }

            if let Some(why) = self.check(now) {
                return Poll::Ready(why);
            }
            self.timer.reset(self.next_check(now));
        }
    }

    #[cold]
    fn check(&mut self, now: Instant) -> Option<Silent> {
        let Running { up, down, recorder, .. } = self.running;

        // Ask the kernel whether bytes have left the sockets since the last check.
        let undelivered = match self.undelivered {
            Some(0) => 0,
            _ => self.client.undelivered().saturating_add(self.target.undelivered()),
        };
        let has_delivered = self.undelivered.is_some_and(|before| before != undelivered);
        self.undelivered = Some(undelivered);

        // Apply the timeouts. A pending write to the client is treated as activity, because
        // `StallGuard` limits it separately.
        if has_delivered || down.is_writing.get() {
            self.since = now;
        }
        if self.timeouts.deadline(self.since) <= now {
            self.timeouts.expire();
            return Some(Silent::Expired);
        }

        // Continue only for a half-closed tunnel that has delivered everything.
        let has_bytes = undelivered > 0 || up.is_writing.get() || down.is_writing.get();
        if has_bytes || !self.was_half_closed {
            return None;
        }

        let closed_side = if up.has_ended.get() { self.client } else { self.target };
        if closed_side.is_gone() {
            return Some(Silent::PeerGone);
        }

        // List the tunnel as one that a new client may displace.
        if self.listed.is_none() {
            let displaceable = &recorder.worker.shedding.displaceable;
            let kept_until = self.since + recorder.worker.bounds.half_closed;
            self.listed = Some(Box::new(displaceable.list(kept_until, recorder.limits())));
        }
        None
    }

    /// The time of the next check, after a check or activity at `last`.
    fn next_check(&self, last: Instant) -> Instant {
        let mut interval = self.timeouts.idle / CHECKS_PER_TIMEOUT;
        if self.was_half_closed {
            let silence = last - self.since;
            interval =
                interval.min(silence.clamp(MIN_HALF_CLOSED_INTERVAL, MAX_HALF_CLOSED_INTERVAL));
        }
        self.timeouts.deadline(self.since).min(last + interval)
    }
}
