//! Detects targets that hang, and decides when a hang leads to an ejection.
//!
//! Requests that may go to any target avoid a hanging target at once. Requests that are bound to
//! their target by a hash, a cookie, `first`, a weight or a priority move only after an ejection.
//!
//! An ejection needs more evidence: the hang must have lasted, and either the target's clients give
//! up, it has failed a comparison probe, or the hang has outlasted the rule's timeout. A target
//! fails a comparison probe if it fails a test that another target passes.

use std::time::Duration;

use tradewind_model::moment::Moment;
use tradewind_model::reports::latency::Availability;
use tradewind_model::reports::outcome::{AttemptFault, RequestOutcome};
use tradewind_model::rule::Outlier;

use super::{Attempt, AttemptStage, Ending};
use crate::estimate::locality::Locality;
use crate::estimate::path_times::PathKeys;
use crate::estimate::shared::millis;
use crate::estimate::silence::RequestSilence;
use crate::state::affected_clients::FailoverCost;
use crate::state::cell::TargetCell;
use crate::state::ejection::Ejected;
use crate::state::selector::Selector;

/// How long a hang must last before it can eject a target. A shorter hang may be a pause of the
/// garbage collector.
pub(crate) const LASTING_HANG: Duration = Duration::from_secs(5);
/// The shortest hang that ejects a target without a comparison probe, even if the rule has a
/// shorter timeout. A shorter hang may be a gap in the network.
pub(super) const ENDLESS_HANG: Duration = Duration::from_mins(1);
/// The wait after which an abandoned request may have been a long poll. It then confirms a hang only
/// with the further evidence that `stuck` describes.
const LONG_POLL_MS: f64 = 20_000.0;
/// A response is expected within this multiple of the slowest known response for its path.
const LONGEST_MARGIN: f64 = 1.5;
/// The minimum time between two comparison probes, which test one target against the others.
pub(super) const COMPARISON_INTERVAL_MS: f64 = 4_000.0;
/// How long a target stays suspect after failing a test that another target passed.
const COMPARISON_TTL_MS: f64 = 10_000.0;

/// The consequence of sending a request to a target that has hung for a while.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HangStep {
    /// The caller compares the target with others, and calls [`TargetCell::lose_comparison`] if it fails.
    Compare,
    /// The target has been ejected.
    Ejected(Ejected),
}

impl TargetCell {
    /// Records the request path of an attempt that has just begun.
    ///
    /// If the target is certain to hang, a failure is recorded at once. Waiting for the request to
    /// fail could take a minute if its client is patient. `timeout` is the rule's `timeouts.request`.
    pub fn ask_for(
        &self,
        attempt: &mut Attempt,
        path: &str,
        selector: &Selector,
        outlier: &Outlier,
        timeout: Duration,
        failover_cost: impl FnOnce() -> FailoverCost,
    ) -> Option<HangStep> {
        let now = attempt.begun;
        let locality = selector.locality_at(attempt.locality);
        let locality = locality.as_deref();
        let hang = self.hang_in(locality, now);
        if attempt.is_measured || hang.is_some() {
            attempt.path = Some(PathKeys::of(path));
        }

        // Record the path of a request that is sent during a hang. Continue only if the hang has
        // lasted long enough.
        let (since, path) = hang.zip(attempt.path)?;
        for silence in self.silences(locality) {
            silence.add_path(path.whole);
        }
        let cells = selector.cells();
        cells.of(self).give_last_chance(attempt, path, selector);
        if now.since(since) < LASTING_HANG || self.address.is_exploration(now) {
            return None;
        }

        // Let this request confirm the hang if it stays unanswered for longer than its path needs.
        let expected = self.expected_by(attempt, locality, selector)?;
        for silence in self.silences(locality) {
            silence.confirming.add(expected.max(self.due_at(attempt)));
        }

        // Stop if the target is already out of service, or the rule ejects no targets.
        let availability = self.availability_in(self.name().map(|name| cells.of(name)), now);
        let is_in_service = matches!(availability, Availability::Ready | Availability::Unknown);
        if !is_in_service || outlier.max_ejected <= 0.0 {
            return None;
        }

        // Before an ejection moves requests with affinity, test the target against the others,
        // because slow requests can look like a hang. Further requests confirm the hang in the
        // meantime.
        let is_stuck =
            cells.of(self).check_stuck(selector, now) || self.is_stuck_too(attempt, path, selector);
        let has_evidence =
            is_stuck || self.has_lost_comparison(now) || self.has_outlasted(timeout, since, now);
        if !has_evidence && failover_cost() == FailoverCost::Moving {
            return self.claim_comparison(now).then_some(HangStep::Compare);
        }
        if !is_stuck && !self.silences(locality).any(|silence| silence.is_confirmed(now)) {
            return None;
        }

        // Record the confirmed hang as a timeout. At a stuck target, the clients that have left count
        // as earlier failures.
        let departures = if is_stuck { cells.of(self).departures().len() as u32 } else { 0 };
        let consecutive = outlier.consecutive.saturating_sub(departures);
        let outlier = &Outlier { consecutive, ..*outlier };
        let outcome = RequestOutcome::Failed(AttemptFault::TimedOut);
        let ejected = self.record_outcome(
            attempt,
            &Ending { selector, locality, outcome, outlier, unit: 0.5, now },
        );

        // Write off the hanging requests, so that the trial after the ejection does not wait for
        // them.
        selector.cells().of(self).health().restart(now);
        ejected.map(HangStep::Ejected)
    }

