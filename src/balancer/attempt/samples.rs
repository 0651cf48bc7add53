//! Updates the latency estimates of a target, its locality and its rule from the times of an
//! attempt. Error responses are not sampled.

use tradewind_model::moment::Moment;
use tradewind_model::reports::outcome::RequestOutcome;

use super::{Attempt, Ending};
use crate::estimate::history::Time;
use crate::estimate::locality::Locality;
use crate::estimate::slowness::Slowness;
use crate::state::cell::TargetCell;
use crate::state::selector::Selector;

impl Attempt {
    /// Records what is known about the service time, in the histories that have the attempt.
    pub(super) fn record(&self, locality: &Locality, rule: &Selector, time: Time) {
        if let Some(entry) = self.entry {
            locality.history.record(entry, self.begun, time);
        }
        if let Some(entry) = self.group_entry {
            in_group(locality, rule, |locality, _| {
                locality.history.record(entry, self.begun, time)
            });
        }
    }

    /// Whether the response head took longer than is usual for the rule.
    fn is_late(&self) -> bool {
        f64::from(self.service_ms) > self.profile.longest_usual()
    }

    /// Discards the samples of `locality` if this response ends a stall that no locality has
    /// escaped.
    fn end_stall(&self, locality: &Locality, rule: &Selector, now: Moment) {
        let stall = &rule.by_latency().stall;
        stall.answer(now);

        if self.profile.is_known()
            && self.is_late()
            && let Some(end) =
                stall.excuse(self.begun, self.profile.longest_usual(), locality.worked.load(), now)
        {
            locality.forget(end);
        }
    }
}

/// Calls `learn` with the counterparts of `locality` and `rule` in the group that the rule follows.
fn in_group<T>(
    locality: &Locality,
    rule: &Selector,
    learn: impl FnOnce(&Locality, &Selector) -> T,
) -> Option<T> {
    let group = rule.followed_group()?;
    let locality = group.combined.locality(&locality.location)?;
    Some(learn(&locality, &group.combined))
}

impl TargetCell {
    /// Adds an attempt to the histories of its locality, if the rule has several localities and a
    /// sample is due.
    pub(super) fn add_to_history(
        &self,
        attempt: &mut Attempt,
        locality: &Locality,
        rule: &Selector,
    ) {
        if rule.localities().len() <= 1 {
            return;
        }

        let now = attempt.begun;
        let is_typical = self.address.is_typical(locality, now);

        let in_flight = self.concurrency(rule);
        let stalled = attempt.after(attempt.profile.stalled_after(self.net_ms()));
        let add = |locality: &Locality, of: &Selector, member: u16| {
            let is_due = locality.history.newest.claim(of.by_latency().interval_ms(), now);
            let may_add = member == 0 || rule.may_add_to(of, now);
            (is_due && is_typical && may_add).then(|| {
                of.by_latency().stall.expect_answer(stalled);
                locality.history.add(in_flight, member, now)
            })
        };

        attempt.entry = add(locality, rule, 0);
        attempt.group_entry =
            in_group(locality, rule, |locality, group| add(locality, group, rule.member_number()))
                .flatten();

        let is_usual = |locality: &Locality, of: &Selector| {
            locality.begins_as_usual(of.by_latency(), of.memory_ms(), now)
        };
        attempt.began_as_usual = [
            attempt.is_measured && is_usual(locality, rule),
            attempt.group_entry.is_some() && in_group(locality, rule, is_usual) == Some(true),
        ];
    }

    /// Learns from a good response head whether the target and its locality work.
    pub(super) fn learn_from_head(
        &self,
        of: &Attempt,
        locality: Option<&Locality>,
        rule: &Selector,
        now: Moment,
    ) {
        if let Some(locality) = locality.filter(|_| rule.localities().len() > 1) {
            of.end_stall(locality, rule, now);
            in_group(locality, rule, |locality, group| {
                of.end_stall(locality, group, now);
                if !of.is_late() {
                    locality.worked.advance(of.begun);
                }
            });
            if of.is_late() {
                rule.report_if_slow(locality, of.begun, now);
            }
        }
        if of.is_late() {
            return;
        }

        if let Some(locality) = locality {
            locality.worked.advance(of.begun);
        }

        for health in self.healths() {
            health.worked.advance(of.begun);
        }
    }

    /// Records the total service time of an attempt that received a good response head.
    pub(super) fn learn_from_body(&self, attempt: &Attempt, locality: &Locality, at: &Ending<'_>) {
        let Ending { selector: rule, now, outcome, .. } = *at;
        let service_ms = f64::from(attempt.service_ms);

        // Complete the request's sample in the history of its locality.
        let time = match (outcome, attempt.is_left) {
            (RequestOutcome::Good, false) => Time::Exactly(service_ms),
            (RequestOutcome::Good, true) if rule.streams() => Time::AtLeast(service_ms),
            _ => Time::Unknown,
        };
        attempt.record(locality, rule, time);

        if !attempt.times_body() || !matches!(time, Time::Exactly(_)) {
            return;
        }

        // Update how slow the target is, relative to the rule's median.
        let durations = rule.total_durations();
        let is_current = !locality.history.is_obsolete(attempt.begun);
        if is_current && !attempt.is_bound && !durations.is_long_poll(service_ms) {
            let sample = Slowness::sample(service_ms, durations.profile.load().median());
            self.address.slowness.record(sample, now);
        }

        let is_typical = !attempt.has_lost && !self.address.is_cold(locality, attempt.begun);
        self.address.count_response();

        let learn = |locality: &Locality, rule: &Selector, is_measured: bool, began_as_usual| {
            // Discard the locality's samples if an exploration is much faster than they are,
            // because the locality has then recovered. Any request of a quiet rule counts, or the
            // slow samples of a locality that stayed in use would outweigh new ones for minutes.
            let is_compared = || rule.is_quiet() && rule.localities().len() > 1;
            if (self.address.is_exploration(attempt.begun) || is_compared())
                && service_ms < locality.fit(rule.by_latency(), rule.memory_ms(), now).refuted_below
            {
                locality.forget(attempt.begun);
            }

            if is_measured && attempt.is_exploration {
                let median_ms = locality.fit(rule.by_latency(), rule.memory_ms(), now).median;
                locality.earned.judge(attempt.begun, service_ms, median_ms, rule.total_durations());
            }

            // A farther locality is compared with the usual times, so it must not change them before
            // it is in use. A young rule would otherwise blur the difference.
            let is_long_shot = attempt.is_exploration && locality.earned.is_farther();
            let is_usual = is_typical && !is_long_shot;
            if is_measured && is_usual && !locality.history.is_obsolete(attempt.begun) {
                locality.sample_for_rule(service_ms, began_as_usual, rule.by_latency(), now);
            }
        };
        let is_first = durations.mean() == 0.0;
        learn(locality, rule, attempt.is_measured, attempt.began_as_usual[0]);
        in_group(locality, rule, |locality, group| {
            let is_measured = attempt.group_entry.is_some() || is_first && rule.resembles(group);
            learn(locality, group, is_measured, attempt.began_as_usual[1]);
        });
    }

    /// Records an attempt that was abandoned after an unusually long time without a response.
    pub(super) fn learn_from_silence(&self, attempt: &Attempt, service_ms: f64, at: &Ending<'_>) {
        if !self.has_own_health() {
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
