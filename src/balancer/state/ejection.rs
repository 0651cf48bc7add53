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
//! A failure with `Retry-After` also renews the pause of a target that is already ejected. A
//! half-open target receives one request at a time, and an aborted request does not decide its
//! trial.
//!
//! `affected_clients` decides which errors are the target's fault, and whether they affect all
//! clients. Until they do, requests with affinity stay at an ejected target.
//!
//! Latency plays no part here. The state is one atomic word, which the traffic threads share
//! without a lock.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU32, AtomicU64};
use std::time::Duration;

use tradewind_model::backoff::Backoff;
use tradewind_model::moment::Moment;
use tradewind_model::reports::outcome::AttemptFault;
use tradewind_model::rule::Outlier;

use super::affected_clients::{AffectedClient, AffectedClients};

/// Whether a target is in service. Better states sort first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum EjectionState {
    InService,
    /// The pause has ended. The next result decides whether the target returns.
    HalfOpen,
    /// A request succeeded during the pause, so the target will return without a trial.
    Cleared,
    /// The target receives no requests during a pause, and then one request as a trial.
    Ejected,
}

/// The ejection and slow start state of one target.
#[derive(Debug, Default)]
pub(crate) struct Ejection {
    /// The end of the last pause in nanoseconds, shifted left by one bit. The lowest bit is
    /// `NEEDS_SUCCESS`.
    phase: AtomicU64,
    pub(crate) failures_in_a_row: AtomicU32,
    /// The exponential backoff. Every `UNITS_PER_DOUBLING` units double the next pause.
    backoff: AtomicU32,
    /// The slow start limit: how many concurrent requests the target may have besides the first.
    pub(crate) more_at_once: AtomicU32,
    /// The requests whose clients are still uploading. A trial does not wait for them.
    pub(crate) sending: AtomicU32,
    /// How many of the `sending` requests began before the ejection.
    sending_before: AtomicU32,
    pub(crate) affected_clients: AffectedClients,
}

/// The details of a new ejection, for the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ejected {
    /// The last failure.
    pub fault: AttemptFault,
    /// The failures since the last success.
    pub failures: u32,
    /// The time until the first trial.
    pub pause: Duration,
    /// Whether the target is ejected for all rules, and not only for the rule of the last request.
    pub is_for_all_rules: bool,
    /// Whether the failures are those of a host name, and not of one of its replicas.
    pub is_of_name: bool,
}

pub(crate) struct FailedRequest<'a> {
    pub(crate) fault: AttemptFault,
    pub(crate) outlier: &'a Outlier,
    /// A random number in [0, 1) for jitter, so that the pauses of different nodes end at different
    /// times.
    pub(crate) unit: f64,
    /// The client that received the error, if the target sent an error response.
    pub(crate) affected_client: Option<AffectedClient>,
    /// Tries to charge a failed trial to the exploration budget. If that succeeds, the pause grows
    /// slowly and stays short.
    pub(crate) pay: &'a dyn Fn() -> bool,
}

impl EjectionState {
    #[inline]
    fn of_phase(phase: u64, now: Moment) -> EjectionState {
        match (now.as_nanos() < phase >> 1, phase & NEEDS_SUCCESS != 0) {
            (false, false) => EjectionState::InService,
            (true, true) => EjectionState::Ejected,
            (true, false) => EjectionState::Cleared,
            (false, true) => EjectionState::HalfOpen,
        }
    }
}

impl Ejection {
    pub(crate) fn state(&self, now: Moment) -> EjectionState {
        EjectionState::of_phase(self.phase.load(Relaxed), now)
    }

