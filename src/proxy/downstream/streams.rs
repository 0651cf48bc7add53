//! Tracks the streams of an HTTP/2 or HTTP/3 connection: how many are open, since when the
//! connection is idle, and whether the client resets streams too quickly (CVE-2023-44487).

use std::cell::Cell;
use std::net::IpAddr;
use std::rc::Rc;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::Instant;

use crate::exchange::bounds::DEFAULT_STREAMS;
use crate::exchange::client::Client;
use crate::transport::activity::ConnectionActivity;
use crate::transport::cuts::{self, Cut};

pub(crate) struct ClientStreamTracker {
    /// The connection's activity. It includes tunnels, which outlive the responses that open them.
    activity: Rc<ConnectionActivity>,
    active: Cell<usize>,
    /// When the last stream ended.
    idle_since: Cell<Instant>,
    /// The address of the client whose resets are limited. `None` for a node or a trusted proxy,
    /// which cancels streams on behalf of many clients.
    guarded: Option<IpAddr>,
    /// When the leaky bucket of cancelled streams will be empty. A stream that is reset quickly and
    /// before its response adds to the bucket, and an answered stream takes from it.
    forgiven_at: Cell<Instant>,
    is_warned: Cell<bool>,
    max_streams: u32,
    /// Notified when the connection must close immediately, for example because the client resets
    /// too many streams.
    pub(crate) abort: Notify,
    /// Notified when the connection should close after its open streams have ended.
    pub(crate) shutdown: Notify,
}

/// Counts a stream as open until it is dropped, from the request to the last byte of the response.
pub(crate) struct OpenClientStream {
    streams: Rc<ClientStreamTracker>,
    answered: bool,
    opened: Instant,
}

impl ClientStreamTracker {
    pub(crate) fn new(client: &Client, max_streams: u32) -> ClientStreamTracker {
        ClientStreamTracker {
            activity: client.activity.clone(),
            active: Cell::new(0),
            idle_since: Cell::new(Instant::now()),
            guarded: (!client.is_shared()).then(|| client.address()),
            forgiven_at: Cell::new(Instant::now()),
            is_warned: Cell::new(false),
            max_streams,
            abort: Notify::new(),
            shutdown: Notify::new(),
        }
    }

    /// The number of open streams.
    pub(crate) fn active(&self) -> usize {
        self.active.get()
    }

    /// Waits until no stream has been open for `timeout`.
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

    /// Records a cancelled stream. A client that cancels too quickly receives a GOAWAY, which lets
    /// its open streams finish. If the client keeps cancelling, the connection is aborted.
    fn record_cancellation(&self, now: Instant) {
        let Some(client) = self.guarded else { return };
        self.forgiven_at.set(self.forgiven_at.get().max(now) + CANCEL_INTERVAL);

        let level = self.forgiven_at.get() - now;
        if level > CANCEL_INTERVAL * cancel_flood(self.max_streams) {
            self.abort.notify_one();
        } else if level > CANCEL_INTERVAL * cancel_burst(self.max_streams) && !self.is_warned.get()
        {
            self.is_warned.set(true);
            cuts::note_client(Cut::ResetFlood, client, "sent GOAWAY");
            self.shutdown.notify_one();
        }
    }
}

impl OpenClientStream {
    pub(crate) fn new(streams: &Rc<ClientStreamTracker>) -> OpenClientStream {
        streams.active.set(streams.active.get() + 1);
        OpenClientStream { streams: streams.clone(), answered: false, opened: Instant::now() }
    }

    /// Records that the stream has a response, and starts a graceful shutdown if one is due.
    ///
    /// If the response asks to close the connection, the shutdown starts only if no other stream is
    /// open. In a drain it starts regardless, because a busy connection may never be down to one
    /// stream.
    pub(crate) fn answered(&mut self) {
        self.answered = true;
        let activity = &self.streams.activity;
        let closes = activity.take_closing() && self.streams.active.get() == 1;
        if closes || activity.goes_away() {
            self.streams.shutdown.notify_one();
        }
    }

    /// Closes the connection if it carries nothing else, and is not shared by many clients.
    pub(crate) fn abort_if_alone(&self) {
        if self.streams.active.get() == 1 && self.streams.guarded.is_some() {
            self.streams.abort.notify_one();
        }
    }
}

impl Drop for OpenClientStream {
    fn drop(&mut self) {
        let streams = &self.streams;
        streams.active.set(streams.active.get() - 1);
        let now = Instant::now();
        streams.idle_since.set(now);

        if self.answered && streams.forgiven_at.get() > now {
            streams.forgiven_at.set(streams.forgiven_at.get() - CANCEL_INTERVAL);
        } else if !self.answered && now - self.opened < RAPID_RESET_AGE {
            streams.record_cancellation(now);
        }
    }
}

/// How many recently cancelled streams a client may accumulate before it receives a GOAWAY. The
/// limit is high enough for a client to cancel all its open streams.
fn cancel_burst(max_streams: u32) -> u32 {
    max_streams.max(DEFAULT_STREAMS) + 128
}

/// How many recently cancelled streams a client may accumulate before it is disconnected.
pub(crate) fn cancel_flood(max_streams: u32) -> u32 {
    cancel_burst(max_streams) + 512
}

/// How often one cancelled stream is removed from a client's count. This allows a sustained 100
/// cancellations a second.
const CANCEL_INTERVAL: Duration = Duration::from_millis(10);
/// The age below which a reset stream is counted as cancelled. A client that resets later has
/// really waited for the response.
const RAPID_RESET_AGE: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exchange::client::Gateway;

    #[tokio::test(start_paused = true)]
    async fn rapid_resets_close_connection_of_untrusted_client() {
        // Rates are in streams per second.
        for (is_trusted, cancelled, answered, seconds, sends_goaway, disconnects) in [
            (false, 100, 0, 600, false, false),
            (false, 250, 150, 60, false, false),
            (false, 300, 0, 1, true, false),
            (false, 300, 0, 5, true, true),
            (true, 5_000, 0, 5, false, false),
        ] {
            let gateway = Gateway { is_trusted, ..Gateway::default() };
            let streams = Rc::new(ClientStreamTracker::new(
                &Client::new([127, 0, 0, 1].into(), None, gateway),
                DEFAULT_STREAMS,
            ));

            for _ in 0..seconds {
                (0..cancelled).for_each(|_| drop(OpenClientStream::new(&streams)));
                (0..answered).for_each(|_| OpenClientStream::new(&streams).answered());
                tokio::time::advance(Duration::from_secs(1)).await;
            }

            let [shutdown, abort] = [&streams.shutdown, &streams.abort]
                .map(|it| std::pin::pin!(it.notified()).enable());
            assert_eq!(shutdown, sends_goaway, "{cancelled} a second for {seconds} s");
            assert_eq!(abort, disconnects, "{cancelled} a second for {seconds} s");
        }
    }
}
