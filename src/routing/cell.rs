//! The latency estimate of one target at one node, and its requests under way: shared by its rules
//! and all traffic threads.
//!
//! Atomics only. Counters are exact under every interleaving; the estimates may lose a sample when
//! two threads finish at once. About 200 bytes, and 550 more once the latency policy compares the
//! target with others. The parts of the estimate are in `estimate`; `ejection` decides whether the
//! target is in service, and `pick` which target a request goes to.

use std::sync::OnceLock;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64};
use std::time::Duration;

use tradewind_model::latency::LatencySource;
use tradewind_model::moment::Moment;
use tradewind_model::rule::Outlier;
use tradewind_model::words;

pub use super::ejection::Witness;
use super::ejection::{Ejection, Failure, State};
pub use super::estimate::TTL;
use super::estimate::distance::Distance;
use super::estimate::durations::{MIN_SERVICE_MS, Profile};
use super::estimate::errors::Errors;
use super::estimate::evidence::{Evidence, Request};
use super::estimate::recent::End;
use super::estimate::shared::{Float, SharedMoment, millis, ms_between};
use super::estimate::{Estimate, MAX_MS, MIN_MS, Snapshot};
use super::outcome::Outcome;
use super::prior::Prior;
use super::readings::Readings;
use super::selector::Selector;

words! {
    /// Whether a target may be sent to.
    pub enum Standing {
        /// Yes.
        Ready = "ready",
        /// Nothing is known of it: one request at a time.
        Unknown = "unknown",
        /// Its ejection has ended: the next request decides whether it returns.
        HalfOpen = "half_open",
        /// It failed too often.
        Ejected = "ejected",
        /// It fails the rule's health check; `TargetCell::standing` never returns this.
        Down = "down",
    }
}

/// The live numbers of one target.
#[derive(Debug)]
pub struct TargetCell {
    pub(super) distance: Distance,
    /// The mean time to the response head, for people and peers. No choice depends on it.
    mean_ms: Float,
    samples: AtomicU64,
    sampled: SharedMoment,
    /// The mean was reported by peers, not measured.
    imported: AtomicBool,
    errors: Errors,
    pub(super) ejection: Ejection,
    in_flight: AtomicU32,
    bodies: AtomicU32,
    /// When the last request began that is measured.
    measured: SharedMoment,
    /// Allocated when the latency policy first compares the target with others.
    evidence: OnceLock<Box<Evidence>>,
}

/// One attempt on its way to a response head. `finish` it exactly once.
#[derive(Clone, Copy, Debug)]
pub struct Attempt {
    request: Request,
    sent: Moment,
    /// Whether the target owes an answer: not while its client still sends.
    due: bool,
    /// Who saw the error that the application itself answered with.
    witness: Option<Witness>,
    /// Whether another address of the target serves requests, so that a failure of this one does not
    /// eject the target.
    spared: bool,
}

impl Attempt {
    /// The request goes out on an open connection: the latency counts from here.
    pub fn sent(&mut self, now: Moment) {
        self.sent = now;
    }

    /// Where the latency counts from.
    pub fn last_sent(&self) -> Moment {
        self.sent
    }

    /// Whether the target owes an answer.
    pub fn is_due(&self) -> bool {
        self.due
    }

    /// The failure is an error that the application itself answered with, seen by this client.
    pub fn witnessed(&mut self, witness: Witness) {
        self.witness = Some(witness);
    }

    /// A failure concerns one address of the target, and another one serves requests.
    pub fn spare_target(&mut self) {
        self.spared = true;
    }
}

impl TargetCell {
    /// A target of which only the hint is known, if there is one.
    pub fn new(hint: Option<Duration>) -> TargetCell {
        TargetCell {
            distance: Distance::new(hint),
            mean_ms: Float::default(),
            samples: AtomicU64::new(0),
            sampled: SharedMoment::default(),
            imported: AtomicBool::new(false),
            errors: Errors::default(),
            ejection: Ejection::default(),
            in_flight: AtomicU32::new(0),
            bodies: AtomicU32::new(0),
            measured: SharedMoment::default(),
            evidence: OnceLock::new(),
        }
    }

    /// A rule says, or says anew, how far away it is.
    pub fn hint(&self, net: Duration) {
        self.distance.set_hint(net);
    }

