//! The activity of one client's connection, which decides when the connection is idle.
//!
//! A connection is idle while no request is in progress, no response bytes wait for the client, and
//! the last request's body was read completely. The next bytes are then the head of a request.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use tokio::time::Instant;

use crate::transport::bodies::body::BodyProgress;

pub(crate) struct ConnectionActivity {
    /// The number of requests since the connection was accepted.
    requests: Cell<u64>,
    in_progress: Cell<u32>,
    /// Whether response bytes wait for the client to read.
    write_blocked: Cell<bool>,
    /// Whether response bytes may be waiting in the socket's send buffer.
    has_backlog: Cell<bool>,
    /// Whether the last request had no body.
    bodiless: Cell<bool>,
    /// Whether the head of the next request has already been read.
    has_head: Cell<bool>,
    /// Whether a request has waited because its rule had no target (`waitForTarget`).
    pub(crate) has_awaited_target: Cell<bool>,
    idle_since: Cell<Instant>,
    /// The deadline of the current HTTP/1.1 response.
    until: Cell<Option<Instant>>,
    /// How long the client may read nothing. This is the maximum over all responses since the
    /// connection was last idle.
    allowed_pause: Cell<Duration>,
    /// Whether a response has announced that the connection closes, although the client did not ask
    /// for that.
    closing: Cell<bool>,
    /// When the connection was accepted.
    opened: Instant,
    /// The connection's position within a drain, from 0 (closes first) to 1. It is drawn at random
    /// for the first response in the drain.
    drain_share: Cell<Option<f32>>,
    /// Whether an HTTP/2 or HTTP/3 connection should receive a GOAWAY, regardless of its open
    /// streams.
    goes_away: Cell<bool>,
    /// Whether bytes were read since the last call of `is_reading_on`.
    has_read: Cell<bool>,
    /// The progress of the last request's body, or `None` if the request had no body.
    body: RefCell<Option<Rc<BodyProgress>>>,
}

impl ConnectionActivity {
    pub(crate) fn new() -> ConnectionActivity {
        let now = Instant::now();
        ConnectionActivity {
            requests: Cell::new(0),
            in_progress: Cell::new(0),
            write_blocked: Cell::new(false),
            has_backlog: Cell::new(false),
            bodiless: Cell::new(true),
            has_head: Cell::new(false),
            has_awaited_target: Cell::new(false),
            idle_since: Cell::new(now),
            until: Cell::new(None),
            allowed_pause: Cell::default(),
            closing: Cell::new(false),
            opened: now,
            drain_share: Cell::new(None),
            goes_away: Cell::new(false),
            has_read: Cell::new(false),
            body: RefCell::default(),
        }
    }

    /// Records that the next request's head was read.
    pub(crate) fn set_has_head(&self) {
        self.has_head.set(true);
    }

    /// Whether the connection has carried a request.
    pub(crate) fn was_used(&self) -> bool {
        self.requests.get() > 0
    }

    pub(crate) fn begin_request(&self, bodiless: bool) {
        if self.idle_since().is_some() {
            self.allowed_pause.take();
        }

        self.requests.set(self.requests.get() + 1);
        self.in_progress.set(self.in_progress.get() + 1);
        self.bodiless.set(bodiless);
        self.has_head.set(false);

        // The body is treated as unread until `set_body_progress` sets its progress.
        self.body.take();
        // Clear the previous response's deadline. If that request is still uploading, its body
        // enforces its own deadline.
        self.until.set(None);
    }

    /// Records the end of a request, complete or not.
    pub(crate) fn end_request(&self, now: Instant) {
        self.in_progress.set(self.in_progress.get().saturating_sub(1));
        self.idle_since.set(now);
        if self.in_progress.get() == 0 {
            self.until.set(None);
        }
    }

    /// Sets when the response in progress has to be complete.
    pub(crate) fn set_response_deadline(&self, until: Option<Instant>) {
        self.until.set(until);
    }

    /// Allows the client to read nothing for at least `pause`. Called when a response or a tunnel
    /// begins.
    pub(crate) fn allow_pause(&self, pause: Duration) {
        self.allowed_pause.set(self.allowed_pause.get().max(pause));
    }

    /// How long the client may read nothing. This still applies after a response, whose end may be
    /// waiting in buffers.
    pub(crate) fn allowed_pause(&self) -> Duration {
        self.allowed_pause.get()
    }

    /// Whether the client may still be reading what was written before `sent`.
    pub(crate) fn may_lag_behind(&self, sent: Instant) -> bool {
        let has_unread = self.has_backlog.get() || self.in_progress.get() > 0;
        self.write_blocked.get()
            || has_unread && self.idle_since.get().max(sent).elapsed() < self.allowed_pause()
    }

    pub(crate) fn set_has_backlog(&self, has_backlog: bool) {
        self.has_backlog.set(has_backlog);
    }

