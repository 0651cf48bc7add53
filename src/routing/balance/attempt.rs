//! One attempt at a target, from its beginning over the response head to its outcome.
//!
//! This file keeps the counts of what is in progress. `samples` learns from the times, and `blame` from
//! the outcome.

mod blame;
mod samples;

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tradewind_model::moment::Moment;
use tradewind_model::reports::outcome::{Fault, RequestOutcome};
use tradewind_model::rule::Outlier;

use super::estimate::durations::{MIN_SERVICE_MS, Profile, late_after};
use super::estimate::place::{Location, Place};
use super::estimate::recent::{End, ROUND_TRIPS};
use super::estimate::shared::{SharedMoment, millis, ms_between};
use super::estimate::{MAX_MS, MIN_MS};
use super::state::cell::TargetCell;
use super::state::ejection::{State, Witness};
use super::state::selector::{Selector, SetNumber};

/// One attempt of a request at a target.
///
/// The methods of [`TargetCell`] move it through its life cycle. Call them all on the same cell, and
/// with the same selector:
///
/// 1. [`begin`](TargetCell::begin), once the target is chosen;
/// 2. [`pause_for_upload`](TargetCell::pause_for_upload) and [`resume`](TargetCell::resume), whenever
///    the target waits for the client;
/// 3. [`respond`](TargetCell::respond), if a response head without an error comes;
/// 4. [`end`](TargetCell::end), exactly once and whatever has happened.
#[derive(Clone, Copy, Debug)]
pub struct Attempt {
    /// Since when the target owes a response.
    begun: Moment,
    sent: Moment,
    stage: Stage,
    /// Of its rule.
    profile: Profile,
    /// Its place, if its rule chooses by latency.
    place: Option<Location>,
    /// The requests that the target was working on at the beginning.
    others: u32,
    /// The target's count of ended requests then.
    ended_before: u32,
    /// The service time so far, once the head has come.
    service_ms: f32,
    /// Who sees the response.
    pub(crate) witness: Option<Witness>,
    /// Whether it is a sample.
    is_measured: bool,
    /// Whether it belongs to a stall that its rule avoids.
    is_exceptional: bool,
    /// Whether another attempt has answered its request. Its time then says something about its
    /// target, but not about what is usual for the rule.
    has_lost: bool,
    /// Whether its errors concern only its rule.
    pub(crate) is_of_rule: bool,
    /// Whether another address of the target serves requests, so that a failure of this one does not
    /// eject the target.
    spared: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// The client still sends the request.
    Sending,
    Waiting,
    /// A good head has come.
    Responding,
}

impl Attempt {
    fn new(profile: Profile, is_measured: bool, now: Moment) -> Attempt {
        Attempt {
            begun: now,
            sent: now,
            stage: Stage::Waiting,
            profile,
            place: None,
            others: 0,
            ended_before: 0,
            service_ms: 0.0,
            witness: None,
            is_measured,
            is_exceptional: false,
            has_lost: false,
            is_of_rule: true,
            spared: false,
        }
    }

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
        self.stage == Stage::Waiting
    }

    /// This client sees the response, and so any error that the target answers with.
    pub fn witnessed(&mut self, witness: Witness) {
        self.witness = Some(witness);
    }

    /// A failure concerns one address of the target, and another one serves requests.
    pub fn spare_target(&mut self) {
        self.spared = true;
    }

    /// Whether the duration of the response body is wanted.
    pub fn times_body(&self) -> bool {
        self.is_measured && self.place.is_some()
    }

    /// The target took this long to send the next part of the body.
    pub fn waited_for_body(&mut self, time: Duration) {
        self.service_ms += millis(time) as f32;
    }

    /// The body is not read to its end, so its duration is unknown.
    pub fn leave_body(&mut self) {
        self.is_measured = false;
    }

    /// Another attempt has answered the request.
    pub fn lose(&mut self) {
        self.has_lost = true;
    }

    /// Whether its age counts as load, and its silence as a hang.
    fn is_watched(&self) -> bool {
        self.place.is_some() && self.profile.is_known()
    }

    fn took_ms(&self, now: Moment) -> f64 {
        ms_between(self.sent, now).clamp(MIN_MS, MAX_MS)
    }
}

impl TargetCell {
    /// An attempt of the rule with this selector begins, in which the target belongs to this set.
    pub fn begin(&self, selector: &Selector, set: Option<SetNumber>, now: Moment) -> Attempt {
        let profile = selector.profile();
        let mut attempt =
            Attempt::new(profile, is_sample_due(&selector.measured, &profile, now), now);
        if let Some(place) = selector.place(&self.location(set.map(|set| set.0))) {
            self.enter(&mut attempt, &place, self.concurrency(&selector.usual()));
        }
        self.start_waiting(&attempt);
        attempt
    }

