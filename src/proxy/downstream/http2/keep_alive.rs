//! Pings an HTTP/2 client that has been silent, to find out whether it still answers.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use h2::{Ping, PingPong};
use tokio::time::{Instant, Sleep};

/// The pings of one connection.
pub(super) struct KeepAlive {
    ping: Option<PingPong>,
    /// Whether a ping has had no answer yet.
    is_pinged: bool,
    /// How long the client may be silent before it is pinged.
    interval: Duration,
    /// How long the client may take to answer.
    timeout: Duration,
    timer: Pin<Box<Sleep>>,
    /// The frames of requests that had been received when the timer ended last.
    frames: u64,
}

impl KeepAlive {
    pub(super) fn new(ping: Option<PingPong>, interval: Duration, timeout: Duration) -> KeepAlive {
        let timer = Box::pin(tokio::time::sleep(interval));
        KeepAlive { ping, is_pinged: false, interval, timeout, timer, frames: 0 }
    }

    /// Ready once the client does not answer any more. `frames` counts the frames of its requests.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>, frames: u64) -> Poll<()> {
        let Some(ping) = &mut self.ping else { return Poll::Pending };
        if self.is_pinged && matches!(ping.poll_pong(cx), Poll::Ready(Ok(_))) {
            self.is_pinged = false;
            self.timer.as_mut().reset(Instant::now() + self.interval);
        }
        while self.timer.as_mut().poll(cx).is_ready() {
            if self.is_pinged {
                return Poll::Ready(());
            }
            let was_silent = std::mem::replace(&mut self.frames, frames) == frames;
            if was_silent && ping.send_ping(Ping::opaque()).is_ok() {
                self.is_pinged = true;
                // The connection, polled next, sends it. The answer wakes this task.
                let _ = ping.poll_pong(cx);
            }
            let next = if self.is_pinged { self.timeout } else { self.interval };
            self.timer.as_mut().reset(Instant::now() + next);
        }
        Poll::Pending
    }
}