    /// An attempt begins whose rule is not known. It is taken for one of the rule that had the last
    /// response; `begin_for` is exact.
    pub fn begin(&self, now: Moment) -> Attempt {
        let profile = self.last_profile();
        self.start(profile, is_sample_due(&self.measured, &profile, now), now)
    }

    /// An attempt of the rule with this selector begins.
    pub fn begin_for(&self, selector: &Selector, now: Moment) -> Attempt {
        let profile = selector.profile();
        // Every rule and every target gets its samples, however busy the others are.
        let for_rule = is_sample_due(&selector.measured, &profile, now);
        let for_target = is_sample_due(&self.measured, &profile, now);
        self.start(profile, for_rule || for_target, now)
    }

    fn start(&self, profile: Profile, is_measured: bool, now: Moment) -> Attempt {
        let others = self.waiting();
        self.in_flight.fetch_add(1, Relaxed);
        let mut request = Request { begun: now, others, ended_before: 0, profile, is_measured };
        if let Some(evidence) = self.evidence.get() {
            evidence.begin(&mut request);
        }
        Attempt { request, sent: now, due: true, witness: None, spared: false }
    }

    /// The client still sends the request: that its target is silent says nothing.
    pub fn postpone(&self, attempt: &mut Attempt) {
        if std::mem::replace(&mut attempt.due, false) {
            self.settle(attempt, End::Withdrawn);
            self.ejection.sending.fetch_add(1, Relaxed);
        }
    }

    /// Since then the target has all of it, or keeps the rest from being sent.
    pub fn expect(&self, attempt: &mut Attempt, since: Moment) {
        if !attempt.due {
            self.ejection.sending.fetch_sub(1, Relaxed);
            let Request { profile, is_measured, begun, .. } = attempt.request;
            let again = self.start(profile, is_measured, since.max(begun));
            *attempt = Attempt { sent: attempt.sent, ..again };
        }
    }

    /// Nothing is outstanding of it any more.
    fn settle(&self, attempt: &Attempt, end: End) {
        let left = self.in_flight.fetch_sub(1, Relaxed).wrapping_sub(1);
        if let Some(evidence) = self.evidence.get() {
            evidence.settle(&attempt.request, end, left, self.distance.ms());
        }
    }

    /// An attempt ended. `unit` is uniform in [0, 1).
    pub fn finish(
        &self,
        attempt: Attempt,
        now: Moment,
        outcome: Outcome,
        selector: &Selector,
        outlier: &Outlier,
        unit: f64,
    ) {
        let took = ms_between(attempt.sent, now).clamp(MIN_MS, MAX_MS);
        if outcome == Outcome::Success {
            self.distance.responded(took, now);
        }
        let service_ms = (took - self.distance.ms()).max(MIN_SERVICE_MS);
        let end = match outcome {
            Outcome::Success => End::Answered(service_ms),
            Outcome::ServerFailure { .. } => End::Withdrawn,
            Outcome::TimedOut | Outcome::CutShort | Outcome::Aborted => End::GivenUp(service_ms),
        };
        if attempt.due {
            self.settle(&attempt, end);
        } else {
            self.ejection.sending.fetch_sub(1, Relaxed);
        }
        let request = &attempt.request;
        let evidence = self.evidence.get().map(Box::as_ref);
        if evidence.is_some_and(|evidence| evidence.is_outdated(request)) {
            return;
        }
        if attempt.due || outcome == Outcome::Success {
            self.learn(request, end, selector, now);
        }
        let explored = evidence.is_some_and(|evidence| evidence.is_exploration(request.begun));
        let is_lost = evidence.is_some_and(|evidence| evidence.is_lost(request));
        let failed = |retry_after| {
            self.errors.add(true, now);
            if is_lost && self.ejection.state(now) == State::HalfOpen {
                // A later request decides the trial.
                return;
            }
            let pay = || explored || selector.spend_on_trial();
            let Attempt { witness, spared, .. } = attempt;
            let failure = Failure { retry_after, outlier, unit, witness, spared, pay: &pay };
            self.ejection.failed(&failure, now);
        };
        match outcome {
            // A late response does not show that the target works again.
            Outcome::Success if is_lost && self.estimate(&request.profile, now).is_stalled() => {
                self.add_to_mean(took, now)
            }
            Outcome::Success => self.succeeded(took, explored, now),
            Outcome::ServerFailure { retry_after } => failed(retry_after),
            Outcome::Aborted => {}
            Outcome::CutShort if self.late_ms(selector).is_none_or(|late| took <= late) => {}
            Outcome::TimedOut | Outcome::CutShort => {
                failed(None);
                // The response would have taken longer: never a reason to expect it sooner.
                self.add_to_mean(took.max(self.mean_ms.load()), now);
            }
        }
    }

