//! The state machine of a node's stream from its orchestrator.
//!
//! The stream is *live* while it delivers beacons and changes in time. It is *lagging* when it is
//! late with a revision that the node knows to exist, and *lost* when it breaks or is silent for
//! three beacon intervals. A broken stream is reopened after a random backoff. A node that knows
//! several orchestrators also measures their connect times regularly, and moves to a clearly nearer
//! one.
//!
//! This module only decides. `stream` emits the effects, and `orchestrators` ranks the
//! orchestrators. Invariant: at most one stream is open or being opened.

use std::sync::Arc;
use std::time::Duration;

use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use tracing::debug;
use tradewind_model::moment::Moment;
use tradewind_model::protocol::follow::FeedState;

use super::super::times::TIMES;
use super::orchestrators::{KnownOrchestrators, OrchestratorChoice};
use crate::effects::Ticket;

/// The stream from the orchestrator, its state, and the timers for replacing it.
pub(super) struct Feed {
    pub(super) state: FeedState,
    pub(super) orchestrators: KnownOrchestrators,
    stream: Option<FeedStream>,
    /// When the node began to measure connect times, in order to choose the orchestrator for its
    /// next stream.
    choosing: Option<Moment>,
    /// When to measure the orchestrators' connect times next, while there is a stream.
    ask_at: Moment,
    /// Whether a measurement has arrived since the last search for a nearer orchestrator.
    has_news: bool,
    reopen_at: Moment,
    /// The latest backoff, from which the next one is drawn.
    wait: Duration,
    /// The shortest and the longest backoff.
    pace: (Duration, Duration),
    /// The period over which the fleet's nodes spread their reconnects, once an orchestrator has
    /// sent it.
    spread: Option<Duration>,
    /// Since when the stream has been neither silent nor behind.
    calm_since: Option<Moment>,
}

struct FeedStream {
    ticket: Ticket,
    url: Arc<str>,
    /// When the node began to open the stream.
    asked: Moment,
    open: bool,
    /// Whether this stream replaces a working stream, whose last beacon then remains valid.
    replaces: bool,
    last_beacon: Moment,
    /// Whether any beacon came over this stream.
    proven: bool,
    /// When the last sign of life arrived: the orchestrator's welcome message, a beacon or part of
    /// a message.
    last_received: Moment,
    /// The end of a grace period in which the node reads what arrived while it was suspended.
    excused: Option<Moment>,
    /// The interval between beacons.
    interval: Duration,
}

/// An action that the feed requests from the engine.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum FeedAction {
    /// Measure the connect time of these orchestrators.
    Ask(Vec<Arc<str>>),
    /// Open a stream to this orchestrator, replacing any open stream.
    Open(Arc<str>),
}

impl Feed {
    pub(super) fn new(configured: &[String], pace: (Duration, Duration), now: Moment) -> Feed {
        Feed {
            state: FeedState::Lost,
            orchestrators: KnownOrchestrators::new(configured),
            stream: None,
            choosing: None,
            ask_at: now,
            has_news: false,
            reopen_at: now,
            wait: pace.0,
            pace,
            spread: None,
            calm_since: None,
        }
    }

    /// Returns the action that is due now, if any.
    pub(super) fn step(&mut self, now: Moment, rng: &mut ChaCha8Rng) -> Option<FeedAction> {
        let several = self.orchestrators.are_several();

        // Without a stream, open one as soon as the backoff has passed.
        let Some(stream) = &self.stream else {
            if now < self.reopen_at {
                return None;
            }
            return if several {
                self.choose(now, rng)
            } else {
                self.orchestrators.first().map(FeedAction::Open)
            };
        };
        if !several {
            return None;
        }

        // Measure the connect times regularly.
        if now >= self.ask_at {
            let pause = if stream.open {
                TIMES.measure.mul_f64(rng.random_range(0.75..1.25))
            } else {
                TIMES.slow_opening
            };
            self.ask_at = now + pause;
            return Some(FeedAction::Ask(self.orchestrators.begin_measurement()));
        }

        // Move to a nearer orchestrator if a new measurement shows one.
        if stream.open && self.state == FeedState::Live && self.has_news {
            self.has_news = false;
            return self.orchestrators.nearer(&stream.url, now).map(FeedAction::Open);
        }
        None
    }

    /// Measures all orchestrators, and then chooses the nearest one that answers.
    fn choose(&mut self, now: Moment, rng: &mut ChaCha8Rng) -> Option<FeedAction> {
        let Some(asked) = self.choosing else {
            self.choosing = Some(now);
            return Some(FeedAction::Ask(self.orchestrators.begin_measurement()));
        };

        match self.orchestrators.choose(asked, now) {
            OrchestratorChoice::Open(url) => Some(FeedAction::Open(url)),
            OrchestratorChoice::Wait => None,
            OrchestratorChoice::Nobody => {
                self.choosing = None;
                self.back_off(now, rng);
                None
            }
        }
    }