    /// An attempt begins at one of the several addresses of a target, of which this is the cell. An
    /// address has no place, and its errors count for all rules.
    pub fn begin_at_address(&self, now: Moment) -> Attempt {
        let attempt = Attempt { is_of_rule: false, ..Attempt::new(Profile::default(), true, now) };
        self.start_waiting(&attempt);
        attempt
    }

    /// Makes an attempt one of this place, beside so many others at the target.
    fn enter(&self, attempt: &mut Attempt, place: &Place, others: u32) {
        // Every place gets its samples, however busy the others are.
        attempt.is_measured = is_sample_due(&place.measured, &attempt.profile, attempt.begun);
        attempt.place = Some(place.location);
        attempt.others = others;
        attempt.ended_before = self.address.ended.load(Relaxed);
        if attempt.is_measured {
            let is_cold = self.address.is_cold(place, attempt.begun);
            place.begin(&attempt.profile, others, is_cold, attempt.begun);
        }
    }

    /// The client still sends the request, so the silence of the target says nothing about it.
    pub fn pause_for_upload(&self, attempt: &mut Attempt, selector: &Selector) {
        if attempt.is_due() {
            let place = selector.place_at(attempt.place);
            self.stop_waiting(attempt, place.as_deref(), End::Withdrawn);
            attempt.stage = Stage::Sending;
            self.healths().for_each(|health| _ = health.ejection.sending.fetch_add(1, Relaxed));
        }
    }

    /// The target owes a response since this moment: it has the whole request, or does not read the rest.
    pub fn resume(&self, attempt: &mut Attempt, selector: &Selector, since: Moment) {
        if attempt.stage != Stage::Sending {
            return;
        }
        let place = selector.place_at(attempt.place);
        let place = place.as_deref();
        self.stop_waiting(attempt, place, End::Withdrawn);
        let begun = since.max(attempt.begun);
        (attempt.stage, attempt.begun) = (Stage::Waiting, begun);
        if let Some(place) = place.filter(|_| attempt.times_body()) {
            place.begin(
                &attempt.profile,
                attempt.others,
                self.address.is_cold(place, begun),
                begun,
            );
        }
        self.start_waiting(attempt);
    }

    fn start_waiting(&self, attempt: &Attempt) {
        self.healths().for_each(|health| health.begin(attempt.begun));
        if attempt.is_watched() {
            self.address.ages.add(attempt.begun, attempt.profile.median());
            let overdue = self.overdue_at(attempt);
            self.healths().for_each(|health| health.expect_answer(overdue));
        }
    }

    fn overdue_at(&self, attempt: &Attempt) -> Moment {
        let ms = ROUND_TRIPS * self.net_ms() + attempt.profile.overdue_after();
        Moment::from_nanos(attempt.begun.as_nanos().saturating_add((ms * 1e6) as u64))
    }

    fn stop_waiting(&self, attempt: &Attempt, place: Option<&Place>, end: End) {
        if attempt.stage == Stage::Sending {
            return self.healths().for_each(|it| _ = it.ejection.sending.fetch_sub(1, Relaxed));
        }
        self.healths().for_each(|health| health.settle(attempt.begun));
        if attempt.is_watched() {
            self.address.ages.remove(attempt.begun);
            if !matches!(end, End::Answered(_)) && !end.is_unusually_late(&attempt.profile) {
                self.healths().for_each(|health| health.excuse(attempt.begun));
            }
        }
        if let Some(place) = place.filter(|_| attempt.is_measured) {
            place.recent.end(attempt.begun, end);
        }
    }

    /// A response head without an error has come. The body decides the outcome.
    pub fn respond(&self, attempt: &mut Attempt, now: Moment, selector: &Selector) {
        let took = attempt.took_ms(now);
        self.address.distance.responded(took, now);
        let service_ms = (took - self.net_ms()).max(MIN_SERVICE_MS);
        let place = selector.place_at(attempt.place);
        self.stop_waiting(attempt, place.as_deref(), End::Answered(service_ms));
        (attempt.stage, attempt.service_ms) = (Stage::Responding, service_ms as f32);

        let cells = selector.cells();
        let cell = cells.of(self);
        if cell.health().is_outdated(attempt.begun) {
            return attempt.leave_body();
        }
        if let Some(place) = &place {
            cell.learn_from_head(attempt, place, selector, now);
        }
        if attempt.is_measured && !attempt.is_exceptional && !attempt.has_lost {
            selector.sample(service_ms, now);
        }
        for health in cell.healths() {
            health.answer(now);
            // A stream may last for hours, so its head has to end a trial.
            let counts = !health.fails_late.load(Relaxed) || health.ejection.is_half_open(now);
            // The response to a lost request does not show that the target works again.
            if counts && !health.is_lost(attempt.begun) && health.ejection.succeeded(now) {
                health.errors.forgive(1.0);
                self.address.failures.forgive(1.0);
            }
        }
        self.address.add_to_mean(took, now);
    }

