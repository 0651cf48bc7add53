//! How a node sees its stream from the orchestrator: live, lagging or lost; when to open the next
//! one, and when to move to a nearer orchestrator.
//!
//! Decides only; opening and closing is the engine's and the shell's business, and `orchestrators`
//! knows whom to follow. Invariant: at most one stream is open or being opened.

use std::sync::Arc;
use std::time::Duration;

use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use tradewind_model::moment::Moment;
use tradewind_model::protocol::follow::FeedState;

use super::super::port::Ticket;
use super::super::times::TIMES;
use super::orchestrators::{Choice, Orchestrators};

/// The stream and what is thought of it.
pub(super) struct Feed {
    pub(super) state: FeedState,
    pub(super) orchestrators: Orchestrators,
    stream: Option<Stream>,
    /// When all orchestrators were asked, to open a stream to one of them.
    choosing: Option<Moment>,
    /// When to ask them again.
    ask_at: Moment,
    /// An orchestrator has answered since it was last looked for a nearer one.
    has_news: bool,
    reopen_at: Moment,
    wait: Duration,
    pace: (Duration, Duration),
    /// Over how long the nodes of the fleet spread their attempts; none until an orchestrator says.
    spread: Option<Duration>,
    /// Lag must have been over for this long before the stream counts as live again.
    calm_since: Option<Moment>,
}

struct Stream {
    ticket: Ticket,
    url: Arc<str>,
    asked: Moment,
    open: bool,
    /// It replaces one that worked, whose last beacon still counts.
    replaces: bool,
    last_beacon: Moment,
    /// Whether any beacon came over this stream.
    proven: bool,
    /// When anything arrived at all.
    last_received: Moment,
    /// This node was late itself: what it missed may wait to be read until then.
    excused: Option<Moment>,
    interval: Duration,
}

/// What to do about the stream now.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Measure the time to connect to these.
    Ask(Vec<Arc<str>>),
    /// Open a stream to this one. It replaces the one that is open, if there is one.
    Open(Arc<str>),
}

