//! What the requests of a target have shown about its speed, for rules that choose by latency.
//!
//! Feeds `recent`, `speed` and `queueing`, and keeps track of explorations. Requests that were in
//! progress when a stalled target was explored count as lost: they are no queue, and once the target
//! has recovered their results are ignored.

use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;

use tradewind_model::moment::Moment;

use super::by_rule::{ByRule, OfRule, RuleKey};
use super::cost::{Estimate, Queue};
use super::durations::{Moments, Profile, SharedProfile};
use super::queueing::Queueing;
use super::recent::{End, ROUND_TRIPS, Recent};
use super::shared::{SharedMoment, ms_between};
use super::speed::Speed;

/// The evidence about one target, from all rules.
#[derive(Debug, Default)]
pub(crate) struct Evidence {
    recent: Recent,
    by_rule: ByRule,
    speed: Speed,
    queueing: Queueing,
    /// When it was last chosen although it was stalled: no other target was better.
    tolerated: SharedMoment,
    /// Of the rule that had the last sample.
    last_profile: SharedProfile,
    /// When the last exploration began.
    explored: SharedMoment,
    /// When the last exploration of the stalled target began.
    restarted: SharedMoment,
    /// The requests in progress that began before that.
    lost: AtomicU32,
    /// How many requests have ended, plus the connections that were opened; wraps around.
    ended: AtomicU32,
}

/// A request for which a target owes a response.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Request {
    pub(crate) begun: Moment,
    /// The requests that were in progress then.
    pub(crate) others: u32,
    /// The target's count of ended requests then.
    pub(crate) ended_before: u32,
    /// Of its rule.
    pub(crate) profile: Profile,
    /// Whether it is a sample.
    pub(crate) is_measured: bool,
}

impl Evidence {
    pub(crate) fn begin(&self, request: &mut Request) {
        request.ended_before = self.ended.load(Relaxed);
        if request.is_measured && request.profile.is_known() {
            let load = self.load(request.others).max(1.0);
            self.recent.add(&request.profile, load, request.begun);
            if let Some(own) = self.by_rule.begin(request.profile.rule, request.begun) {
                own.recent().add(&request.profile, load, request.begun);
            }
        }
    }

    /// A connection was opened. The request that waited for it reaches the target only now, so
    /// responses to later requests have not overtaken it there.
    pub(crate) fn connected(&self) {
        self.ended.fetch_add(1, Relaxed);
    }

    /// A request has ended, and so many others are still in progress.
    pub(crate) fn settle(&self, request: &Request, end: End, in_flight: u32, net: f64) {
        if self.lost() > 0 {
            let was_lost = u32::from(self.is_lost(request));
            let left = |lost: u32| Some(lost.saturating_sub(was_lost).min(in_flight));
            // Never fails: there always is a next value.
            let _ = self.lost.fetch_update(Relaxed, Relaxed, left);
        }
        let ended_since = self.ended.fetch_add(1, Relaxed).wrapping_sub(request.ended_before);
        let own = self.by_rule.find(request.profile.rule).map(OfRule::recent);
        if request.is_measured {
            self.recent.end(request.begun, end);
            if let Some(own) = own {
                own.end(request.begun, end);
            }
            if let End::Answered(ms) = end {
                // With TLS, earlier requests to a far target may still wait for their connection.
                let at_target = ms / (ms + ROUND_TRIPS * net);
                let earlier = f64::from(request.others.saturating_sub(ended_since));
                self.queueing.overtook(earlier * at_target);
            }
        }
        if matches!(end, End::Answered(ms) if request.profile.is_quick(ms)) {
            self.recent.answered_quickly(request.begun);
            if let Some(own) = own {
                own.answered_quickly(request.begun);
            }
        }
    }

    /// When the last request began that was answered quickly: of this rule, if the target has several.
    fn last_quick(&self, profile: &Profile) -> Moment {
        self.by_rule.find(profile.rule).map_or(&self.recent, OfRule::recent).last_quick()
    }

    /// How many times as long as usual the target takes, for all rules or for this one.
    fn slowdown(&self, profile: &Profile, net: f64, now: Moment) -> f64 {
        let for_all = self.recent.slowdown(net, now);
        match self.by_rule.find(profile.rule) {
            Some(own) => for_all.max(own.recent().slowdown(net, now)),
            None => for_all,
        }
    }

    /// When the last measured request of this rule began, if the target is stalled for it: the requests
    /// of other rules do not show whether that is over.
    pub(crate) fn measured_in_stall(
        &self,
        profile: &Profile,
        net: f64,
        now: Moment,
    ) -> Option<&SharedMoment> {
        let own = self.by_rule.find(profile.rule)?;
        (own.recent().slowdown(net, now) > 1.0).then_some(&own.measured)
    }