    /// Records that a stream to `url` is being opened, in place of the current stream.
    pub(super) fn opening(&mut self, ticket: Ticket, url: Arc<str>, now: Moment) {
        let previous = self.stream.take().filter(|previous| previous.open);
        let (last_beacon, interval) = previous
            .as_ref()
            .map_or((now, TIMES.beacon), |previous| (previous.last_beacon, previous.interval));

        self.choosing = None;
        self.ask_at = now + TIMES.slow_opening;
        self.stream = Some(FeedStream {
            ticket,
            url,
            asked: now,
            open: false,
            replaces: previous.is_some(),
            last_beacon,
            proven: false,
            last_received: now,
            excused: None,
            interval,
        });
    }

    /// Records that the stream is open. Returns `false` if `ticket` is not that of the current
    /// stream.
    pub(super) fn opened(
        &mut self,
        ticket: Ticket,
        interval: Duration,
        now: Moment,
        rng: &mut ChaCha8Rng,
    ) -> bool {
        let several = self.orchestrators.are_several();
        let Some(stream) = self.stream.as_mut().filter(|stream| stream.ticket == ticket) else {
            return false;
        };

        stream.open = true;
        stream.last_beacon = now;
        stream.last_received = now;
        stream.interval = interval.clamp(TIMES.beacon_range.0, TIMES.beacon_range.1);

        if several {
            // The jitter keeps nodes that connected together from measuring and moving together.
            self.ask_at = now + TIMES.measure.mul_f64(rng.random_range(0.25..1.25));
        }
        true
    }

    /// Sets the period over which the orchestrator wants its nodes to spread their reconnects.
    pub(super) fn spread_over(&mut self, spread: Duration) {
        self.spread = Some(spread.min(TIMES.longest_spread)).filter(|spread| !spread.is_zero());
    }

    /// Returns the URL of the orchestrator whose stream is open.
    pub(super) fn followed(&self) -> Option<&Arc<str>> {
        self.stream.as_ref().filter(|stream| stream.open).map(|stream| &stream.url)
    }

    /// Records an orchestrator's connect time, which is `None` if it was unreachable.
    pub(super) fn measured(&mut self, url: &str, time: Option<Duration>, now: Moment) {
        self.orchestrators.answered(url, time, now);
        self.has_news = true;
    }

    /// Records the end of the stream and schedules the next attempt, which comes sooner if another
    /// orchestrator can take over. Returns `false` if `ticket` is not that of the current stream.
    pub(super) fn closed(&mut self, ticket: Ticket, now: Moment, rng: &mut ChaCha8Rng) -> bool {
        let Some(stream) = self.stream.take_if(|stream| stream.ticket == ticket) else {
            return false;
        };

        self.orchestrators.failed(&stream.url);
        let several = self.orchestrators.are_several();
        if stream.proven || stream.open && !several {
            self.wait = self.pace.0;
        }

        if several && (stream.proven || self.orchestrators.has_better(&stream.url, now)) {
            // Switch to another orchestrator at a random time within half of the reconnect period.
            // Noticing that the stream was silent takes the other half.
            let upto =
                self.spread.map_or(TIMES.switch.1, |spread| (spread / 2).max(TIMES.switch.0));
            self.reopen_at = now + upto.mul_f64(rng.random_range(0.0..1.0));
        } else {
            self.back_off(now, rng);
        }
        true
    }

    /// Schedules the next attempt with decorrelated jitter.
    ///
    /// Once the orchestrator has sent a period over which to spread reconnects, the backoff adapts
    /// to it. A large fleet then reconnects at a bounded rate, and a small fleet quickly.
    fn back_off(&mut self, now: Moment, rng: &mut ChaCha8Rng) {
        let (least, usual) = self.pace;
        let soon = if self.orchestrators.are_several() {
            TIMES.reopen_small_fleet - TIMES.answer
        } else {
            TIMES.reopen_small_fleet
        };
        let (soonest, most) = match self.spread {
            Some(spread) => (spread, spread.max(soon.min(usual))),
            None => (least, usual),
        };

        let upto = (self.wait * 3).max(soonest).min(most).max(least);
        self.wait = least + (upto - least).mul_f64(rng.random_range(0.0..1.0));
        self.reopen_at = now + self.wait;
    }

    pub(super) fn open_ticket(&self) -> Option<Ticket> {
        self.stream.as_ref().filter(|stream| stream.open).map(|stream| stream.ticket)
    }

    /// Records that a valid, new beacon has arrived on the stream.
    pub(super) fn record_beacon(&mut self, now: Moment) {
        if let Some(stream) = &mut self.stream {
            stream.last_beacon = now;
            stream.last_received = now;
            stream.proven = true;
            stream.excused = None;
            self.wait = self.pace.0;
        }
    }

