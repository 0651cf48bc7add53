//! What an attempt shows about a hang, and when a hang counts as failures.
//!
//! Requests that may go to any target avoid a hang at once. Those that a hash, a cookie, `first`, a weight
//! or a priority binds to their target move only with an ejection, which needs more evidence: the hang has
//! lasted, and either the target has lost a comparison or its clients give up.

use std::time::Duration;

use tradewind_model::moment::Moment;
use tradewind_model::reports::outcome::{Fault, RequestOutcome};
use tradewind_model::rule::Outlier;

use super::{Attempt, Ending, Stage};
use crate::balance::estimate::path_times::PathKeys;
use crate::balance::estimate::place::Place;
use crate::balance::estimate::silence::Silence;
use crate::balance::state::cell::{Standing, TargetCell};
use crate::balance::state::ejection::Ejected;
use crate::balance::state::selector::Selector;
use crate::balance::state::witnesses::Stake;

/// A hang of this duration is more than a pause of the garbage collector.
const LASTING_HANG: Duration = Duration::from_secs(5);
/// A client that waits this long may not have expected a response.
const LONG_POLL_MS: f64 = 20_000.0;
/// An answer may take so many times as long as the slowest one of its path.
const LONGEST_MARGIN: f64 = 1.5;
/// The least time between the comparisons of one target, and for how long a lost one is evidence.
const COMPARISON_INTERVAL_MS: f64 = 4_000.0;
const COMPARISON_TTL_MS: f64 = 10_000.0;

/// What follows from a request that is sent into a lasting hang.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HangStep {
    /// The caller compares the target with others, and calls [`TargetCell::lose_comparison`] if it fails.
    Compare,
    /// The target has gone out of service.
    Ejected(Ejected),
}

impl TargetCell {
    /// An attempt that has just begun asks for this path. If the target is certain to hang, that counts as
    /// a failure at once, because a patient client would only end it a minute later.
    pub fn ask_for(
        &self,
        attempt: &mut Attempt,
        path: &str,
        selector: &Selector,
        outlier: &Outlier,
        stake: impl FnOnce() -> Stake,
    ) -> Option<HangStep> {
        let now = attempt.begun;
        let place = selector.place_at(attempt.place);
        let place = place.as_deref();
        let hang = self.hang_in(place, now);
        if attempt.is_measured || hang.is_some() {
            attempt.path = Some(PathKeys::of(path));
        }

        let (since, path) = hang.zip(attempt.path)?;
        self.silences(place).for_each(|silence| silence.add_path(path.whole));
        if now.since(since) < LASTING_HANG || self.address.is_exploration(now) {
            return None;
        }

        let expected = self.expected_by(attempt, place, selector)?;
        self.silences(place)
            .for_each(|silence| silence.confirming.add(expected.max(self.due_at(attempt))));
        let cells = selector.cells();
        let standing = self.standing_in(self.name().map(|name| cells.of(name)), now);
        let is_in_service = matches!(standing, Standing::Ready | Standing::Unknown);
        if !is_in_service || outlier.max_ejected <= 0.0 {
            return None;
        }

        // Slow calls look the same. The comparison runs while further requests confirm the hang.
        if !self.has_lost_comparison(now) && stake() == Stake::Moving {
            return self.claim_comparison(now).then_some(HangStep::Compare);
        }
        if !self.silences(place).any(|silence| silence.is_confirmed(now)) {
            return None;
        }

        let outcome = RequestOutcome::Failed(Fault::TimedOut);
        let ejected =
            self.judge(attempt, &Ending { selector, place, outcome, outlier, unit: 0.5, now });
        // The trial must not wait for the requests that hang.
        selector.cells().of(self).health().restart(now);
        ejected.map(HangStep::Ejected)
    }

    /// Whether requests wait in a confirmed hang. Operators hear of that, also if the target passes its tests.
    pub fn is_stalled(&self, now: Moment) -> bool {
        self.in_flight() > 0 && self.health().silence.is_confirmed(now)
    }

    /// Whether the target has answered others long after this attempt began. The end of a kept connection
    /// then says nothing about it, however many requests have piled up there in a gap.
    pub fn has_worked_beside(&self, attempt: &Attempt) -> bool {
        self.health().answered.load().since(attempt.begun) >= LASTING_HANG
    }

    /// Whether the caller shall compare the target with others. That is true only every few seconds.
    pub fn claim_comparison(&self, now: Moment) -> bool {
        self.health().compared.claim(COMPARISON_INTERVAL_MS, now)
    }

    /// The target has failed the tests that began then, while another one passed. An answer to a real
    /// request in the meantime takes precedence.
    pub fn lose_comparison(&self, begun: Moment, now: Moment) {
        if self.health().answered.load() < begun {
            self.health().lost_comparison.store(now);
        }
    }

