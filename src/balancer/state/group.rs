//! Lets the quiet rules that have the same targets choose localities like one rule with their
//! combined traffic.
//!
//! The group has localities and an exploration budget of its own, and its quiet rules add their
//! samples to it. They follow the group's estimate of a locality unless their own samples differ
//! from their usual times. Busy rules follow only their own samples, but report a slow locality to
//! the group.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU16, AtomicU32};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use tradewind_model::moment::Moment;
use tradewind_model::reports::estimates::TrafficEstimates;

use super::selector::{EXPLORATION_MS, Selector};
use crate::estimate::durations::differs;
use crate::estimate::locality::Locality;

/// What the rules with the same targets have learnt together.
#[derive(Debug, Default)]
pub struct RuleGroup {
    /// The state of the imaginary rule that has the requests of all quiet members.
    pub(crate) combined: Selector,
    /// How many rules have joined so far.
    members: AtomicU32,
}

/// One rule's link to its group.
#[derive(Debug, Default)]
pub(crate) struct Membership {
    group: ArcSwapOption<RuleGroup>,
    /// Identifies the rule's samples within the group.
    number: AtomicU16,
}

/// The service time that a group expects at a locality, as multiples of the usual time.
#[derive(Clone, Copy)]
pub(crate) struct RelativeTimes {
    pub(crate) service: f64,
    /// The delay that one more request would cause for others.
    pub(crate) queue: f64,
}

impl Selector {
    /// Makes the rule a member of `group`, instead of any earlier group. Call it before each choice,
    /// so that only rules with traffic are members.
    pub fn join(&self, group: &Arc<RuleGroup>) {
        let membership = &self.history().membership;
        if !membership.group.load().as_ref().is_some_and(|own| Arc::ptr_eq(own, group)) {
            let number = group.members.fetch_add(1, Relaxed).wrapping_add(1);
            membership.number.store(number as u16, Relaxed);
            membership.group.store(Some(group.clone()));
        }
    }

    /// The rule's group, if that has other members.
    pub(crate) fn group(&self) -> Option<Arc<RuleGroup>> {
        let group = self.history().membership.group.load();
        group.as_ref().filter(|group| group.members.load(Relaxed) > 1).cloned()
    }

    /// The group whose estimates the rule follows. A busy rule follows none.
    pub(crate) fn followed_group(&self) -> Option<Arc<RuleGroup>> {
        if self.is_quiet() { self.group() } else { None }
    }

    /// Tells the group that `locality` is slow, if this rule is busy and has proof. Call it after a
    /// late response to a request from `begun`. A hang is not reported, because it may be the
    /// rule's own.
    pub(crate) fn report_if_slow(&self, locality: &Locality, begun: Moment, now: Moment) {
        if !self.is_quiet()
            && let Some(group) = self.group()
            && let Some(factor) = locality.proven_slowdown(self.by_latency(), begun)
        {
            // Keep the report until this rule's next exploration has had time to renew it.
            let valid_ms = 2.0 * self.exploration_pause_ms().max(EXPLORATION_MS);
            let locality = group.locality(locality, now);
            locality.reported_factor.store(factor);
            locality.reported_until.store(now + Duration::from_secs_f64(valid_ms / 1e3));
        }
    }

    /// Whether this rule's times are known to be similar enough to those of its `group` to be mixed
    /// with them. Otherwise a burst of its requests would look like a change of the locality.
    pub(crate) fn resembles(&self, group: &Selector) -> bool {
        let [own, common] = [self, group].map(|it| it.total_durations().profile.load().median());
        own > 0.0 && (common == 0.0 || own.max(common) <= MAX_SPREAD * own.min(common))
    }

    /// Whether this rule may add samples to its `group`.
    pub(crate) fn may_add_to(&self, group: &Selector, now: Moment) -> bool {
        // If the rules that have defined the group's times are gone, let others take over.
        let is_abandoned = || group.total_durations().added.age_ms(now) > group.memory_ms();
        self.resembles(group) || group.mean_ms() > 0.0 && is_abandoned()
    }

    pub(crate) fn member_number(&self) -> u16 {
        self.history().membership.number.load(Relaxed)
    }
}

impl RuleGroup {
    /// The estimates for a successor, if several rules have had requests.
    pub fn save(&self, now: Moment) -> Option<TrafficEstimates> {
        (self.members.load(Relaxed) > 1).then(|| self.combined.save(now))
    }

    /// Starts from the estimates of a predecessor, unless the group already has members.
    pub fn restore(&self, estimates: &TrafficEstimates, at: Moment) {
        // Count the earlier members, so that the first rule with a request follows the group.
        let samples = estimates.localities.iter().flat_map(|locality| &locality.samples);
        let members = samples.map(|sample| u32::from(sample.member)).fold(1, u32::max);
        if self.members.compare_exchange(0, members, Relaxed, Relaxed).is_ok() {
            self.combined.restore(estimates, at);
        }
    }

    /// Returns the group's locality that corresponds to a member's locality.
    pub(crate) fn locality(&self, of_member: &Locality, now: Moment) -> Arc<Locality> {
        let found = self.combined.locality(&of_member.location);
        let locality = found.unwrap_or_else(|| self.combined.add_locality(of_member.location, now));
        locality.seen.store(now);
        locality
    }

    /// Estimates one of the group's localities, for a target with `in_flight` requests. Returns
    /// `None` without any evidence.
    pub(crate) fn estimate(
        &self,
        locality: &Locality,
        in_flight: u32,
        now: Moment,
    ) -> Option<RelativeTimes> {
        let fit = locality.fit(self.combined.by_latency(), self.combined.memory_ms(), now);
        if now < locality.reported_until.load() {
            return Some(RelativeTimes { service: locality.reported_factor.load(), queue: 0.0 });
        }

        if fit.samples == 0 {
            return None;
        }

        // Members differ in their shares of slow requests, so a difference must show in the median.
        let median = self.combined.total_durations().profile.load().median();
        if !differs(fit.median, median) {
            return Some(RelativeTimes { service: 1.0, queue: 0.0 });
        }

        let usual = self.combined.mean_ms();
        Some(RelativeTimes {
            service: fit.time(in_flight) / usual,
            queue: fit.delay_of_others(in_flight) / usual,
        })
    }
}

/// The factor by which a rule's median may differ from its group's, if it is to add samples.
const MAX_SPREAD: f64 = 4.0;
