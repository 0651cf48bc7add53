//! The life cycle of one attempt at a target: its start, the response head and the outcome.
//!
//! This file counts the requests in progress. `samples` records their latency, `hangs` and `stuck`
//! detect targets that stop answering, and `blame` records errors.

mod blame;
mod hangs;
mod samples;
mod stuck;

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tradewind_model::moment::Moment;
use tradewind_model::reports::outcome::{AttemptFault, RequestOutcome};
use tradewind_model::rule::Outlier;
use tradewind_model::rule::sets::SetNumber;

pub use self::hangs::HangStep;
pub(crate) use self::hangs::LASTING_HANG;
pub use self::stuck::RequestTraits;
use super::estimate::durations::{MIN_SERVICE_MS, Profile, sample_interval_ms};
use super::estimate::history::{SampleIndex, Time};
use super::estimate::locality::{Locality, LocalityKey};
use super::estimate::path_times::PathKeys;
use super::estimate::shared::{millis, ms_between};
use super::estimate::{MAX_MS, MIN_MS};
use super::state::affected_clients::AffectedClient;
use super::state::cell::TargetCell;
use super::state::ejection::{Ejected, EjectionState};
use super::state::selector::Selector;

/// One attempt of a request at a target.
///
/// The methods of [`TargetCell`] move it through its life cycle. Call them all on the same cell, and
/// with the same selector:
///
/// 1. [`begin`](TargetCell::begin), once the target is chosen, and [`ask_for`](TargetCell::ask_for) if
///    the attempt [is watched](Attempt::is_watched);
/// 2. [`pause_for_upload`](TargetCell::pause_for_upload) and [`resume`](TargetCell::resume), whenever
///    the target waits for the client;
/// 3. [`respond`](TargetCell::respond), if a response head without an error comes;
/// 4. [`end`](TargetCell::end), exactly once and whatever has happened.
#[derive(Clone, Copy, Debug, Default)]
pub struct Attempt {
    /// When the attempt began to wait for the target. An upload moves this forward.
    begun: Moment,
    /// When the request was sent. Latency is measured from this moment.
    sent: Moment,
    stage: AttemptStage,
    /// The rule's usual response times when the attempt began.
    profile: Profile,
    /// The target's locality (its group of equally distant targets), if the rule chooses by
    /// latency.
    locality: Option<LocalityKey>,
    /// The attempt's entry in the history of its locality, if it was sampled.
    entry: Option<SampleIndex>,
    /// The same in the history of the rule's group.
    group_entry: Option<SampleIndex>,
    /// The service time so far. It is 0 until the response head arrives.
    service_ms: f32,
    /// The hashes of the request path. They are computed only for measured attempts and during a
    /// hang.
    path: Option<PathKeys>,
    /// Whether the rule has other targets.
    has_choice: bool,
    /// The client that receives the response, and the path that it requested.
    pub(crate) client: Option<AffectedClient>,
    /// Whether the attempt is sampled for the rule's distribution of service times.
    is_measured: bool,
    /// Whether the attempt tests an avoided target.
    is_exploration: bool,
    /// Whether a new locality had the usual speed when the attempt began, for the rule and its group.
    began_as_usual: [bool; 2],
    /// Whether another attempt answered the request first. If so, this attempt's time is recorded
    /// for its target, but is left out of the rule's usual response times.
    has_lost: bool,
    /// Whether another node has fetched the response. `service_ms` is then what that node measured.
    is_indirect: bool,
    /// Whether the client is bound to the target, so that the request was not balanced.
    is_bound: bool,
    /// Whether the response body was abandoned before its end.
    is_left: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum AttemptStage {
    /// The client is still sending the request.
    Sending,
    #[default]
    Waiting,
    /// A response head without an error has arrived.
    Responding,
}

impl Attempt {
    /// Records that the request is sent on an open connection. Latency is measured from this
    /// moment.
    pub fn sent(&mut self, now: Moment) {
        self.sent = now;
    }

    /// When the request was last sent.
    pub fn last_sent(&self) -> Moment {
        self.sent
    }

    /// Whether the attempt is waiting for the target's response head.
    pub fn is_due(&self) -> bool {
        self.stage == AttemptStage::Waiting
    }

    /// Records which client receives the response, so that an error can be attributed to that
    /// client.
    pub fn set_client(&mut self, client: AffectedClient) {
        self.client = Some(client);
    }