    /// Whether the target has lost a comparison lately, and has answered nothing since.
    pub fn has_lost_comparison(&self, now: Moment) -> bool {
        self.healths().any(|health| {
            let lost = &health.lost_comparison;
            lost.age_ms(now) < COMPARISON_TTL_MS && lost.load() > health.answered.load()
        })
    }

    /// When the target or its whole place began to hang, if either does.
    pub(crate) fn hang_in(&self, place: Option<&Place>, now: Moment) -> Option<Moment> {
        let of_place = place.and_then(|place| place.silence.hangs_since(now));
        self.hangs_since(now).into_iter().chain(of_place).min()
    }

    /// The target owes the answer to a watched attempt.
    pub(super) fn expect_answer(&self, attempt: &Attempt, place: Option<&Place>) {
        let due = self.due_at(attempt);
        for health in self.healths() {
            health.expect_answer(self.overdue_at(attempt));
            health.silence.expect_answer(due);
        }
        // A choice by latency uses only the near replicas of a name, which say nothing about the others.
        let of_name = self.name().map(|name| &name.health().silence);
        if let Some(silence) = place.map(|place| &place.silence).or(of_name) {
            silence.expect_answer_from(self.key(), due);
        }
    }

    /// A response head has come, whatever its status.
    pub(super) fn answered(
        &self,
        attempt: &Attempt,
        place: Option<&Place>,
        rule: &Selector,
        now: Moment,
    ) {
        let is_prompt = now <= self.due_at(attempt);
        self.healths().for_each(|health| health.answer(now));
        self.silences(place).for_each(|silence| silence.answer(attempt.begun, is_prompt, now));
        if let Some(path) = attempt.path.filter(|_| attempt.stage == Stage::Responding) {
            rule.history().path_times.record(path, (!is_prompt).then(|| attempt.took_ms(now)), now);
        }
    }

    /// The target owes no answer any more, for a reason that says nothing about a hang.
    pub(super) fn excuse(&self, attempt: &Attempt, place: Option<&Place>) {
        if attempt.is_watched() && attempt.is_due() {
            self.silences(place).for_each(|silence| silence.excuse(attempt.begun));
        }
    }

    /// Whether a client has given up on a target that was already known to hang. Sticky visitors would
    /// otherwise stay there for as long as they are less patient than the rule.
    pub(super) fn confirms_hang(&self, attempt: &Attempt, rule: &Selector, now: Moment) -> bool {
        let is_known = |since| since < attempt.begun && now.since(since) >= LASTING_HANG;
        let is_hopeless = |late: f64| attempt.took_ms(now) >= late;
        let is_late = rule.profile().hopeless_after(self.net_ms()).is_some_and(is_hopeless)
            || now > self.due_at(attempt) && self.silences(None).any(|it| it.is_confirmed(now));
        let is_late_for_path = match attempt.path {
            Some(_) => self.expected_by(attempt, None, rule).is_some_and(|by| by <= now),
            None => attempt.place.is_some(),
        };
        attempt.is_due()
            && self.hangs_since(now).is_some_and(is_known)
            && !self.address.is_exploration(attempt.begun)
            && is_late_for_path
            && attempt.took_ms(now) < LONG_POLL_MS
            && is_late
    }

    /// By when a working target would answer, going by earlier requests for the same path. An unknown path
    /// may be a long poll, unless it is one of many that get no answer.
    fn expected_by(
        &self,
        attempt: &Attempt,
        place: Option<&Place>,
        rule: &Selector,
    ) -> Option<Moment> {
        let path = attempt.path?;
        let longest_ms = |key| rule.history().path_times.longest_ms(key, attempt.begun);
        let of_directory = || {
            self.silences(place).any(Silence::has_many_paths).then(|| longest_ms(path.directory))?
        };
        Some(attempt.after(LONGEST_MARGIN * longest_ms(path.whole).or_else(of_directory)?))
    }

    /// From when on few requests of its rule are still unanswered.
    pub(super) fn overdue_at(&self, attempt: &Attempt) -> Moment {
        attempt.after(attempt.profile.overdue_after(self.net_ms()))
    }

    /// Until when its answer is prompt.
    pub(super) fn due_at(&self, attempt: &Attempt) -> Moment {
        attempt.after(attempt.profile.prompt_within(self.net_ms()))
    }

    /// Its own, and those of its name and its place.
    fn silences<'a>(&'a self, place: Option<&'a Place>) -> impl Iterator<Item = &'a Silence> {
        let healths = self.healths().chain(self.name().map(TargetCell::health));
        healths.map(|health| &health.silence).chain(place.map(|place| &place.silence))
    }
}

impl Attempt {
    fn after(&self, ms: f64) -> Moment {
        Moment::from_nanos(self.begun.as_nanos().saturating_add((ms * 1e6) as u64))
    }
}