    /// An attempt has ended. `unit` is a random number in [0, 1), which varies the pause of an ejection.
    pub fn end(
        &self,
        mut attempt: Attempt,
        now: Moment,
        outcome: RequestOutcome,
        selector: &Selector,
        outlier: &Outlier,
        unit: f64,
    ) {
        let place = selector.place_at(attempt.place);
        let ending = Ending { selector, place: place.as_deref(), outlier, unit, now };
        let outcome = match outcome {
            // The caller's deadline is a failure only if the response was unusually late.
            RequestOutcome::Failed(Fault::CutShort)
                if self.late_ms(selector).is_none_or(|late| attempt.took_ms(now) <= late) =>
            {
                RequestOutcome::Abandoned
            }
            RequestOutcome::Abandoned if self.confirms_hang(&attempt, selector, now) => {
                RequestOutcome::Failed(Fault::CutShort)
            }
            outcome => outcome,
        };
        match (attempt.stage, outcome) {
            (Stage::Responding, _) => {}
            (_, RequestOutcome::Good) => self.respond(&mut attempt, now, selector),
            _ => self.end_without_good_head(&attempt, outcome, &ending),
        }
        if let Some(place) = ending.place {
            let ended = self.address.ended.fetch_add(1, Relaxed);
            if outcome == RequestOutcome::Good {
                self.learn_from_body(&attempt, place, ended, &ending);
            }
        }
        self.judge(&attempt, outcome, &ending);
    }

    /// Whether a client has given up on a target that was already known to hang. Sticky visitors would
    /// otherwise stay there for as long as they are less patient than the rule.
    fn confirms_hang(&self, attempt: &Attempt, selector: &Selector, now: Moment) -> bool {
        let is_late = |late: f64| (late..LONG_POLL_MS).contains(&attempt.took_ms(now));
        attempt.is_due()
            && self
                .hangs_since(now)
                .is_some_and(|since| since < attempt.begun && now.since(since) >= LASTING_HANG)
            && !self.address.is_exploration(attempt.begun)
            && self.late_ms(selector).is_some_and(is_late)
    }

    fn end_without_good_head(&self, attempt: &Attempt, outcome: RequestOutcome, at: &Ending<'_>) {
        let service_ms = (attempt.took_ms(at.now) - self.net_ms()).max(MIN_SERVICE_MS);
        let end = match outcome {
            RequestOutcome::Abandoned
            | RequestOutcome::Failed(Fault::TimedOut | Fault::CutShort) => End::GivenUp(service_ms),
            _ => End::Withdrawn,
        };
        self.stop_waiting(attempt, at.place, end);
        if !attempt.is_due() || !attempt.is_watched() || !end.is_unusually_late(&attempt.profile) {
            return;
        }
        let health = &self.address.health;
        // A response in the meantime shows that this request blocks no others.
        if health.answered.load() < self.overdue_at(attempt) {
            health.occupied.advance(at.now + remaining_work(at.now.since(attempt.sent)));
        }
        self.learn_from_silence(attempt, service_ms, at);
    }

    /// How long the next request waits there, if another target can answer it afterwards and this
    /// one has to show that it is well: on trial after an ejection, or explored after it was late.
    pub fn trial(&self, selector: &Selector, now: Moment) -> Option<Duration> {
        let mut states = self.healths().map(|health| health.ejection.state(now));
        let ejected = states.any(|state| matches!(state, State::Ejected | State::HalfOpen));
        if !ejected && !self.address.is_exploration(now) {
            return None;
        }
        let late = self.late_ms(selector)?;
        let tried = ejected || self.address.explored_ms.load() > late;
        tried.then(|| Duration::from_secs_f64(late / 1e3))
    }

    /// A response that takes longer than this has something wrong with the target.
    fn late_ms(&self, selector: &Selector) -> Option<f64> {
        let (net, profile) = (self.net_ms(), selector.profile());
        late_after(net, profile.median()).map(|ms| ms.max(net + profile.longest_usual()))
    }
}

/// The circumstances in which an attempt ends.
struct Ending<'a> {
    selector: &'a Selector,
    place: Option<&'a Place>,
    outlier: &'a Outlier,
    unit: f64,
    now: Moment,
}

/// For how much longer a target is assumed to work on a late request that was given up after this time.
pub fn remaining_work(waited: Duration) -> Duration {
    (waited * REMAINING_WORK_FACTOR).min(MAX_REMAINING_WORK)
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

/// Too short a guess fails the next request, while too long a one only idles a target that is not needed.
const REMAINING_WORK_FACTOR: u32 = 4;
const MAX_REMAINING_WORK: Duration = Duration::from_secs(10);
/// A hang of this duration is more than a pause of the garbage collector.
const LASTING_HANG: Duration = Duration::from_secs(5);
/// A client that waits this long may not have expected a response.
const LONG_POLL_MS: f64 = 20_000.0;
/// So many requests are measured at the most during a rule's median service time.
const SAMPLES_PER_REQUEST: f64 = 16.0;
const MIN_SAMPLE_INTERVAL_MS: f64 = 2.0;