    /// Whether the caller should measure the duration of the response body.
    pub fn times_body(&self) -> bool {
        self.is_measured && self.locality.is_some() || self.is_sampled()
    }

    /// Adds the wait for one part of the response body to the service time.
    pub fn waited_for_body(&mut self, time: Duration) {
        self.service_ms += millis(time) as f32;
    }

    /// Records that the response body was abandoned, so that its duration is unknown.
    pub fn leave_body(&mut self) {
        self.is_left = true;
    }

    /// Records that another attempt answered the request first.
    pub fn lose(&mut self) {
        self.has_lost = true;
    }

    /// Records that the client is bound to the target, such as by a cookie. Its requests may all be slow
    /// ones, so they do not show whether the target is slower than others.
    pub fn bind(&mut self) {
        self.is_bound = true;
    }

    /// Records that another node has fetched the response, and `waited` so long for the target. The way
    /// through that node is not the target's latency. Without a time, the rule's median is assumed.
    pub fn measured_elsewhere(&mut self, waited: Option<Duration>) {
        self.is_indirect = true;
        self.service_ms = waited.map_or(self.profile.median(), millis).min(MAX_MS) as f32;
    }

    /// Whether the wait for the response is tracked. A tracked attempt helps to detect hangs, and
    /// adds more load to its target the longer it waits.
    #[inline]
    pub fn is_watched(&self) -> bool {
        self.has_choice && self.profile.is_known()
    }

    fn is_sampled(&self) -> bool {
        self.entry.is_some() || self.group_entry.is_some()
    }

    fn took_ms(&self, now: Moment) -> f64 {
        ms_between(self.sent, now).clamp(MIN_MS, MAX_MS)
    }
}

impl TargetCell {
    /// Begins an attempt at this target. `set` is the target's set in the rule of `selector`.
    pub fn begin(&self, selector: &Selector, set: Option<SetNumber>, now: Moment) -> Attempt {
        // Sampling is decided before the duration is known, so it favours neither short nor long
        // requests.
        let profile = selector.profile();
        let is_measured = selector.measured.claim(sample_interval_ms(profile.median()), now);

        let locality = selector.locality(&selector.locate(self, set));
        let has_choice = locality.is_some() || selector.has_choice();
        let mut attempt = Attempt {
            begun: now,
            sent: now,
            profile,
            is_measured,
            has_choice,
            ..Attempt::default()
        };

        if let Some(locality) = &locality {
            locality.requests.add(now);
            self.address.requests.add(now);
            attempt.locality = Some(locality.location);
            attempt.is_exploration = self.address.is_exploration(now);
            attempt.is_measured |= attempt.is_exploration || self.address.slowness.awaits_test();
            self.add_to_history(&mut attempt, locality, selector);
        }

        self.start_waiting(&attempt, locality.as_deref());
        attempt
    }

    /// Whether the attempt is this target's latest exploration: a request that tests whether an
    /// avoided target is better than its estimate.
    pub fn is_explored_by(&self, attempt: &Attempt) -> bool {
        self.address.is_exploration(attempt.begun)
    }

    /// Pauses the attempt while the client is still sending, so that the wait is not blamed on the
    /// target.
    pub fn pause_for_upload(&self, attempt: &mut Attempt, selector: &Selector) {
        if attempt.is_due() {
            let locality = selector.locality_at(attempt.locality);
            self.stop_waiting(attempt, selector, locality.as_deref(), Time::Unknown);
            self.excuse(attempt, locality.as_deref());

            attempt.stage = AttemptStage::Sending;
            for health in self.healths() {
                health.ejection.sending.fetch_add(1, Relaxed);
            }
        }
    }

    /// Resumes an attempt that was paused for an upload. `since` is when the target received the
    /// whole request, or stopped reading it.
    pub fn resume(&self, attempt: &mut Attempt, selector: &Selector, since: Moment) {
        if attempt.stage != AttemptStage::Sending {
            return;
        }

        self.stop_waiting(attempt, selector, None, Time::Unknown);
        attempt.stage = AttemptStage::Waiting;
        attempt.begun = since.max(attempt.begun);

        let locality = selector.locality_at(attempt.locality);
        if let Some(locality) = &locality {
            self.add_to_history(attempt, locality, selector);
        }
        self.start_waiting(attempt, locality.as_deref());
    }

