//! Takes a target out of service when its requests fail, and lets it return: a state machine for
//! each target.
//!
//! ```text
//! state       a success   a failure                      the pause ends
//! in service  -           ejected, if many in a row      -
//! ejected     cleared     -                              half-open
//! cleared     -           -                              in service
//! half-open   in service  ejected, for longer            -
//! ```
//!
//! A failure with `Retry-After` also ejects those again that are out. A half-open target gets one
//! request at a time; an aborted one decides nothing. `witnesses` says which errors count, and whether
//! they concern everybody. Bound requests stay at an ejected target until they do.
//! Knows no latencies. Traffic threads share this without a lock: the state is one atomic word.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU32, AtomicU64};
use std::time::Duration;

use tradewind_model::moment::Moment;
use tradewind_model::reports::outcome::Fault;
use tradewind_model::rule::Outlier;

use super::witnesses::{Witness, Witnesses};

/// Whether a target is in service, the best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum State {
    InService,
    /// The pause has ended: the next result decides.
    HalfOpen,
    /// A request has succeeded during the pause: it returns without a trial.
    Cleared,
    /// It gets no requests for a pause, and then one on trial.
    Ejected,
}

/// The state of one target.
#[derive(Debug, Default)]
pub(crate) struct Ejection {
    /// When the last pause ends, in nanoseconds, times two; one more until a request succeeds.
    phase: AtomicU64,
    pub(crate) failures_in_a_row: AtomicU32,
    /// How often the next pause is doubled, in parts of `DOUBLING`.
    backoff: AtomicU32,
    /// Slow start: how many requests it may have at once besides the first.
    pub(crate) more_at_once: AtomicU32,
    /// Requests whose clients still send: a trial does not wait for them.
    pub(crate) sending: AtomicU32,
    /// Those of them that are older than the ejection.
    sending_before: AtomicU32,
    pub(crate) witnesses: Witnesses,
}

/// The evidence on which a target has just gone out of service, for the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ejected {
    /// The last failure.
    pub fault: Fault,
    /// The failures since the last success.
    pub failures: u32,
    /// The time until the first trial.
    pub pause: Duration,
    /// Whether the target is ejected for all rules, and not only for the rule of the last request.
    pub is_for_all_rules: bool,
    /// Whether the failures are those of a host name, and not of one of its replicas.
    pub is_of_name: bool,
}

/// A failed request.
pub(crate) struct Failure<'a> {
    pub(crate) fault: Fault,
    pub(crate) outlier: &'a Outlier,
    /// Uniform in [0, 1): pauses of several nodes end at different times.
    pub(crate) unit: f64,
    /// Who met it, if the target answered with an error.
    pub(crate) witness: Option<Witness>,
    /// Whether an exploration pays for this trial: the pause then grows slowly, and stays short.
    pub(crate) pay: &'a dyn Fn() -> bool,
}

impl State {
    #[inline]
    fn of_phase(phase: u64, now: Moment) -> State {
        match (now.as_nanos() < phase >> 1, phase & NEEDS_SUCCESS != 0) {
            (false, false) => State::InService,
            (true, true) => State::Ejected,
            (true, false) => State::Cleared,
            (false, true) => State::HalfOpen,
        }
    }
}

impl Ejection {
    pub(crate) fn state(&self, now: Moment) -> State {
        State::of_phase(self.phase.load(Relaxed), now)
    }

    /// A request succeeded. Returns whether that decided a trial, or made it needless.
    pub(crate) fn succeeded(&self, now: Moment) -> bool {
        self.failures_in_a_row.store(0, Relaxed);
        if self.has_failures() {
            self.witnesses.clear();
        }
        if self.backoff.load(Relaxed) > 0 && !self.is_recent(now) {
            self.backoff.store(0, Relaxed);
        }
        match self.state(now) {
            State::InService | State::Cleared => {
                if self.more_at_once.load(Relaxed) < SLOW_START_END {
                    self.more_at_once.fetch_add(1, Relaxed);
                }
                false
            }
            State::Ejected | State::HalfOpen => {
                self.phase.fetch_and(!NEEDS_SUCCESS, Relaxed);
                self.more_at_once.store(1, Relaxed);
                true
            }
        }
    }

    /// Ends an ejection and its pause at once.
    pub(crate) fn end(&self, now: Moment) {
        self.succeeded(now);
        self.phase.fetch_min(now.as_nanos() << 1, Relaxed);
    }

    pub(crate) fn is_half_open(&self, now: Moment) -> bool {
        self.state(now) == State::HalfOpen
    }

    /// Whether a request has failed since the last success, even if that does not count yet.
    pub(crate) fn has_failures(&self) -> bool {
        !self.witnesses.is_empty()
    }

    /// Whether it is ejected or on trial for more than the errors of a few clients.
    pub(crate) fn concerns_everybody(&self, now: Moment) -> bool {
        matches!(self.state(now), State::Ejected | State::HalfOpen) && self.witnesses.are_many()
    }