    /// Records that part of a message has arrived, so that a slow transfer is not mistaken for
    /// silence.
    pub(super) fn receiving(&mut self, now: Moment) {
        if let Some(stream) = &mut self.stream {
            stream.last_received = now;
        }
    }

    /// Returns the stream's ticket if the stream has been silent or unanswered for too long, and
    /// should be closed.
    pub(super) fn timed_out(&mut self, now: Moment) -> Option<Ticket> {
        let several = self.orchestrators.are_several();
        let stream = self.stream.as_mut()?;
        if !stream.open {
            let waited = now.since(stream.asked);
            let leaves = several
                && waited >= TIMES.slow_opening
                && self.orchestrators.has_alternative(&stream.url, now);
            return (leaves || waited >= TIMES.open_stream).then_some(stream.ticket);
        }

        let at = stream.silent_at(several);
        if now >= at + TIMES.halted && stream.excused.is_none() {
            // Grant a grace period. Noticing the timeout this late means that this node was
            // suspended, so it has yet to read what arrived meanwhile.
            stream.excused = Some(now + TIMES.halted);
            return None;
        }
        (now >= at).then_some(stream.ticket)
    }

    /// Updates the state of the stream. Returns the new state if it has changed.
    pub(super) fn update_state(
        &mut self,
        now: Moment,
        behind_since: Option<Moment>,
        allowance: Duration,
    ) -> Option<FeedState> {
        // Check whether beacons are missing or a revision is overdue.
        let silent = match &self.stream {
            Some(stream) if stream.open || stream.replaces => {
                now.since(stream.last_beacon) >= stream.interval * 3
            }
            _ => true,
        };
        let lagging = behind_since.is_some_and(|since| now.since(since) >= allowance);
        let calm = !silent && !lagging && behind_since.is_none();
        self.calm_since = if calm { self.calm_since.or(Some(now)) } else { None };

        // Degrade at once, but return to `Live` only after the stream has recovered.
        let state = if silent {
            FeedState::Lost
        } else if lagging {
            FeedState::Lagging
        } else if self.state == FeedState::Live || self.has_recovered(now) {
            FeedState::Live
        } else {
            self.state
        };

        if state == self.state {
            return None;
        }

        let behind_for = behind_since.map(|since| now.since(since));
        debug!(state = state.as_str(), silent, ?behind_for, ?allowance, "stream state changed");
        self.state = state;
        Some(state)
    }

    /// Whether the stream has kept up for long enough to be live again.
    fn has_recovered(&self, now: Moment) -> bool {
        let required =
            if self.state == FeedState::Lagging { TIMES.keeps_up } else { Duration::ZERO };
        self.calm_since.is_some_and(|since| now.since(since) >= required)
    }

    /// Returns the next time at which the state can change, the stream can time out, or an action
    /// is due.
    pub(super) fn deadline(
        &self,
        behind_since: Option<Moment>,
        allowance: Duration,
    ) -> Option<Moment> {
        let several = self.orchestrators.are_several();

        // Start with the next attempt to connect, or the stream's timeout.
        let mut next = match &self.stream {
            None if self.orchestrators.is_empty() => None,
            None => Some(self.choosing.map_or(self.reopen_at, |asked| asked + TIMES.answer)),
            Some(stream) if !stream.open => Some(stream.asked + TIMES.open_stream),
            Some(stream) => Some(stream.silent_at(several)),
        };
        let mut sooner = |at: Moment| next = Some(next.map_or(at, |held| held.min(at)));

        // Wake for the next measurement, and when missing beacons would make the stream lost.
        if let Some(stream) = &self.stream {
            if several {
                sooner(self.ask_at);
            }
            if self.state != FeedState::Lost {
                sooner(stream.last_beacon + stream.interval * 3);
            }
        }

        // Wake when the stream would begin or cease to lag.
        if let (Some(since), FeedState::Live) = (behind_since, self.state) {
            sooner(since + allowance);
        }
        if let (Some(since), FeedState::Lagging) = (self.calm_since, self.state) {
            sooner(since + TIMES.keeps_up);
        }

        next
    }
}

impl FeedStream {
    /// Returns when the open stream is considered broken, if nothing more arrives.
    ///
    /// The timeout is shorter if there are `several` orchestrators, but only after the first
    /// beacon, which may be queued behind a lot of data.
    fn silent_at(&self, several: bool) -> Moment {
        let timeout =
            if several && self.proven { self.interval * 5 / 2 } else { self.interval * 6 };
        let at = self.last_received + timeout;
        self.excused.map_or(at, |until| until.max(at))
    }
}

#[cfg(test)]
#[path = "../tests/switching.rs"]
mod switching;
#[cfg(test)]
#[path = "../tests/feed.rs"]
mod tests;