    /// Whether requests are waiting in a confirmed hang. This is reported to operators even if the
    /// target passes its tests.
    pub fn is_stalled(&self, now: Moment) -> bool {
        self.in_flight() > 0 && self.health().silence.is_confirmed(now)
    }

    /// Whether the target answered other requests long after this attempt began.
    ///
    /// If so, the target is not blamed when this attempt's kept-alive connection ends. Many
    /// requests may have piled up on that one connection during a network outage.
    pub fn has_worked_beside(&self, attempt: &Attempt) -> bool {
        self.health().answered.load().since(attempt.begun) >= LASTING_HANG
    }

    /// Whether the caller should compare the target with other targets now. Returns `true` at most
    /// once every few seconds.
    pub fn claim_comparison(&self, now: Moment) -> bool {
        self.health().compared.claim(COMPARISON_INTERVAL_MS, now)
    }

    /// Records that the target failed a comparison probe that another target passed. This is
    /// ignored if the target has responded to a real request since the probe began.
    pub fn lose_comparison(&self, begun: Moment, now: Moment) {
        if self.health().answered.load() < begun {
            self.health().lost_comparison.store(now);
        }
    }

    /// Whether the target has recently failed a test that another target passed, and has answered
    /// nothing since.
    pub(crate) fn has_lost_comparison(&self, now: Moment) -> bool {
        self.healths().any(|health| {
            let lost = &health.lost_comparison;
            lost.age_ms(now) < COMPARISON_TTL_MS && lost.load() > health.answered.load()
        })
    }

    /// Whether the hang that began at `since` has lasted for the rule's timeout, and requests are
    /// still stuck in it.
    ///
    /// The timeout itself may never expire. Clients can leave before it, and gRPC calls have none by
    /// default.
    fn has_outlasted(&self, timeout: Duration, since: Moment, now: Moment) -> bool {
        let is_stuck = |(age_ms, _)| age_ms >= millis(LASTING_HANG);
        now.since(since) >= timeout.max(ENDLESS_HANG) && self.address.ages.held(now).any(is_stuck)
    }

    /// When the target or its whole locality began to hang, if either does.
    pub(crate) fn hang_in(&self, locality: Option<&Locality>, now: Moment) -> Option<Moment> {
        let of_locality = locality.and_then(|locality| locality.silence.hangs_since(now));
        self.hangs_since(now).into_iter().chain(of_locality).min()
    }

    /// Registers a watched attempt as unanswered, for the detection of hangs.
    pub(super) fn expect_answer(&self, attempt: &Attempt, locality: Option<&Locality>) {
        let due = self.due_at(attempt);
        for health in self.healths() {
            health.expect_answer(self.overdue_at(attempt));
            health.silence.expect_answer(due);
        }

        // Record the request for the locality if there is one, and otherwise for the host name. The
        // latency policy uses only a name's near replicas, so their silence must not apply to the
        // whole name.
        let of_name = self.name().map(|name| &name.health().silence);
        if let Some(silence) = locality.map(|locality| &locality.silence).or(of_name) {
            silence.expect_answer_from(self.key(), due);
        }
    }

