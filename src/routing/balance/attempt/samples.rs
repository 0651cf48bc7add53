//! Updates the latency estimates of a target, its place and its rule from the times of an attempt.
//! Error responses are not sampled.

use tradewind_model::moment::Moment;
use tradewind_model::reports::outcome::RequestOutcome;

use super::{Attempt, Ending};
use crate::balance::estimate::history::{SampleIndex, Time};
use crate::balance::estimate::place::Place;
use crate::balance::state::cell::TargetCell;
use crate::balance::state::selector::Selector;

impl TargetCell {
    /// Adds a request to the history of its place, if the rule has several places and a sample is
    /// due.
    pub(super) fn add_to_history(
        &self,
        place: &Place,
        rule: &Selector,
        now: Moment,
    ) -> Option<SampleIndex> {
        // Untypical targets are not sampled: a new target needs requests to warm up, and the choice
        // by load already avoids a single slow target.
        let is_typical = !self.address.is_cold(place, now)
            && self.address.slowness.load() < place.slowness.load() + 1.0;

        if rule.places().len() <= 1 {
            return None;
        }

        let is_due = place.history.newest.claim(rule.by_latency().interval_ms(), now);
        if !is_due || !is_typical {
            return None;
        }

        Some(place.history.add(self.concurrency(rule), now))
    }

    /// Records that the target and its place work, if a good response head arrived within the usual
    /// time.
    pub(super) fn learn_from_head(
        &self,
        of: &Attempt,
        place: Option<&Place>,
        rule: &Selector,
        now: Moment,
    ) {
        if f64::from(of.service_ms) > of.profile.longest_usual() {
            return;
        }

        let hang = self.hang_in(place, now);
        let ejected = self.healths().find(|health| health.ejection.is_half_open(now));
        if let Some(place) = place {
            let out_since = hang.or(ejected.map(|health| health.troubled.load()));
            if out_since.is_some_and(|since| place.worked.load() < since) {
                // The whole place has recovered from an outage, so its samples are obsolete.
                place.forget(of.begun);
            }
            place.worked.advance(of.begun);
        }

        for health in self.healths() {
            health.worked.advance(of.begun);
        }

        if hang.is_some() && self.address.is_exploration(of.begun) {
            // Grant an extra exploration, because other hanging targets may have recovered too.
            rule.add_to_budget(1.0);
        }
    }

    /// Records the total service time of an attempt that received a good response head.
    pub(super) fn learn_from_body(&self, attempt: &Attempt, place: &Place, at: &Ending<'_>) {
        let Ending { selector: rule, now, outcome, .. } = *at;
        let service_ms = f64::from(attempt.service_ms);

        // Complete the request's sample in the history of its place.
        let time = match (outcome, attempt.is_left) {
            (RequestOutcome::Good, false) => Time::Exactly(service_ms),
            (RequestOutcome::Good, true) if rule.streams() => Time::AtLeast(service_ms),
            _ => Time::Unknown,
        };
        attempt.record(Some(place), time);

        if !attempt.times_body() || !matches!(time, Time::Exactly(_)) {
            return;
        }

        // Update how slow the target is, relative to the rule's median.
        if !rule.total_durations().is_long_poll(service_ms) {
            self.address.record_slowness(
                service_ms,
                rule.total_durations().profile.load().median(),
                place,
            );
        }

        // Discard the place's samples if an exploration is much faster than they are, because the
        // place has then recovered.
        let is_exploration = self.address.is_exploration(attempt.begun);
        if is_exploration
            && service_ms < place.fit(rule.by_latency(), rule.memory_ms(), now).refuted_below
        {
            place.forget(attempt.begun);
        }

        if attempt.is_measured && !attempt.has_lost && !self.address.is_cold(place, attempt.begun) {
            place.sample_for_rule(service_ms, rule.by_latency(), now);
        }
    }

    /// Records an attempt that was abandoned after an unusually long time without a response.
    pub(super) fn learn_from_silence(&self, attempt: &Attempt, service_ms: f64, at: &Ending<'_>) {
        if !attempt.is_of_all && !self.has_own_health() {
            // Track the unanswered request for this rule alone. The target may hang for this rule
            // while it still answers other rules.
            let cells = at.selector.cells_with(self, at.now);
            let health = cells.of(self).health();
            if attempt.begun >= health.answered.load() && !self.health().is_outdated(attempt.begun)
            {
                health.expect_answer(self.overdue_at(attempt));
            }
        } else if attempt.is_measured && self.health().worked.load() > attempt.begun {
            // Add the wait to the rule's usual times. The target has answered later requests, so it
            // works, and some of the rule's requests simply take this long.
            if !self.health().is_lost(attempt.begun) && !attempt.has_lost {
                at.selector.sample(service_ms, at.now);
                at.selector.total_durations().add(service_ms, at.now);
            }
        }
    }
}
