//! Pings a target that has open requests and sends nothing. `upstream::silence` handles missing
//! answers.

use std::task::Context;
use std::time::Duration;

use h2::{Ping, PingPong};
use tokio::time::Instant;

use crate::transport::reused_timer::Timer;

/// The ping interval for targets. By default, gRPC servers close a connection after three pings
/// less than five minutes apart (GRPC_ARG_HTTP2_MIN_RECV_PING_INTERVAL_WITHOUT_DATA_MS).
const TARGET_INTERVAL: Duration = Duration::from_secs(330);
/// The ping interval for relays. It is short, so that waiting requests notice a dead relay and can
/// distinguish a silent connection from a slow target.
const RELAY_INTERVAL: Duration = Duration::from_secs(1);
/// The ping interval while a relay has yet to acknowledge a write. It equals Linux's delay of TCP
/// acknowledgements, and spares a busy connection any extra pings.
const ACKNOWLEDGEMENT_INTERVAL: Duration = Duration::from_millis(40);

pub(super) struct Pings {
    sender: PingPong,
    interval: Duration,
    timer: Timer,
    /// When the last part of a response, or the last answer to a ping, was received.
    silent_since: Instant,
    message_frames: u64,
    awaits_answer: bool,
    needs_acknowledgement: bool,
}

impl Pings {
    pub(super) fn new(sender: PingPong, is_relay: bool) -> Pings {
        let interval = if is_relay { RELAY_INTERVAL } else { TARGET_INTERVAL };
        let silent_since = Instant::now();
        let timer = Timer::new(silent_since + interval);
        Pings {
            sender,
            interval,
            timer,
            silent_since,
            message_frames: 0,
            awaits_answer: false,
            needs_acknowledgement: false,
        }
    }

    /// Replaces the timer with one of the current runtime.
    pub(super) fn renew_timer(&mut self) {
        self.timer = Timer::new(self.due());
    }

    /// Brings the next ping forward, unless the peer sends something by itself.
    pub(super) fn request_acknowledgement(&mut self) {
        if !std::mem::replace(&mut self.needs_acknowledgement, true) {
            self.timer.reset(self.due());
        }
    }

    /// Records how many DATA and HEADERS frames the connection has received.
    pub(super) fn received(&mut self, message_frames: u64) {
        if message_frames != self.message_frames {
            self.message_frames = message_frames;
            self.heard();
        }
    }

    /// Hands a PING to h2 if one is due. An idle connection gets none.
    pub(super) fn poll(&mut self, is_idle: bool, cx: &mut Context<'_>) {
        if self.awaits_answer && self.sender.poll_pong(cx).is_ready() {
            self.awaits_answer = false;
            self.heard();
        }
        if self.awaits_answer || is_idle {
            return;
        }

        let due = self.due();
        if self.timer.poll_passed(|| due, cx).is_ready()
            && self.sender.send_ping(Ping::opaque()).is_ok()
        {
            self.awaits_answer = true;
            // Polling registers this task to be woken by the response.
            let _ = self.sender.poll_pong(cx);
        }
    }

    fn heard(&mut self) {
        self.silent_since = Instant::now();
        self.needs_acknowledgement = false;
    }

    fn due(&self) -> Instant {
        self.silent_since
            + if self.needs_acknowledgement { ACKNOWLEDGEMENT_INTERVAL } else { self.interval }
    }
}