    /// Whether the current response has passed its deadline. The body checks the deadline too, but
    /// is not polled while writes to the client are blocked.
    pub(crate) fn is_late(&self, now: Instant) -> bool {
        self.until.get().is_some_and(|until| until <= now)
    }

    pub(crate) fn set_write_blocked(&self, blocked: bool) {
        if self.write_blocked.replace(blocked) && !blocked {
            self.idle_since.set(Instant::now());
        }
    }

    /// Returns when the connection became idle: when it was accepted, or when the last response was
    /// written. Returns `None` while it is busy.
    pub(crate) fn idle_since(&self) -> Option<Instant> {
        let idle = self.in_progress.get() == 0 && !self.write_blocked.get();
        idle.then(|| self.idle_since.get())
    }

    /// Returns the number of the next request, or `None` if the next bytes might not belong to a
    /// request head.
    pub(crate) fn expected_request(&self) -> Option<u64> {
        (self.is_idle() && !self.has_head.get()).then(|| self.requests.get() + 1)
    }

    /// Records that this response closes the connection, which the client did not ask for.
    pub(crate) fn set_closing(&self) {
        self.closing.set(true);
    }

    /// Whether the current response closes this HTTP/2 connection. It does if `set_closing` was
    /// called and no other request is in progress. Clears the flag of `set_closing`.
    pub(crate) fn take_closing(&self) -> bool {
        self.closing.replace(false) && self.in_progress.get() <= 1
    }

    /// Returns the time after which a response closes the connection, in a drain that began at
    /// `since`.
    ///
    /// The time is random, and at most `spread` after the start of the drain or of the connection,
    /// whichever is later. `draw` returns a number from 0 to 1.
    pub(crate) fn drain_deadline(
        &self,
        since: Instant,
        spread: Duration,
        draw: impl FnOnce() -> f32,
    ) -> Instant {
        let share = self.drain_share.get().unwrap_or_else(draw);
        self.drain_share.set(Some(share));
        since.max(self.opened) + spread.mul_f32(share)
    }

    /// Requests a GOAWAY together with the current response. Open streams continue.
    pub(crate) fn set_goes_away(&self) {
        self.goes_away.set(true);
    }

    /// Whether the connection should receive a GOAWAY together with the current response.
    pub(crate) fn goes_away(&self) -> bool {
        self.goes_away.get()
    }

    pub(crate) fn set_body_progress(&self, progress: Rc<BodyProgress>) {
        self.body.replace(Some(progress));
    }

    /// Whether the client may still be sending once the last response is written: the rest of a
    /// body, or another request.
    pub(crate) fn may_send_on(&self) -> bool {
        self.closing.get() || self.is_unread()
    }

    pub(crate) fn set_has_read(&self) {
        self.has_read.set(true);
    }

    /// Whether bytes were read since the last call, and more of a body is expected.
    pub(crate) fn is_reading_on(&self) -> bool {
        self.has_read.take() && self.is_unread()
    }

    /// Whether a part of the last request's body was not read, in HTTP/1.1.
    pub(crate) fn is_unread(&self) -> bool {
        let body = self.body.borrow();
        body.as_ref().is_some_and(|progress| !progress.is_complete())
    }

    /// Whether the last request's body is being buffered or sent to a target, in HTTP/1.1.
    pub(crate) fn has_body_reader(&self) -> bool {
        self.body.borrow().as_ref().is_some_and(|progress| progress.has_reader.get())
    }

    /// Whether all requests are complete, including their bodies.
    pub(crate) fn is_idle(&self) -> bool {
        let body_read = || self.body.borrow().as_ref().is_some_and(|body| body.is_complete());
        self.idle_since().is_some() && (self.bodiless.get() || body_read())
    }
}

#[cfg(test)]
mod tests {
    use tradewind_telemetry::clock::Clock;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn drain_deadline_is_randomised_once_per_connection() {
        let (minute, old) = (Duration::from_mins(1), ConnectionActivity::new());
        tokio::time::advance(minute * 10).await;
        let since = Instant::now();
        assert_eq!(old.drain_deadline(since, minute, || 0.5), since + minute / 2);
        assert_eq!(old.drain_deadline(since, minute, || 0.0), since + minute / 2, "drawn once");
        tokio::time::advance(minute * 5).await;
        let new = ConnectionActivity::new();
        assert_eq!(new.drain_deadline(since, minute, || 0.25), Instant::now() + minute / 4);
    }

    #[test]
    fn connection_keeps_reading_only_while_body_arrives() {
        let activity = ConnectionActivity::new();
        activity.set_has_read();
        assert!(!activity.is_reading_on(), "that was a head");
        activity.begin_request(false);
        activity.set_body_progress(BodyProgress::new(Clock::new(), Instant::now()));
        assert!(!activity.is_reading_on(), "nothing of the body is there");
        activity.set_has_read();
        assert!(activity.is_reading_on());
        assert!(!activity.is_reading_on(), "that was all for now");
        activity.begin_request(true);
        activity.set_has_read();
        assert!(!activity.is_reading_on(), "that was the next request's head");
    }
}
