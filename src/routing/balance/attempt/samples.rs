//! What the times of an attempt show. Heads show stalls, and whole responses show speed and queues.
//! Errors are no samples.

use tradewind_model::moment::Moment;

use super::{Attempt, Ending};
use crate::balance::estimate::place::Place;
use crate::balance::estimate::recent::ROUND_TRIPS;
use crate::balance::state::cell::TargetCell;
use crate::balance::state::selector::Selector;

impl TargetCell {
    pub(super) fn learn_from_head(
        &self,
        attempt: &mut Attempt,
        place: &Place,
        rule: &Selector,
        now: Moment,
    ) {
        let Attempt { begun, profile, .. } = *attempt;
        let service_ms = f64::from(attempt.service_ms);
        let is_usual = service_ms <= profile.longest_usual();
        if profile.is_quick(service_ms) {
            place.recent.answered_quickly(begun);
            self.healths().for_each(|health| health.quick.advance(begun));
        }
        if is_usual && self.hangs(now) && self.address.is_exploration(begun) {
            // Its siblings may have recovered too, and each needs an exploration to show that.
            rule.refund();
        }
        attempt.is_exceptional = attempt.is_measured
            && (place.is_exceptional(begun, self.net_ms(), now)
                || !is_usual && profile.is_known() && self.address.is_cold(place, begun));
    }

    pub(super) fn learn_from_body(
        &self,
        attempt: &Attempt,
        place: &Place,
        ended: u32,
        at: &Ending<'_>,
    ) {
        let Ending { selector, now, .. } = *at;
        if !attempt.is_measured {
            return;
        }
        let (service_ms, net) = (f64::from(attempt.service_ms), self.net_ms());
        let whole = selector.whole_profile();
        if whole.is_known() {
            self.address.compare(service_ms / whole.median());
            if service_ms > whole.longest_usual() && self.address.is_cold(place, attempt.begun) {
                return;
            }
        }
        if self.address.is_exploration(attempt.begun) {
            place.explored(net + service_ms);
        }
        // With TLS, earlier requests to a far target may still wait for their connection.
        let at_target = service_ms / (service_ms + ROUND_TRIPS * net);
        let earlier = attempt.others.saturating_sub(ended.wrapping_sub(attempt.ended_before));
        place.queueing.overtook(f64::from(earlier) * at_target);
        place.sample(attempt.others, service_ms, selector.moments(), attempt.is_exceptional, now);
        if !attempt.is_exceptional && !attempt.has_lost {
            selector.sample_whole(service_ms, now);
        }
    }

    /// An attempt was given up after an unusually long time without a response.
    pub(super) fn learn_from_silence(&self, attempt: &Attempt, service_ms: f64, at: &Ending<'_>) {
        if attempt.is_of_rule && !self.has_own_health() {
            // The responses of other rules may hide that the target hangs for this one.
            let cells = at.selector.cells_with(self, at.now);
            let health = cells.of(self).health();
            if attempt.begun >= health.answered.load() && !self.health().is_outdated(attempt.begun)
            {
                health.expect_answer(self.overdue_at(attempt));
            }
        } else if attempt.is_measured && self.health().quick.load() > attempt.begun {
            // The target has answered later requests, so the rule has requests that take this long.
            if !self.health().is_lost(attempt.begun) && !attempt.has_lost {
                at.selector.sample(service_ms, at.now);
            }
        }
    }
}