    /// Adds a service time to what is known of the rule and of the target.
    fn learn(&self, request: &Request, end: End, selector: &Selector, now: Moment) {
        let evidence = self.evidence.get();
        let service_ms = match end {
            End::Answered(ms) => ms,
            // The target has answered later requests, so the rule has requests that take this long.
            End::GivenUp(ms) if evidence.is_some_and(|it| it.is_long_request(request, ms)) => ms,
            End::GivenUp(_) | End::Withdrawn => return,
        };
        if !request.is_measured {
            return;
        }
        let Some(evidence) = evidence else { return selector.sample(service_ms, now) };
        let is_exceptional = evidence.is_exceptional(request, self.distance.ms(), now);
        evidence.sample(request, service_ms, selector.moments(), is_exceptional, now);
        if !is_exceptional {
            selector.sample(service_ms, now);
        }
        evidence.set_last_profile(selector.profile());
    }

    fn succeeded(&self, took: f64, explored: bool, now: Moment) {
        self.errors.add(false, now);
        let was_on_trial = self.ejection.succeeded(now);
        if was_on_trial || explored || self.sampled.age_ms(now) > RECOVERY_PAUSE_MS {
            self.errors.forgive();
        }
        self.add_to_mean(took, now);
    }

    fn add_to_mean(&self, took: f64, now: Moment) {
        if !self.is_sampled(now) {
            // What was known too long ago counts no more.
            self.samples.store(0, Relaxed);
            self.ejection.slow_start(2);
        }
        let idle = ms_between(self.sampled.load(), now) / 1e3;
        self.mean_ms.blend(took, Snapshot::weight(idle, self.samples.fetch_add(1, Relaxed)));
        self.sampled.store(now);
        self.imported.store(false, Relaxed);
    }

    /// A response that takes longer than this has something wrong with the target.
    fn late_ms(&self, selector: &Selector) -> Option<f64> {
        let (net, profile) = (self.distance.ms(), selector.profile());
        Snapshot::late_after(net, profile.median()).map(|ms| ms.max(net + profile.longest_usual()))
    }

    /// What a request of a rule with this profile is expected to take.
    pub(super) fn estimate(&self, profile: &Profile, now: Moment) -> Estimate {
        let (net, usual, in_flight) = (self.distance.ms(), profile.median(), self.waiting());
        let errors = self.errors.share() * self.errors.decay(now);
        let mut estimate = Estimate { net, usual, errors, in_flight, ..Estimate::USUAL };
        if let Some(evidence) = self.evidence.get() {
            evidence.weigh(&mut estimate, profile, now);
        }
        if self.imported.load(Relaxed) && usual > 0.0 {
            // A peer's mean may be that of other kinds of requests: the first response replaces it.
            estimate.price = ((self.mean_ms.load() - net) / usual).max(1.0);
        }
        estimate
    }

    /// The profile of the rule that had the last sample.
    pub(super) fn last_profile(&self) -> Profile {
        self.evidence.get().map(|evidence| evidence.last_profile()).unwrap_or_default()
    }

    /// What its requests have shown; collected from the first call on.
    pub(super) fn evidence(&self) -> &Evidence {
        self.evidence.get_or_init(Box::default)
    }

    /// Whether it has been without requests for long enough that another one finds something out.
    pub(super) fn is_worth_exploring(&self, selector: &Selector, now: Moment) -> bool {
        let (evidence, profile) = (self.evidence(), selector.profile());
        let interval = evidence.exploration_interval_ms(&profile, now);
        let measured = evidence.measured_in_stall(&profile, self.distance.ms(), now);
        measured.unwrap_or(&self.measured).age_ms(now)
            >= interval.max(selector.exploration_pause_ms())
    }

