//! Pings an HTTP/2 client that has been silent, to find out whether it still answers.
//!
//! A ping is queued behind the responses that the client has yet to read, so the client gets as
//! much time for the ping as for those responses.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use crate::transport::activity::ConnectionActivity;
use h2::{Ping, PingPong};
use tokio::time::{Instant, Sleep};

/// The pings of one connection.
pub(super) struct ClientKeepAlive {
    ping: Option<PingPong>,
    /// When the unanswered ping was sent.
    pinged: Option<Instant>,
    /// How long the client may be silent before it is pinged.
    interval: Duration,
    /// How long the client may take to answer.
    timeout: Duration,
    timer: Pin<Box<Sleep>>,
    /// The number of request frames that had been received when the timer last fired.
    frames: u64,
}

impl ClientKeepAlive {
    pub(super) fn new(
        ping: Option<PingPong>,
        interval: Duration,
        timeout: Duration,
    ) -> ClientKeepAlive {
        let timer = Box::pin(tokio::time::sleep(interval));
        ClientKeepAlive { ping, pinged: None, interval, timeout, timer, frames: 0 }
    }

    /// Returns `Ready` once the client has stopped answering pings. `frames` is the number of
    /// request frames received so far.
    pub(super) fn poll(
        &mut self,
        cx: &mut Context<'_>,
        frames: u64,
        activity: &ConnectionActivity,
    ) -> Poll<()> {
        let Some(ping) = &mut self.ping else { return Poll::Pending };

        // Start a new interval once the client has answered.
        if self.pinged.is_some() && matches!(ping.poll_pong(cx), Poll::Ready(Ok(_))) {
            self.pinged = None;
            self.timer.as_mut().reset(Instant::now() + self.interval);
        }

        while self.timer.as_mut().poll(cx).is_ready() {
            // Give up on an unanswered ping, unless the client may still be reading earlier
            // responses.
            if self.pinged.is_some_and(|sent| !activity.may_lag_behind(sent)) {
                return Poll::Ready(());
            }

            // Ping a client that has sent no request frame since the timer last fired.
            let was_silent = std::mem::replace(&mut self.frames, frames) == frames;
            if was_silent && self.pinged.is_none() && ping.send_ping(Ping::opaque()).is_ok() {
                self.pinged = Some(Instant::now());
                // Poll once, so that the response wakes this task. The ping itself is sent when the
                // connection is polled next.
                let _ = ping.poll_pong(cx);
            }

            let next = if self.pinged.is_some() { self.timeout } else { self.interval };
            self.timer.as_mut().reset(Instant::now() + next);
        }

        Poll::Pending
    }
}
