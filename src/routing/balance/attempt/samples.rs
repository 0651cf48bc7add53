//! Updates the latency estimates of a target, its place and its rule from the times of an attempt.
//! Error responses are not sampled.

use tradewind_model::moment::Moment;
use tradewind_model::reports::outcome::RequestOutcome;

use super::{Attempt, Ending};
use crate::balance::estimate::history::Time;
use crate::balance::estimate::locality::Locality;
use crate::balance::estimate::slowness::Slowness;
use crate::balance::state::cell::TargetCell;
use crate::balance::state::selector::Selector;

impl Attempt {
    /// Records what is known about the service time, in the histories that have the attempt.
    pub(super) fn record(&self, place: &Locality, rule: &Selector, time: Time) {
        if let Some(entry) = self.entry {
            place.history.record(entry, self.begun, time);
        }
        if let Some(entry) = self.group_entry {
            in_group(place, rule, |place, _| place.history.record(entry, self.begun, time));
        }
    }

    /// Whether the response head took longer than is usual for the rule.
    fn is_late(&self) -> bool {
        f64::from(self.service_ms) > self.profile.longest_usual()
    }

    /// Discards the samples of `place` if this response ends a stall that no place has escaped.
    fn end_stall(&self, place: &Locality, rule: &Selector, now: Moment) {
        let stall = &rule.by_latency().stall;
        stall.answer(now);

        if self.profile.is_known()
            && self.is_late()
            && let Some(end) =
                stall.excuse(self.begun, self.profile.longest_usual(), place.worked.load(), now)
        {
            place.forget(end);
        }
    }
}

/// Calls `learn` with the counterparts of `place` and `rule` in the group that the rule follows.
fn in_group<T>(
    place: &Locality,
    rule: &Selector,
    learn: impl FnOnce(&Locality, &Selector) -> T,
) -> Option<T> {
    let group = rule.followed_group()?;
    let place = group.combined.place(&place.location)?;
    Some(learn(&place, &group.combined))
}

impl TargetCell {
    /// Adds an attempt to the histories of its place, if the rule has several places and a sample is
    /// due.
    pub(super) fn add_to_history(&self, attempt: &mut Attempt, place: &Locality, rule: &Selector) {
        if rule.places().len() <= 1 {
            return;
        }

        // Untypical targets are not sampled: a new target needs requests to warm up, and the choice
        // by load already avoids a single slow target.
        let now = attempt.begun;
        let is_typical = !self.address.is_cold(place, now) && !self.address.slowness.is_slow();

        let (in_flight, overdue) = (self.concurrency(rule), self.overdue_at(attempt));
        let add = |place: &Locality, of: &Selector, member: u16| {
            let is_due = place.history.newest.claim(of.by_latency().interval_ms(), now);
            let has_turn = member == 0 || rule.may_add_to(of, place, now);
            (is_due && is_typical && has_turn).then(|| {
                of.by_latency().stall.expect_answer(overdue);
                place.history.add(in_flight, member, now)
            })
        };

        attempt.entry = add(place, rule, 0);
        attempt.group_entry =
            in_group(place, rule, |place, group| add(place, group, rule.member_number())).flatten();
    }

    /// Learns from a good response head whether the target and its place work.
    pub(super) fn learn_from_head(
        &self,
        of: &Attempt,
        place: Option<&Locality>,
        rule: &Selector,
        now: Moment,
    ) {
        if let Some(place) = place.filter(|_| rule.places().len() > 1) {
            of.end_stall(place, rule, now);
            in_group(place, rule, |place, group| {
                of.end_stall(place, group, now);
                if !of.is_late() {
                    place.worked.advance(of.begun);
                }
            });
            if of.is_late() {
                rule.report_if_slow(place, of.begun, now);
            }
        }
        if of.is_late() {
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
    pub(super) fn learn_from_body(&self, attempt: &Attempt, place: &Locality, at: &Ending<'_>) {
        let Ending { selector: rule, now, outcome, .. } = *at;
        let service_ms = f64::from(attempt.service_ms);

        // Complete the request's sample in the history of its place.
        let time = match (outcome, attempt.is_left) {
            (RequestOutcome::Good, false) => Time::Exactly(service_ms),
            (RequestOutcome::Good, true) if rule.streams() => Time::AtLeast(service_ms),
            _ => Time::Unknown,
        };
        attempt.record(place, rule, time);

        if !attempt.times_body() || !matches!(time, Time::Exactly(_)) {
            return;
        }

        // Update how slow the target is, relative to the rule's median.
        let durations = rule.total_durations();
        let is_current = !place.history.is_obsolete(attempt.begun);
        if is_current && !attempt.is_bound && !durations.is_long_poll(service_ms) {
            let sample = Slowness::sample(service_ms, durations.profile.load().median());
            self.address.slowness.record(sample, now);
        }

        let is_typical = !attempt.has_lost && !self.address.is_cold(place, attempt.begun);
        self.address.count_response();

        let learn = |place: &Locality, rule: &Selector, is_measured: bool| {
            // Discard the place's samples if an exploration is much faster than they are, because
            // the place has then recovered.
            if self.address.is_exploration(attempt.begun)
                && service_ms < place.fit(rule.by_latency(), rule.memory_ms(), now).refuted_below
            {
                place.forget(attempt.begun);
            }

            if is_measured && is_typical && !place.history.is_obsolete(attempt.begun) {
                place.sample_for_rule(service_ms, rule.by_latency(), now);
            }
        };
        let is_first = durations.mean() == 0.0;
        learn(place, rule, attempt.is_measured);
        in_group(place, rule, |place, group| {
            learn(place, group, attempt.group_entry.is_some() || is_first && rule.resembles(group));
        });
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
