//! The streams of one connection that carries many requests at once, in HTTP/2 or HTTP/3: how many are
//! open, since when there is none, and whether the client mostly resets them (CVE-2023-44487).

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::Instant;

use crate::transport::activity::Activity;

/// The streams of one connection.
pub(crate) struct Streams {
    /// Includes tunnels, which outlive the responses that open them.
    activity: Rc<Activity>,
    active: Cell<usize>,
    /// When the last stream ended.
    idle_since: Cell<Instant>,
    answered: Cell<u32>,
    /// Streams that the client reset soon and before there was a response.
    cancelled: Cell<u32>,
    /// Notified once the client resets too many streams.
    pub(crate) reset_flood: Notify,
    /// Notified when the connection is to be closed after its streams.
    pub(crate) shutdown: Notify,
}

/// One stream, from its request to the last byte of its response; counted until it is dropped.
pub(crate) struct OpenStream {
    streams: Rc<Streams>,
    answered: bool,
    opened: Instant,
}

impl Streams {
    pub(crate) fn new(activity: Rc<Activity>) -> Streams {
        Streams {
            activity,
            active: Cell::new(0),
            idle_since: Cell::new(Instant::now()),
            answered: Cell::new(0),
            cancelled: Cell::new(0),
            reset_flood: Notify::new(),
            shutdown: Notify::new(),
        }
    }

    /// How many are open.
    pub(crate) fn active(&self) -> usize {
        self.active.get()
    }

    /// Returns once there was no stream for so long.
    pub(crate) async fn idle_for(&self, timeout: Duration) {
        loop {
            let since = self.activity.idle_since();
            let until = since.map_or(Instant::now(), |it| it.max(self.idle_since.get())) + timeout;
            if self.active.get() == 0 && until <= Instant::now() {
                return;
            }
            tokio::time::sleep_until(until.max(Instant::now() + timeout / 4)).await;
        }
    }

    fn is_flooded(&self) -> bool {
        let cancelled = self.cancelled.get();
        cancelled > CANCELLED_MAX && cancelled > self.answered.get()
    }
}

impl OpenStream {
    pub(crate) fn new(streams: &Rc<Streams>) -> OpenStream {
        streams.active.set(streams.active.get() + 1);
        OpenStream { streams: streams.clone(), answered: false, opened: Instant::now() }
    }

    /// There is a response. Where the connection is to be closed, that begins with the last one, but
    /// in a drain at once: a busy connection may never be down to one stream.
    pub(crate) fn answered(&mut self) {
        self.answered = true;
        let activity = &self.streams.activity;
        if activity.take_closing() && self.streams.active.get() == 1 || activity.goes_away() {
            self.streams.shutdown.notify_one();
        }
    }
}

impl Drop for OpenStream {
    fn drop(&mut self) {
        let streams = &self.streams;
        streams.active.set(streams.active.get() - 1);
        streams.idle_since.set(Instant::now());
        let counter = if self.answered { &streams.answered } else { &streams.cancelled };
        // Streams that were open for longer are no flood: there are never many of them at once.
        if self.answered || self.opened.elapsed() < CANCELLED_SOON {
            counter.set(counter.get().saturating_add(1));
        }
        if streams.is_flooded() {
            streams.reset_flood.notify_one();
        }
    }
}

/// Cancelled streams that are tolerated even if they are more than the answered ones.
const CANCELLED_MAX: u32 = 200;
/// A client that resets a stream later than this has waited for the response.
const CANCELLED_SOON: Duration = Duration::from_secs(1);