    /// Records a response head of any status, for the detection of hangs.
    pub(super) fn answered(
        &self,
        attempt: &Attempt,
        locality: Option<&Locality>,
        rule: &Selector,
        now: Moment,
    ) {
        let is_prompt = now <= self.due_at(attempt);
        for health in self.healths() {
            health.answer(now);
        }
        for silence in self.silences(locality) {
            silence.answer(attempt.begun, is_prompt, now);
        }

        if let Some(path) = attempt.path
            && attempt.stage == AttemptStage::Responding
        {
            let late_ms = (!is_prompt).then(|| attempt.took_ms(now));
            rule.history().path_times.record(path, late_ms, now);
        }
    }

    /// Removes an attempt from the unanswered requests, because it stopped waiting for a reason
    /// other than a hang.
    pub(super) fn excuse(&self, attempt: &Attempt, locality: Option<&Locality>) {
        if attempt.is_watched() && attempt.is_due() {
            for silence in self.silences(locality) {
                silence.excuse(attempt.begun);
            }
        }
    }

    /// Whether a client has given up on a target that was already known to hang.
    ///
    /// This is recorded as a failure. Clients with sticky sessions that give up before the rule's
    /// timeout would otherwise never leave the target.
    pub(super) fn confirms_hang(&self, attempt: &Attempt, rule: &Selector, now: Moment) -> bool {
        if attempt.is_left_after_long_wait(now) && rule.cells().of(self).check_stuck(rule, now) {
            return true;
        }

        let is_known = |since| since < attempt.begun && now.since(since) >= LASTING_HANG;
        let is_hopeless = |late: f64| attempt.took_ms(now) >= late;
        let is_late = rule.profile().hopeless_after(self.net_ms()).is_some_and(is_hopeless)
            || now > self.due_at(attempt) && self.silences(None).any(|it| it.is_confirmed(now));
        let is_late_for_path = match attempt.path {
            Some(_) => self.expected_by(attempt, None, rule).is_some_and(|by| by <= now),
            None => attempt.locality.is_some(),
        };

        attempt.is_due()
            && self.hangs_since(now).is_some_and(is_known)
            && !self.address.is_exploration(attempt.begun)
            && is_late_for_path
            && attempt.took_ms(now) < LONG_POLL_MS
            && is_late
    }

    /// Returns when a working target would have answered, judging by earlier requests for the same
    /// path.
    fn expected_by(
        &self,
        attempt: &Attempt,
        locality: Option<&Locality>,
        rule: &Selector,
    ) -> Option<Moment> {
        let (_, slowest_ms) =
            self.slowest_response(attempt.path?, locality, rule, attempt.begun)?;
        Some(attempt.after(LONGEST_MARGIN * slowest_ms))
    }

    /// Returns the key under which a path is known, and the time of its slowest response.
    ///
    /// An unknown path may be a long poll, and yields `None`. If many different paths are
    /// unanswered, the times of its directory are used instead.
    pub(super) fn slowest_response(
        &self,
        path: PathKeys,
        locality: Option<&Locality>,
        rule: &Selector,
        at: Moment,
    ) -> Option<(u32, f64)> {
        let of_key = |key| Some((key, rule.history().path_times.longest_ms(key, at)?));
        let has_many_paths = || self.silences(locality).any(RequestSilence::has_many_paths);
        of_key(path.whole).or_else(|| of_key(path.directory).filter(|_| has_many_paths()))
    }

    /// When the attempt becomes overdue, which means that it has taken longer than nearly all
    /// requests of its rule.
    pub(super) fn overdue_at(&self, attempt: &Attempt) -> Moment {
        attempt.after(attempt.profile.overdue_after(self.net_ms()))
    }

    /// The last moment at which a response to the attempt is still prompt.
    pub(super) fn due_at(&self, attempt: &Attempt) -> Moment {
        attempt.after(attempt.profile.prompt_within(self.net_ms()))
    }

    /// The records of unanswered requests for this target, its host name and its locality.
    fn silences<'a>(
        &'a self,
        locality: Option<&'a Locality>,
    ) -> impl Iterator<Item = &'a RequestSilence> {
        let healths = self.healths().chain(self.name().map(TargetCell::health));
        healths.map(|health| &health.silence).chain(locality.map(|locality| &locality.silence))
    }
}

impl Attempt {
    pub(super) fn after(&self, ms: f64) -> Moment {
        Moment::from_nanos(self.begun.as_nanos().saturating_add((ms * 1e6) as u64))
    }
}
