//! How many bytes of a request body an HTTP/2 client may send ahead, and whether it still answers.
//!
//! A stream transfers one window in a round trip at the most. So the windows grow with what one stream
//! receives within a round trip, which a ping measures; only connections with a stream that uses its
//! window are measured. The window of the connection stays the same: it bounds the memory, and lets other
//! streams go on while some are stalled.
//!
//! The connection of another node carries the uploads of many clients. Its windows are those of
//! `transport::flow_control`, and only the check whether it still answers applies to it.

use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use h2::server::Connection;
use h2::{Ping, PingPong};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{Instant, Sleep};

use crate::proxy::transport::received_stream::Meter;

/// The windows and the pings of one connection.
pub(super) struct Windows {
    ping: Option<PingPong>,
    /// Whether a ping is under way.
    is_pinged: bool,
    pub(super) meter: Rc<Meter>,
    /// The window of each stream.
    window: u32,
    /// Below so many bytes no round trip is measured.
    measure_at: u64,
    /// How long the client may be silent before it is asked, and to answer.
    asked: (Duration, Duration),
    timer: Pin<Box<Sleep>>,
    /// Requests and bytes when the timer ended last.
    before: u64,
    requests: u64,
    /// Whether a ping has had no answer when the timer ended last.
    unanswered: bool,
}

impl Windows {
    pub(super) fn new(
        ping: Option<PingPong>,
        asked: (Duration, Duration),
        meter: Meter,
    ) -> Windows {
        Windows {
            ping,
            is_pinged: false,
            meter: Rc::new(meter),
            window: STREAM_WINDOW,
            measure_at: 0,
            asked,
            timer: Box::pin(tokio::time::sleep(asked.0)),
            before: 0,
            requests: 0,
            unanswered: false,
        }
    }

    /// A request was received.
    pub(super) fn heard(&mut self) {
        self.requests += 1;
    }

    /// Adjusts the windows of so many streams; ready once the client does not answer any more.
    pub(super) fn poll<T: AsyncRead + AsyncWrite + Unpin>(
        &mut self,
        cx: &mut Context<'_>,
        connection: &mut Connection<T, Bytes>,
        streams: usize,
    ) -> Poll<()> {
        self.poll_answer(cx, connection, streams);
        let (received, fastest) = (self.meter.received.get(), self.meter.fastest.get());
        let is_used = fastest >= u64::from(self.window / 2);
        if is_used && self.window < STREAM_WINDOW_MAX && received >= self.measure_at {
            self.send_ping(cx);
        }
        while self.timer.as_mut().poll(cx).is_ready() {
            if self.unanswered {
                return Poll::Ready(());
            }
            let heard = self.requests + received;
            if std::mem::replace(&mut self.before, heard) == heard {
                self.send_ping(cx);
                self.unanswered = self.is_pinged;
                if self.window > STREAM_WINDOW {
                    self.set_window(STREAM_WINDOW, connection);
                }
            }
            let next = if self.unanswered { self.asked.1 } else { self.asked.0 };
            self.timer.as_mut().reset(Instant::now() + next);
        }
        Poll::Pending
    }

    fn send_ping(&mut self, cx: &mut Context<'_>) {
        let Some(ping) = self.ping.as_mut().filter(|_| !self.is_pinged) else { return };
        if ping.send_ping(Ping::opaque()).is_ok() {
            self.is_pinged = true;
            self.meter.begin();
            // The connection, polled next, sends it. The answer wakes this task.
            let _ = ping.poll_pong(cx);
        }
    }

    fn poll_answer<T: AsyncRead + AsyncWrite + Unpin>(
        &mut self,
        cx: &mut Context<'_>,
        connection: &mut Connection<T, Bytes>,
        streams: usize,
    ) {
        let Some(ping) = self.ping.as_mut().filter(|_| self.is_pinged) else { return };
        if !matches!(ping.poll_pong(cx), Poll::Ready(Ok(_))) {
            return;
        }
        self.is_pinged = false;
        if std::mem::take(&mut self.unanswered) {
            self.timer.as_mut().reset(Instant::now() + self.asked.0);
        }
        let wanted = self.meter.fastest.get() * GROWTH;
        if wanted > u64::from(self.window) {
            // Half of the connection's window is left for streams that are yet to come.
            let share = CONNECTION_WINDOW / 2 / streams.max(1) as u32;
            let wanted = wanted.min(u64::from(share.min(STREAM_WINDOW_MAX))) as u32;
            if wanted > self.window {
                self.set_window(wanted, connection);
            }
        } else {
            // The client is near, or slow: its window is large enough.
            self.measure_at = self.meter.received.get() + u64::from(self.window) * PAUSE;
        }
        self.meter.begin();
    }

    fn set_window<T: AsyncRead + AsyncWrite + Unpin>(
        &mut self,
        window: u32,
        connection: &mut Connection<T, Bytes>,
    ) {
        // Fails while the client has not acknowledged the last change.
        if connection.set_initial_window_size(window).is_ok() {
            self.window = window;
        }
    }
}

/// Concurrent streams of one connection.
pub(super) const STREAMS_MAX: u32 = 128;
/// What a client may send of one body before the target reads it, at first: 25 Mbit/s at a round trip
/// of 80 ms.
pub(super) const STREAM_WINDOW: u32 = 256 << 10;
/// The same for all bodies of a connection: the sum, so that streams whose targets read nothing leave
/// the other streams their window. Memory is taken only for bytes that were received and not passed on:
/// at the most 128 streams x 256 KiB = 32 MiB per connection, and half as much again for the bookkeeping
/// of small frames, which h2 bounds by this window.
pub(super) const CONNECTION_WINDOW: u32 = STREAMS_MAX * STREAM_WINDOW;
/// The largest window of a stream: 640 Mbit/s at 100 ms.
const STREAM_WINDOW_MAX: u32 = 8 << 20;
/// How many times what a stream receives within a round trip fits into the next window. A round trip is
/// measured from the middle of a window, of which only the rest may arrive in that time.
const GROWTH: u64 = 8;
/// Windows to receive before a round trip is measured again.
const PAUSE: u64 = 32;