    fn start_waiting(&self, attempt: &Attempt, locality: Option<&Locality>) {
        for health in self.healths() {
            health.begin(attempt.begun);
        }

        if attempt.is_watched() {
            self.address.ages.add(attempt.begun, attempt.profile.median());
            self.expect_answer(attempt, locality);
        }
    }

    fn stop_waiting(
        &self,
        attempt: &Attempt,
        rule: &Selector,
        locality: Option<&Locality>,
        time: Time,
    ) {
        if attempt.stage == AttemptStage::Sending {
            for health in self.healths() {
                health.ejection.sending.fetch_sub(1, Relaxed);
            }
            return;
        }

        for health in self.healths() {
            health.settle(attempt.begun);
        }

        if attempt.is_watched() {
            self.address.ages.remove(attempt.begun);
            if matches!(time, Time::Unknown) {
                for health in self.healths() {
                    health.excuse(attempt.begun);
                }
            }
        }

        if let Some(locality) = locality {
            attempt.record(locality, rule, time);
        }
    }

    /// Records a response head without an error. The outcome still depends on the body.
    pub fn respond(&self, attempt: &mut Attempt, now: Moment, selector: &Selector) {
        // Split the latency into the round trip and the service time.
        let mut took = attempt.took_ms(now);
        if !attempt.is_indirect {
            self.address.distance.responded(took, now);
        } else if attempt.service_ms > 0.0 {
            took = self.net_ms() + f64::from(attempt.service_ms);
        }
        let service_ms = (took - self.net_ms()).max(MIN_SERVICE_MS);

        let locality = selector.locality_at(attempt.locality);

        // End the wait for the head. If the rule streams, a bound of 0 lets the sampled time grow
        // until the body ends. In other rules, that growth might only measure a slow client.
        let streams = attempt.is_sampled() && selector.streams();
        let time = Time::AtLeast(if streams { 0.0 } else { service_ms });
        self.stop_waiting(attempt, selector, locality.as_deref(), time);
        attempt.stage = AttemptStage::Responding;
        attempt.service_ms = service_ms as f32;

        // Learn nothing from a request that was stuck in a fault which has since ended.
        let cells = selector.cells();
        let cell = cells.of(self);
        if cell.health().is_outdated(attempt.begun) {
            return attempt.leave_body();
        }

        // Update the latency samples and the detection of hangs.
        if attempt.has_choice {
            cell.learn_from_head(attempt, locality.as_deref(), selector, now);
        }
        if attempt.is_measured && !attempt.has_lost {
            selector.sample(service_ms, now);
        }
        cell.answered(attempt, locality.as_deref(), selector, now);

        self.note_success(cell, attempt, now);
        cell.clear_name(&cells, now);
        self.address.add_to_mean(took, now);
    }

    /// Records a response that only asks for the request to be sent elsewhere. It shows that the
    /// target works, but not how long its responses take. End the attempt as abandoned afterwards.
    pub fn decline(&self, attempt: &mut Attempt, now: Moment, selector: &Selector) {
        let locality = selector.locality_at(attempt.locality);
        let cells = selector.cells();
        let cell = cells.of(self);
        cell.answered(attempt, locality.as_deref(), selector, now);
        if !cell.health().is_outdated(attempt.begun) {
            self.note_success(cell, attempt, now);
        }
        attempt.sent(now);
    }

    /// Records a success in the rule's own `cell`, which may end an ejection.
    #[inline]
    fn note_success(&self, cell: &TargetCell, attempt: &Attempt, now: Moment) {
        for health in cell.healths() {
            // If the last failure came after a good head, only a complete body is a success. The
            // trial after an ejection is an exception, because a stream may last for hours.
            let head_is_success =
                !health.fails_late.load(Relaxed) || health.ejection.is_half_open(now);
            // A request that was written off as lost does not show that the target works again.
            if !head_is_success || health.is_lost(attempt.begun) {
                continue;
            }

            let has_recovered = health.ejection.succeeded(now);
            if has_recovered {
                health.errors.forgive(1.0);
                self.address.failures.forgive(1.0);
            }
        }
    }

