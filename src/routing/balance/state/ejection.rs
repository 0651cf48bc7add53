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
//! request at a time; an aborted one decides nothing. Errors of the application count once more than
//! one client or path has met them, or the path works elsewhere: a single visitor with a broken page
//! must not move all others. If such errors go on without any success, the path is tried elsewhere.
//! Sticky visitors stay at an ejected target until its failures are known to concern everybody.
//! Knows no latencies. Traffic threads share this without a lock: the state is one atomic word.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU32, AtomicU64};
use std::time::Duration;

use tradewind_model::moment::Moment;
use tradewind_model::reports::outcome::Fault;
use tradewind_model::rule::Outlier;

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
    /// Errors since the last success that only one client has met at one path.
    doubted: AtomicU32,
    /// Those of them that do not count as failures yet.
    withheld: AtomicU32,
    /// How many of them there were when the path was last tried at another target.
    compared: AtomicU32,
    /// Who has met the errors since the last success: `NOBODY`, one witness, or `SEVERAL`.
    witness: AtomicU64,
    /// A bit for each of these witnesses, chosen by its hash; `EVERYBODY` once there is no doubt.
    affected: AtomicU64,
}

/// Who met an error that the target answered with: hashes of client and path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Witness(u64);

impl Witness {
    /// This client, at this path.
    pub fn new(client: u64, path: u32) -> Witness {
        // Neither `NOBODY` nor `SEVERAL`.
        Witness((client << 32 | u64::from(path)).clamp(NOBODY + 1, SEVERAL - 1))
    }

    /// The hash of the path.
    pub fn path(self) -> u32 {
        self.0 as u32
    }

    fn bit(self) -> u64 {
        1 << (self.0 % WITNESS_BITS)
    }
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
            self.affected.store(0, Relaxed);
            self.withheld.store(0, Relaxed);
            self.witness.store(NOBODY, Relaxed);
            self.doubted.store(0, Relaxed);
            self.compared.store(0, Relaxed);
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
        self.affected.load(Relaxed) != 0
    }

    /// Whether it is ejected for more than the errors of one visitor or one page.
    pub(crate) fn concerns_everybody(&self, now: Moment) -> bool {
        let witnesses = self.affected.load(Relaxed).count_ones();
        self.state(now) == State::Ejected && witnesses >= MANY_WITNESSES
    }

    /// A request failed. Returns the evidence if that takes the target out of service, but not if it only
    /// keeps it out.
    pub(crate) fn failed(&self, failure: &Failure<'_>, now: Moment) -> Option<Ejected> {
        let counted = self.weigh(failure, now);
        if counted == 0 {
            return None;
        }

        let in_a_row = self.failures_in_a_row.fetch_add(counted, Relaxed) + counted;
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

    /// How many failures this one adds. Errors of the application add none while one client has met them
    /// all at one path, and all of them with the first by another client or at another path.
    fn weigh(&self, failure: &Failure<'_>, now: Moment) -> u32 {
        let Some(witness) = failure.witness else {
            self.affected.store(EVERYBODY, Relaxed);
            return 1;
        };
        self.affected.fetch_or(witness.bit(), Relaxed);
        if [NOBODY, witness.0].contains(&self.witness.load(Relaxed)) {
            self.witness.store(witness.0, Relaxed);
            self.doubted.fetch_add(1, Relaxed);
            let is_withheld = failure.fault == Fault::Application;
            self.withheld.fetch_add(is_withheld.into(), Relaxed);
            return (!is_withheld).into();
        }
        self.witness.store(SEVERAL, Relaxed);
        if self.is_half_open(now) {
            // Nobody has had a success during a whole pause.
            self.affected.store(EVERYBODY, Relaxed);
        }
        self.withheld.swap(0, Relaxed) + 1
    }

    /// The path of errors that do not count yet.
    pub(crate) fn doubted_path(&self) -> Option<u32> {
        let witness = self.witness.load(Relaxed);
        (witness != NOBODY && witness != SEVERAL).then_some(witness as u32)
    }

    /// Whether enough errors are in doubt to try their path at another target; then not again until
    /// there are as many more. A visitor who reloads a page a few times does not get that far.
    pub(crate) fn claim_comparison(&self, outlier: &Outlier) -> bool {
        let doubted = self.doubted.load(Relaxed);
        let since = doubted.saturating_sub(self.compared.load(Relaxed));
        let is_due = since >= MIN_DOUBTED.max(outlier.consecutive);
        if is_due {
            self.compared.store(doubted, Relaxed);
        }
        is_due
    }

    /// Errors that were in doubt count, as do those that follow.
    pub(crate) fn confirm(&self) {
        self.witness.store(SEVERAL, Relaxed);
        self.affected.store(EVERYBODY, Relaxed);
        self.failures_in_a_row.fetch_add(self.withheld.swap(0, Relaxed), Relaxed);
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

/// In `witness`: no answered error since the last success.
const NOBODY: u64 = 0;
/// In `witness`: several clients or paths have met errors, or the path works elsewhere.
const SEVERAL: u64 = u64::MAX;
/// In `affected`: the target does not answer at all, or there is other proof of its fault.
const EVERYBODY: u64 = u64::MAX;
/// The bits of `affected` that witnesses have. A prime number lets both client and path decide.
const WITNESS_BITS: u64 = 61;
/// Errors of so many different clients or paths, without any success, concern everybody.
const MANY_WITNESSES: u32 = 4;
/// In a phase: a request has to succeed before the target is in service.
const NEEDS_SUCCESS: u64 = 1;
/// What an ejection counts: the pause doubles with each, or with as many that were paid for.
const DOUBLING: u32 = 8;
/// How often the pause of an ejection is doubled at most.
const MAX_DOUBLED: u32 = 5;
/// The same after a trial that an exploration paid for: the budget keeps such trials rare.
const MAX_DOUBLED_IF_PAID: u32 = 2;
/// Errors in a row of one client at one path, after which that path is tried at another target.
/// Otherwise a target that fails for its only client would never be ejected.
const MIN_DOUBTED: u32 = 15;
/// Pauses are as short as the first again this long after the last one.
const BACKOFF_KEPT: Duration = Duration::from_secs(30);
/// With so many besides the first there is no limit any more.
const SLOW_START_END: u32 = 15;
/// Requests on their way to a target that has yet to answer one.
const MAX_SENDING: u32 = 4;