    /// The next request goes there to find out whether the target is better than its estimate.
    pub(super) fn explore(&self, estimate: &Estimate, now: Moment) {
        let restarts = estimate.is_stalled() || self.ejection.state(now) == State::HalfOpen;
        self.evidence().explore(restarts, self.in_flight(), now);
        if estimate.is_stalled() {
            // This limits the damage if the target only seems to have recovered.
            self.ejection.slow_start(4);
        }
    }

    /// Whether it may be sent to.
    pub fn standing(&self, now: Moment) -> Standing {
        match self.ejection.state(now) {
            State::Ejected | State::Cleared => Standing::Ejected,
            State::HalfOpen => Standing::HalfOpen,
            State::InService if self.is_known(now) => Standing::Ready,
            State::InService => Standing::Unknown,
        }
    }

    /// Whether the last attempt failed.
    pub fn is_failing(&self) -> bool {
        self.ejection.failures_in_a_row.load(Relaxed) > 0
    }

    /// How many attempts have failed since the last success or ejection.
    pub fn failures_in_a_row(&self) -> u32 {
        self.ejection.failures_in_a_row.load(Relaxed)
    }

    /// Whether it was ejected at some time.
    pub fn was_ejected(&self) -> bool {
        self.ejection.has_happened()
    }

    /// The path for which the application answers with errors, as far as only one client saw them.
    pub fn doubted_path(&self) -> Option<u32> {
        self.ejection.doubted_path()
    }

    /// The same path works elsewhere: its errors are the target's.
    pub fn confirm_errors(&self) {
        self.ejection.confirm();
    }

    /// Whether the next request for the doubted path should go to another target, to find out
    /// whether the path works there. True once for every few errors that do not count yet.
    pub fn claim_comparison(&self, outlier: &Outlier) -> bool {
        self.ejection.claim_comparison(outlier)
    }

    /// How long the next request waits there, if another target can answer it afterwards and this
    /// one has to show that it is well: on trial after an ejection, or explored after it was late.
    pub fn trial(&self, selector: &Selector, now: Moment) -> Option<Duration> {
        let ejected = matches!(self.ejection.state(now), State::Ejected | State::HalfOpen);
        if !ejected && !self.evidence.get().is_some_and(|it| it.is_exploration(now)) {
            return None;
        }
        let late = self.late_ms(selector)?;
        let tried = ejected || self.estimate(&selector.profile(), now).cost().est > late;
        tried.then(|| Duration::from_secs_f64(late / 1e3))
    }

    /// A body, or a tunnel, begins to flow.
    pub fn body_begin(&self) {
        self.bodies.fetch_add(1, Relaxed);
    }

    /// It has ended.
    pub fn body_done(&self) {
        self.bodies.fetch_sub(1, Relaxed);
    }

    /// Attempts that wait for a response head.
    pub fn in_flight(&self) -> u32 {
        self.in_flight.load(Relaxed)
    }

    /// The same without those that the target seems to have lost while it hung.
    fn waiting(&self) -> u32 {
        self.in_flight().saturating_sub(self.evidence.get().map_or(0, |evidence| evidence.lost()))
    }

    /// Whether a target that is unknown or on trial may get a request.
    pub(super) fn is_free(&self) -> bool {
        self.ejection.is_free(self.waiting())
    }

    /// Whether it has as many requests as it may during its slow start.
    pub(super) fn is_full(&self) -> bool {
        self.cap().is_some_and(|cap| self.waiting() >= cap)
    }

    /// Attempts, bodies and tunnels: what least_requests, limits and drain count.
    pub fn open(&self) -> u32 {
        let apart = self.bodies.load(Relaxed).saturating_add(self.ejection.sending.load(Relaxed));
        self.in_flight().saturating_add(apart)
    }

    /// A connection took this long to open: the wire alone.
    pub fn observe_connect(&self, rtt: Duration, now: Moment) {
        self.distance.connected(millis(rtt).clamp(MIN_MS, MAX_MS), now);
        if let Some(evidence) = self.evidence.get() {
            evidence.connected();
        }
    }