    /// A request failed. Returns the evidence if that takes the target out of service, but not if it only
    /// keeps it out.
    pub(crate) fn failed(&self, failure: &Failure<'_>, now: Moment) -> Option<Ejected> {
        let counted =
            self.witnesses.add(failure.witness, failure.fault, self.is_half_open(now), now);
        if counted == 0 {
            return None;
        }

        let in_a_row = self.failures_in_a_row.fetch_add(counted, Relaxed) + counted;
        if failure.outlier.max_ejected <= 0.0 {
            return None;
        }

        let retry_after = match failure.fault {
            Fault::Unavailable { retry_after } => retry_after,
            _ => None,
        };
        let pause = match (self.state(now), retry_after) {
            (State::InService | State::Cleared, _) if in_a_row < failure.outlier.consecutive => {
                return None;
            }
            (_, Some(pause)) if !pause.is_zero() => pause,
            (State::Ejected | State::Cleared, _) => return None,
            (State::InService, _) => self.next_pause(failure.unit, false),
            (State::HalfOpen, _) => self.next_pause(failure.unit, (failure.pay)()),
        };

        let pause = pause.min(failure.outlier.eject_for);
        let until = (now + pause).as_nanos();
        let longer = |phase: u64| Some((phase >> 1).max(until) << 1 | NEEDS_SUCCESS);
        let (Ok(before) | Err(before)) = self.phase.fetch_update(Relaxed, Relaxed, longer);
        self.sending_before.store(self.sending.load(Relaxed), Relaxed);
        self.more_at_once.store(0, Relaxed);
        self.failures_in_a_row.store(0, Relaxed);

        // Of several threads that fail at once, only the first finds the target in service.
        if State::of_phase(before, now) != State::InService {
            return None;
        }
        let fault = failure.fault;
        Some(Ejected {
            fault,
            failures: in_a_row,
            pause,
            is_for_all_rules: false,
            is_of_name: false,
        })
    }

    /// Errors that were in doubt count, as do those that follow.
    pub(crate) fn confirm(&self) {
        self.failures_in_a_row.fetch_add(self.witnesses.confirm(), Relaxed);
    }

    fn next_pause(&self, unit: f64, paid: bool) -> Duration {
        let backoff = self.backoff.load(Relaxed);
        let (doubled, next) = if paid {
            let backoff = backoff.min((MAX_DOUBLED_IF_PAID + 1) * DOUBLING);
            ((backoff / DOUBLING).saturating_sub(1), backoff + 1)
        } else {
            ((backoff / DOUBLING).min(MAX_DOUBLED), backoff.saturating_add(DOUBLING))
        };
        self.backoff.store(next, Relaxed);
        Duration::from_secs_f64(f64::from(1u32 << doubled) * (0.75 + unit / 2.0))
    }

    /// Whether a target that is on trial, or unknown, may get a request: one at a time, but a client
    /// that is slow to send does not keep it from that.
    pub(crate) fn is_free(&self, in_flight: u32) -> bool {
        let sending = self.sending.load(Relaxed);
        let before = self.sending_before.fetch_min(sending, Relaxed).min(sending);
        in_flight == 0 && sending - before < MAX_SENDING
    }

    /// What is left of the last pause.
    pub(crate) fn pause(&self, now: Moment) -> Duration {
        Moment::from_nanos(self.phase.load(Relaxed) >> 1).since(now)
    }

    /// Whether it was ever out of service.
    pub(crate) fn has_happened(&self) -> bool {
        self.phase.load(Relaxed) != 0
    }

    /// Whether it was out of service a short while ago, or is.
    pub(crate) fn is_recent(&self, now: Moment) -> bool {
        self.has_ended_within(BACKOFF_KEPT, now)
    }

    /// Whether its last pause has ended less than this time ago, or has yet to end.
    pub(crate) fn has_ended_within(&self, time: Duration, now: Moment) -> bool {
        let until = Moment::from_nanos(self.phase.load(Relaxed) >> 1);
        until > Moment::START && now < until + time
    }

    /// How many requests it may have at once during its slow start; none after it.
    pub(crate) fn limit(&self) -> Option<u32> {
        let more = self.more_at_once.load(Relaxed);
        (more < SLOW_START_END).then_some(more + 1)
    }

    pub(crate) fn end_slow_start(&self) {
        self.more_at_once.store(SLOW_START_END, Relaxed);
    }

    /// Begins a slow start with at most so many requests at once.
    pub(crate) fn slow_start(&self, limit: u32) {
        self.more_at_once.fetch_min(limit - 1, Relaxed);
    }
}

/// In a phase: a request has to succeed before the target is in service.
const NEEDS_SUCCESS: u64 = 1;
/// What an ejection counts: the pause doubles with each, or with as many that were paid for.
const DOUBLING: u32 = 8;
/// How often the pause of an ejection is doubled at most.
const MAX_DOUBLED: u32 = 5;
/// The same after a trial that an exploration paid for: the budget keeps such trials rare.
const MAX_DOUBLED_IF_PAID: u32 = 2;
/// Pauses are as short as the first again this long after the last one.
const BACKOFF_KEPT: Duration = Duration::from_secs(30);
/// With so many besides the first there is no limit any more.
const SLOW_START_END: u32 = 15;
/// Requests on their way to a target that has yet to answer one.
const MAX_SENDING: u32 = 4;