impl Feed {
    pub(super) fn new(configured: &[String], pace: (Duration, Duration), now: Moment) -> Feed {
        Feed {
            state: FeedState::Lost,
            orchestrators: Orchestrators::new(configured),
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

    /// What to do now, if it is time for anything.
    pub(super) fn step(&mut self, now: Moment, rng: &mut ChaCha8Rng) -> Option<Step> {
        let several = self.orchestrators.are_several();
        let Some(stream) = &self.stream else {
            if now < self.reopen_at {
                return None;
            }
            return if several {
                self.choose(now, rng)
            } else {
                self.orchestrators.first().map(Step::Open)
            };
        };
        if !several {
            return None;
        }
        if now >= self.ask_at {
            let pause = if stream.open {
                TIMES.measure.mul_f64(rng.random_range(0.75..1.25))
            } else {
                TIMES.slow_opening
            };
            self.ask_at = now + pause;
            return Some(Step::Ask(self.orchestrators.ask()));
        }
        if stream.open && self.state == FeedState::Live && std::mem::take(&mut self.has_news) {
            return self.orchestrators.nearer(&stream.url, now).map(Step::Open);
        }
        None
    }

    /// Asks all orchestrators, and takes the nearest that answers.
    fn choose(&mut self, now: Moment, rng: &mut ChaCha8Rng) -> Option<Step> {
        let Some(asked) = self.choosing else {
            self.choosing = Some(now);
            return Some(Step::Ask(self.orchestrators.ask()));
        };
        match self.orchestrators.choose(asked, now) {
            Choice::Open(url) => Some(Step::Open(url)),
            Choice::Wait => None,
            Choice::Nobody => {
                self.choosing = None;
                self.back_off(now, rng);
                None
            }
        }
    }

    pub(super) fn opening(&mut self, ticket: Ticket, url: Arc<str>, now: Moment) {
        let former = self.stream.take().filter(|former| former.open);
        let (last_beacon, interval) = former
            .as_ref()
            .map_or((now, TIMES.beacon), |former| (former.last_beacon, former.interval));
        self.choosing = None;
        self.ask_at = now + TIMES.slow_opening;
        self.stream = Some(Stream {
            ticket,
            url,
            asked: now,
            open: false,
            replaces: former.is_some(),
            last_beacon,
            proven: false,
            last_received: now,
            excused: None,
            interval,
        });
    }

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
        (stream.last_beacon, stream.last_received) = (now, now);
        stream.interval = interval.clamp(TIMES.beacon_range.0, TIMES.beacon_range.1);
        if several {
            // Nodes that came at the same time measure at different ones, and move so, too.
            self.ask_at = now + TIMES.measure.mul_f64(rng.random_range(0.25..1.25));
        }
        true
    }

    /// The orchestrator says over how long its nodes shall spread their attempts.
    pub(super) fn spread_over(&mut self, spread: Duration) {
        self.spread = Some(spread.min(TIMES.longest_spread)).filter(|spread| !spread.is_zero());
    }

    /// The orchestrator that is followed.
    pub(super) fn followed(&self) -> Option<&Arc<str>> {
        self.stream.as_ref().filter(|stream| stream.open).map(|stream| &stream.url)
    }

    /// An orchestrator has answered, or not.
    pub(super) fn measured(&mut self, url: &str, time: Option<Duration>, now: Moment) {
        self.orchestrators.answered(url, time, now);
        self.has_news = true;
    }

    /// The stream is gone. Another orchestrator is tried soon, the same one after a longer wait.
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
            // Half the time of a reconnect: the silence before it takes as long again.
            let upto =
                self.spread.map_or(TIMES.switch.1, |spread| (spread / 2).max(TIMES.switch.0));
            self.reopen_at = now + upto.mul_f64(rng.random_range(0.0..1.0));
        } else {
            self.back_off(now, rng);
        }
        true
    }

    /// Decorrelated jitter decides when to try again. Where the size of the fleet is known, its nodes
    /// come back at a bounded rate, and those of a small one soon.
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

    pub(super) fn beacon(&mut self, now: Moment) {
        if let Some(stream) = &mut self.stream {
            (stream.last_beacon, stream.last_received) = (now, now);
            (stream.proven, stream.excused) = (true, None);
            self.wait = self.pace.0;
        }
    }

    /// Part of a message has arrived: the orchestrator sends, whatever it takes.
    pub(super) fn receiving(&mut self, now: Moment) {
        if let Some(stream) = &mut self.stream {
            stream.last_received = now;
        }
    }

    /// The stream that has been silent, or unanswered, for so long that a new one is due.
    pub(super) fn given_up(&mut self, now: Moment) -> Option<Ticket> {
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
            // A node that was halted has yet to read what arrived meanwhile.
            stream.excused = Some(now + TIMES.halted);
            return None;
        }
        (now >= at).then_some(stream.ticket)
    }

    /// Judges anew; returns the state when it changed.
    pub(super) fn judge(
        &mut self,
        now: Moment,
        behind_since: Option<Moment>,
        allowance: Duration,
    ) -> Option<FeedState> {
        let silent = match &self.stream {
            Some(stream) if stream.open || stream.replaces => {
                now.since(stream.last_beacon) >= stream.interval * 3
            }
            _ => true,
        };
        let lagging = behind_since.is_some_and(|since| now.since(since) >= allowance);
        let calm = !silent && !lagging && behind_since.is_none();
        self.calm_since = if calm { self.calm_since.or(Some(now)) } else { None };
        let state = if silent {
            FeedState::Lost
        } else if lagging {
            FeedState::Lagging
        } else if self.state == FeedState::Live || self.settled(now) {
            FeedState::Live
        } else {
            self.state
        };
        let changed = state != self.state;
        self.state = state;
        changed.then_some(state)
    }

    fn settled(&self, now: Moment) -> bool {
        let patience =
            if self.state == FeedState::Lagging { TIMES.keeps_up } else { Duration::ZERO };
        self.calm_since.is_some_and(|since| now.since(since) >= patience)
    }

    /// When `judge`, `given_up` or `step` may next say something new.
    pub(super) fn deadline(
        &self,
        behind_since: Option<Moment>,
        allowance: Duration,
    ) -> Option<Moment> {
        let several = self.orchestrators.are_several();
        let mut next = match &self.stream {
            None if self.orchestrators.is_empty() => None,
            None => Some(self.choosing.map_or(self.reopen_at, |asked| asked + TIMES.answer)),
            Some(stream) if !stream.open => Some(stream.asked + TIMES.open_stream),
            Some(stream) => Some(stream.silent_at(several)),
        };
        let mut sooner = |at: Moment| next = Some(next.map_or(at, |held| held.min(at)));
        if let Some(stream) = &self.stream {
            if several {
                sooner(self.ask_at);
            }
            if self.state != FeedState::Lost {
                sooner(stream.last_beacon + stream.interval * 3);
            }
        }
        if let (Some(since), FeedState::Live) = (behind_since, self.state) {
            sooner(since + allowance);
        }
        if let (Some(since), FeedState::Lagging) = (self.calm_since, self.state) {
            sooner(since + TIMES.keeps_up);
        }
        next
    }
}

impl Stream {
    /// When the open stream counts as broken, if nothing more arrives. Sooner where there is another
    /// orchestrator; but the first beacon may come after much else.
    fn silent_at(&self, several: bool) -> Moment {
        let patience =
            if several && self.proven { self.interval * 5 / 2 } else { self.interval * 6 };
        let at = self.last_received + patience;
        self.excused.map_or(at, |until| until.max(at))
    }
}

#[cfg(test)]
#[path = "../tests/switching.rs"]
mod switching;
#[cfg(test)]
#[path = "../tests/feed.rs"]
mod tests;