    /// Whether there is an estimate that is not too old, or a hint.
    pub fn is_known(&self, now: Moment) -> bool {
        self.is_sampled(now) || self.distance.hinted().is_some()
    }

    /// Whether there is an estimate that is not too old; else peers are asked for theirs.
    pub fn is_sampled(&self, now: Moment) -> bool {
        self.samples.load(Relaxed) > 0 && now < self.sampled.load() + TTL
    }

    /// Whether its distance may have changed unnoticed: it has had no request for long, though it
    /// is not forgotten yet.
    pub fn is_unvisited(&self, now: Moment) -> bool {
        let is_idle = now.since(self.sampled.load()) >= TTL / 2;
        self.is_sampled(now) && is_idle && self.distance.is_old(now)
    }

    /// How many may be in flight during its slow start; none after it.
    pub fn cap(&self) -> Option<u32> {
        self.ejection.limit()
    }

    /// The numbers now.
    pub fn snapshot(&self, now: Moment) -> Snapshot {
        let Estimate { net, stall, .. } = self.estimate(&Profile::default(), now);
        let slow = if self.samples.load(Relaxed) > 0 { self.mean_ms.load() } else { net };
        Snapshot {
            net,
            sb: None,
            fast: slow + (slow - net).max(0.0) * (stall - 1.0),
            slow,
            err: self.errors.share(),
            decay: 1.0,
            err_decay: self.errors.decay(now),
            in_flight: self.in_flight(),
            outstanding_ms: self.evidence.get().map_or(0.0, |it| it.waiting_ms(now)),
        }
    }

    /// The network round trip in milliseconds: measured, reported or hinted, and else 0.
    pub fn net_ms(&self) -> f64 {
        self.distance.ms()
    }

    /// Begins with what peers say, unless there are samples of one's own.
    pub fn import(&self, prior: &Prior, now: Moment) -> bool {
        if self.is_sampled(now) {
            return false;
        }
        let reported = now - prior.age.min(TTL);
        self.distance.import(prior.net_ms, now);
        self.mean_ms.store(self.distance.ms() + prior.svc_ms);
        self.errors.set(prior.err.min(0.5), reported);
        self.sampled.store(reported);
        self.ejection.more_at_once.store(3, Relaxed);
        self.imported.store(true, Relaxed);
        self.samples.store(IMPORTED_SAMPLES, Relaxed);
        true
    }

    /// Raw numbers for peers and status pages; none while nothing was measured or reported.
    pub fn readings(&self, now: Moment) -> Option<Readings> {
        let samples = self.samples.load(Relaxed);
        if samples == 0 {
            return None;
        }
        let net_ms = self.distance.measured().unwrap_or(0.0);
        let latency_ms = self.mean_ms.load();
        Some(Readings {
            latency_ms,
            net_ms,
            svc_ms: (latency_ms - net_ms).max(MIN_MS),
            err: self.errors.share(),
            samples,
            age: now.since(self.sampled.load()),
            source: match self.imported.load(Relaxed) {
                true => LatencySource::Peer,
                false => LatencySource::Measured,
            },
        })
    }
}

/// Whether a request that begins now is measured, and if so, notes that. Under load only some are:
/// the estimates then cover a useful time, and most requests cost next to nothing. The choice is
/// made before the duration is known, so it favours neither short nor long requests.
fn is_sample_due(last: &SharedMoment, profile: &Profile, now: Moment) -> bool {
    let interval = MIN_SAMPLE_INTERVAL_MS.max(profile.median() / SAMPLES_PER_REQUEST);
    let is_due = last.age_ms(now) >= interval;
    if is_due {
        last.store(now);
    }
    is_due
}

/// So many requests are measured at the most during a rule's median service time.
const SAMPLES_PER_REQUEST: f64 = 16.0;
const MIN_SAMPLE_INTERVAL_MS: f64 = 2.0;
/// A success after so long without one shows that a target has recovered from its errors.
const RECOVERY_PAUSE_MS: f64 = 2_000.0;
/// What a prior counts as: after four samples of one's own it weighs a fifth of the mean
/// (1/2 * 2/3 * 3/4 * 4/5). Counted as two it would still weigh a third.
const IMPORTED_SAMPLES: u64 = 1;