    /// Ends an attempt and records its outcome. Returns the details of the ejection, if the outcome
    /// causes one.
    ///
    /// `unit` is a random number in [0, 1), which adds jitter to the pause of an ejection.
    pub fn end(
        &self,
        mut attempt: Attempt,
        now: Moment,
        outcome: RequestOutcome,
        selector: &Selector,
        outlier: &Outlier,
        unit: f64,
    ) -> Option<Ejected> {
        let locality = selector.locality_at(attempt.locality);

        // If the caller gave up, decide whether that is the target's failure.
        let hopeless = || selector.profile().hopeless_after(self.net_ms());
        let outcome = match outcome {
            RequestOutcome::Abandoned | RequestOutcome::Failed(AttemptFault::CutShort)
                if self.confirms_hang(&attempt, selector, now) =>
            {
                RequestOutcome::Failed(AttemptFault::CutShort)
            }
            // The caller's deadline is a failure only if the response was unusually late.
            RequestOutcome::Failed(AttemptFault::CutShort)
                if hopeless().is_none_or(|late| attempt.took_ms(now) <= late) =>
            {
                RequestOutcome::Abandoned
            }
            outcome => outcome,
        };

        // End the wait for the head, unless `respond` has already done so.
        let ending =
            Ending { selector, locality: locality.as_deref(), outcome, outlier, unit, now };
        match (attempt.stage, outcome) {
            (AttemptStage::Responding, _) => {}
            (_, RequestOutcome::Good) => self.respond(&mut attempt, now, selector),
            _ => self.end_without_good_head(&attempt, &ending),
        }

        if let Some(locality) = ending.locality
            && attempt.stage == AttemptStage::Responding
        {
            self.learn_from_body(&attempt, locality, &ending);
        }

        self.record_outcome(&attempt, &ending)
    }

    fn end_without_good_head(&self, attempt: &Attempt, at: &Ending<'_>) {
        let service_ms = (attempt.took_ms(at.now) - self.net_ms()).max(MIN_SERVICE_MS);
        let is_given_up = matches!(
            at.outcome,
            RequestOutcome::Abandoned
                | RequestOutcome::Failed(AttemptFault::TimedOut | AttemptFault::CutShort)
        );
        let is_late = is_given_up && service_ms > attempt.profile.longest_usual();
        let time = if is_late { Time::AtLeast(service_ms) } else { Time::Unknown };
        self.stop_waiting(attempt, at.selector, at.locality, time);

        if !is_given_up || at.now <= self.due_at(attempt) {
            self.excuse(attempt, at.locality);
        }

        if !attempt.is_due() || !attempt.is_watched() || !is_late {
            return;
        }

        let health = &self.address.health;
        // Assume that the abandoned request keeps the target busy for a while, unless the target
        // has answered another request since this one became overdue.
        if health.answered.load() < self.overdue_at(attempt) {
            health.occupied.advance(at.now + remaining_work(at.now.since(attempt.sent)));
        }

        self.learn_from_silence(attempt, service_ms, at);
    }

    /// Returns a shorter timeout for the next request, if that request tests a suspect target. A
    /// target is suspect after an ejection, or if it is explored although a late response is
    /// expected.
    ///
    /// The caller applies the timeout only if the request can be retried at another target.
    pub fn trial(&self, selector: &Selector, now: Moment) -> Option<Duration> {
        let cells = selector.cells();
        let name = self.name().map(|name| cells.of(name));
        let mut states = self.ejections_in(name, now).map(|ejection| ejection.state(now));
        let ejected =
            states.any(|state| matches!(state, EjectionState::Ejected | EjectionState::HalfOpen));
        if !ejected && !self.address.is_exploration(now) {
            return None;
        }

        let late = selector.profile().hopeless_after(self.net_ms())?;
        let tried = ejected || self.address.explored_ms.load() > late;
        tried.then(|| Duration::from_secs_f64(late / 1e3))
    }
}

/// The circumstances in which an attempt ends.
struct Ending<'a> {
    selector: &'a Selector,
    locality: Option<&'a Locality>,
    outcome: RequestOutcome,
    outlier: &'a Outlier,
    unit: f64,
    now: Moment,
}

/// Estimates how much longer a target keeps working on a late request that was abandoned after
/// `waited`.
pub fn remaining_work(waited: Duration) -> Duration {
    (waited * REMAINING_WORK_FACTOR).min(MAX_REMAINING_WORK)
}

/// How long a target is assumed to keep working on an abandoned request, as a multiple of the time
/// waited. The factor is generous: too short a guess fails the next request, while too long a guess
/// only idles a target that is not needed.
const REMAINING_WORK_FACTOR: u32 = 4;
const MAX_REMAINING_WORK: Duration = Duration::from_secs(10);