    /// Records a success. Returns `true` if the target was ejected or on trial, and may now return
    /// to service.
    pub(crate) fn succeeded(&self, now: Moment) -> bool {
        self.failures_in_a_row.store(0, Relaxed);
        if self.has_failures() {
            self.affected_clients.clear();
        }
        if self.backoff.load(Relaxed) > 0 && !self.is_recent(now) {
            self.backoff.store(0, Relaxed);
        }

        match self.state(now) {
            EjectionState::InService | EjectionState::Cleared => {
                if self.more_at_once.load(Relaxed) < SLOW_START_END {
                    self.more_at_once.fetch_add(1, Relaxed);
                }
                false
            }
            EjectionState::Ejected | EjectionState::HalfOpen => {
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
        self.state(now) == EjectionState::HalfOpen
    }

    /// Whether a request has failed since the last success, even if the error is not yet attributed
    /// to the target.
    pub(crate) fn has_failures(&self) -> bool {
        !self.affected_clients.is_empty()
    }

    /// Whether the target is ejected or on trial, and its errors affect more than a few clients.
    pub(crate) fn concerns_everybody(&self, now: Moment) -> bool {
        matches!(self.state(now), EjectionState::Ejected | EjectionState::HalfOpen)
            && self.affected_clients.are_many()
    }

    /// Records a failure. Returns the details if this takes the target out of service, but not if
    /// it only prolongs an ejection.
    pub(crate) fn failed(&self, failure: &FailedRequest<'_>, now: Moment) -> Option<Ejected> {
        // Count the failure, unless it may be the fault of a single client.
        let counted = self.affected_clients.add(
            failure.affected_client,
            failure.fault,
            self.is_half_open(now),
            now,
        );
        if counted == 0 {
            return None;
        }

        let in_a_row = self.failures_in_a_row.fetch_add(counted, Relaxed) + counted;
        if failure.outlier.max_ejected <= 0.0 {
            return None;
        }

        // Decide whether to eject the target, and for how long.
        let retry_after = match failure.fault {
            AttemptFault::Unavailable { retry_after } => retry_after,
            _ => None,
        };
        let pause = match (self.state(now), retry_after) {
            (EjectionState::InService | EjectionState::Cleared, _)
                if in_a_row < failure.outlier.consecutive =>
            {
                return None;
            }
            (_, Some(pause)) if !pause.is_zero() => pause,
            (EjectionState::Ejected | EjectionState::Cleared, _) => return None,
            (EjectionState::InService, _) => self.next_pause(failure.unit, false),
            (EjectionState::HalfOpen, _) => self.next_pause(failure.unit, (failure.pay)()),
        };

        // Begin the pause, or prolong it.
        let pause = pause.min(failure.outlier.eject_for);
        let until = (now + pause).as_nanos();
        let longer = |phase: u64| (phase >> 1).max(until) << 1 | NEEDS_SUCCESS;
        let before = self.phase.update(Relaxed, Relaxed, longer);

        // Reset the counters for the trial and the slow start that follow.
        self.sending_before.store(self.sending.load(Relaxed), Relaxed);
        self.more_at_once.store(0, Relaxed);
        self.failures_in_a_row.store(0, Relaxed);

        // Report only a new ejection. If several threads fail at once, only the first finds the
        // target in service.
        if EjectionState::of_phase(before, now) != EjectionState::InService {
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

    /// Blames the target for the errors that only one client has received so far, and for all
    /// further errors.
    pub(crate) fn confirm(&self) {
        self.failures_in_a_row.fetch_add(self.affected_clients.confirm(), Relaxed);
    }

    fn next_pause(&self, unit: f64, paid: bool) -> Duration {
        let backoff = self.backoff.load(Relaxed);
        let (doubled, next) = if paid {
            let backoff = backoff.min((MAX_DOUBLED_IF_PAID + 1) * UNITS_PER_DOUBLING);
            ((backoff / UNITS_PER_DOUBLING).saturating_sub(1), backoff + 1)
        } else {
            (backoff / UNITS_PER_DOUBLING, backoff.saturating_add(UNITS_PER_DOUBLING))
        };
        self.backoff.store(next, Relaxed);

        PAUSES.pause(doubled).mul_f64(0.75 + unit / 2.0)
    }

    /// Whether a target that is on trial or unknown may receive a request. It gets one request at a
    /// time, but a slow upload does not block the next request.
    pub(crate) fn is_free(&self, in_flight: u32) -> bool {
        let sending = self.sending.load(Relaxed);
        let before = self.sending_before.fetch_min(sending, Relaxed).min(sending);
        in_flight == 0 && sending - before < MAX_SENDING
    }

    /// The remaining time of the last pause.
    pub(crate) fn pause(&self, now: Moment) -> Duration {
        Moment::from_nanos(self.phase.load(Relaxed) >> 1).since(now)
    }

    /// Whether the target has ever been ejected.
    pub(crate) fn has_happened(&self) -> bool {
        self.phase.load(Relaxed) != 0
    }

    /// Whether the target is ejected, or was until recently.
    pub(crate) fn is_recent(&self, now: Moment) -> bool {
        self.has_ended_within(BACKOFF_TTL, now)
    }

    /// Whether the last pause is still running, or ended less than `time` ago.
    pub(crate) fn has_ended_within(&self, time: Duration, now: Moment) -> bool {
        let until = Moment::from_nanos(self.phase.load(Relaxed) >> 1);
        until > Moment::START && now < until + time
    }

    /// The limit of concurrent requests during the slow start, or `None` after it.
    pub(crate) fn limit(&self) -> Option<u32> {
        let more = self.more_at_once.load(Relaxed);
        (more < SLOW_START_END).then_some(more + 1)
    }

    pub(crate) fn end_slow_start(&self) {
        self.more_at_once.store(SLOW_START_END, Relaxed);
    }

    /// Begins a slow start with at most `limit` concurrent requests.
    pub(crate) fn slow_start(&self, limit: u32) {
        self.more_at_once.fetch_min(limit - 1, Relaxed);
    }
}

/// The bit of `Ejection::phase` that keeps the target out of service until a request succeeds.
const NEEDS_SUCCESS: u64 = 1;
/// The backoff units that double the pause. An ejection adds this many, but a failed trial that the
/// exploration budget paid for adds only one.
const UNITS_PER_DOUBLING: u32 = 8;
/// The pauses of consecutive ejections, before jitter.
const PAUSES: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(32));
/// How often the pause is doubled at most after a trial that the exploration budget paid for. The
/// budget already keeps such trials rare.
const MAX_DOUBLED_IF_PAID: u32 = 2;
/// How long after the last pause the backoff is reset.
const BACKOFF_TTL: Duration = Duration::from_secs(30);
/// The value of `more_at_once` at which the slow start ends.
const SLOW_START_END: u32 = 15;
/// The most concurrent uploads to a target that is unknown or on trial.
const MAX_SENDING: u32 = 4;