    /// Whether the request began before the last exploration of the stalled target.
    pub(crate) fn is_lost(&self, request: &Request) -> bool {
        request.begun < self.restarted.load()
    }

    /// Whether a request belongs to a fault that is over.
    pub(crate) fn is_outdated(&self, request: &Request) -> bool {
        self.is_lost(request) && self.restarted.load() <= self.last_quick(&request.profile)
    }

    /// Whether a request that was given up was long by nature: later ones were answered quickly.
    pub(crate) fn is_long_request(&self, request: &Request, service_ms: f64) -> bool {
        service_ms > request.profile.longest_usual()
            && self.last_quick(&request.profile) > request.begun
    }

    /// Whether a sample belongs to a stall that the rule avoids. It must not become the norm.
    pub(crate) fn is_exceptional(&self, request: &Request, net: f64, now: Moment) -> bool {
        self.tolerated.load() < request.begun && self.slowdown(&request.profile, net, now) > 1.0
    }

    /// The target is chosen although it is stalled.
    pub(crate) fn tolerate(&self, now: Moment) {
        self.tolerated.store(now);
    }

    /// Adds the service time of a measured request; `rule` is what its rule's requests take.
    pub(crate) fn sample(
        &self,
        request: &Request,
        service_ms: f64,
        rule: Moments,
        is_exceptional: bool,
        now: Moment,
    ) {
        if rule.mean.is_nan() {
            return;
        }
        let (concurrency, deviation) = (concurrency(request.others), service_ms.ln() - rule.mean);
        self.queueing.add(concurrency, deviation);
        if !is_exceptional {
            self.speed.add(concurrency, deviation, rule, now);
        }
    }

    /// Fills in the factors of an estimate.
    pub(crate) fn weigh(&self, estimate: &mut Estimate, profile: &Profile, now: Moment) {
        (estimate.price, estimate.hoped_price) = self.speed.prices(now);
        estimate.stall = self.slowdown(profile, estimate.net, now);
        let growth = self.queueing.growth();
        if growth > 0.0 {
            estimate.load = self.load(estimate.in_flight);
            let (spare, usual) = (self.queueing.spare_workers(), self.speed.concurrency().exp());
            estimate.queue = Some(Queue { growth, spare, usual });
        }
    }

    /// How many times as long as usual at this target a request takes beside so many others.
    fn load(&self, others: u32) -> f64 {
        let growth = self.queueing.growth();
        if growth == 0.0 {
            return 1.0;
        }
        let usual = self.speed.concurrency();
        // Once no request waits, even fewer do not make a target faster.
        let spare = self.queueing.spare_workers();
        let least = usual.min((spare + 1.0).ln());
        let load = (growth * (concurrency(others).max(least) - usual)).exp();
        // With workers to spare, only a steep rise is believed: they may share a CPU or a database.
        if f64::from(others) < spare { load.min(1.0).max(load / DOUBTED_LOAD) } else { load }
    }

    /// How long the target goes without requests before it is explored. That is short at first, as
    /// most stalls are, and grows with the time since the last quick response.
    pub(crate) fn exploration_interval_ms(&self, profile: &Profile, now: Moment) -> f64 {
        let interval = ms_between(self.last_quick(profile), now) / 4.0;
        interval.clamp(MIN_INTERVAL_MS, MAX_INTERVAL_MS).max(profile.median() / 4.0)
    }

    /// An exploration begins while so many requests are in progress. If it `restarts` the target,
    /// these count as lost.
    pub(crate) fn explore(&self, restarts: bool, in_flight: u32, now: Moment) {
        self.explored.store(now);
        if restarts {
            self.restarted.store(now);
            self.lost.store(in_flight, Relaxed);
        }
    }

    /// Whether the request that begins at this moment is an exploration.
    pub(crate) fn is_exploration(&self, begun: Moment) -> bool {
        self.explored.load() == begun && begun != Moment::START
    }

    pub(crate) fn lost(&self) -> u32 {
        self.lost.load(Relaxed)
    }

    pub(crate) fn set_last_profile(&self, profile: Profile) {
        self.last_profile.store(profile);
    }

    pub(crate) fn last_profile(&self) -> Profile {
        self.last_profile.load(RuleKey::default())
    }

    /// The mean age of the most recent requests in progress, in ms.
    pub(crate) fn waiting_ms(&self, now: Moment) -> f64 {
        self.recent.waiting_ms(now)
    }
}

fn concurrency(others: u32) -> f64 {
    (f64::from(others) + 1.0).ln()
}

/// The least time between the last request and an exploration.
const MIN_INTERVAL_MS: f64 = 100.0;
/// What that grows to, unless the rule's requests take much longer.
const MAX_INTERVAL_MS: f64 = 2_000.0;
/// The rise in latency that does not count at a target with workers to spare.
const DOUBTED_LOAD: f64 = 1.5;
