//! One target at one node, as the traffic threads share it.
//!
//! A cell is what all rules know about the target (`address`). The cell of a rule that has had errors
//! there also has a `health` for that rule (`rule_cells`). This file reads both; `attempt` updates them,
//! and `pick` chooses between cells.

pub(crate) mod address;
mod ages;
mod health;
mod name;

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tradewind_model::moment::Moment;
use tradewind_model::rule::Outlier;
use tradewind_model::words;

use self::address::Address;
pub(crate) use self::health::Health;
use super::ejection::State;
use super::prior::Prior;
use super::readings::Readings;
use super::witnesses::{Stake, Witness};
use crate::balance::estimate::durations::MIN_SERVICE_MS;
use crate::balance::estimate::errors::ErrorShare;
use crate::balance::estimate::place::{Location, SetNumber};
use crate::balance::estimate::shared::{millis, ms_between};
use crate::balance::estimate::{Estimate, MAX_MS, MIN_MS, TTL};

words! {
    /// Whether a target may be sent to.
    pub enum Standing {
        /// Yes.
        Ready = "ready",
        /// Nothing is known of it: one request at a time.
        Unknown = "unknown",
        /// Its ejection has ended: the next request decides whether it returns.
        HalfOpen = "half_open",
        /// It failed too often.
        Ejected = "ejected",
        /// It fails the rule's health check; `TargetCell::standing` never returns this.
        Down = "down",
    }
}

/// The live numbers of one target.
#[derive(Debug)]
pub struct TargetCell {
    pub(crate) address: Arc<Address>,
    /// Its health for one rule.
    own: Option<Arc<Health>>,
}

impl TargetCell {
    /// A target of which only the hint is known, if there is one.
    pub fn new(hint: Option<Duration>) -> TargetCell {
        let cell = TargetCell { address: Arc::default(), own: None };
        if let Some(hint) = hint {
            cell.hint(hint);
        }
        cell
    }

    /// Another handle to the same numbers.
    pub fn share(&self) -> TargetCell {
        TargetCell { address: self.address.clone(), own: self.own.clone() }
    }

    /// The cell of a rule that has its first error at this target.
    pub(crate) fn with_own_health(&self, now: Moment) -> TargetCell {
        let (own, shared) = (Health::default(), &self.address.health);
        own.troubled.store(now);
        own.ejection.end_slow_start();
        own.restarted.store(shared.restarted.load());
        own.worked.store(shared.worked.load());
        TargetCell { address: self.address.clone(), own: Some(Arc::new(own)) }
    }

    /// The same for all cells of a target, while any of them exists.
    pub(crate) fn key(&self) -> usize {
        Arc::as_ptr(&self.address).addr()
    }

    pub(crate) fn has_own_health(&self) -> bool {
        self.own.is_some()
    }

    /// The most specific health.
    pub(crate) fn health(&self) -> &Health {
        self.own.as_deref().unwrap_or(&self.address.health)
    }

    /// The health for all rules, and that for one rule if there is one.
    pub(crate) fn healths(&self) -> impl Iterator<Item = &Health> {
        std::iter::once(&self.address.health).chain(self.own.as_deref())
    }

    /// A rule says, or says anew, how far away it is.
    pub fn hint(&self, net: Duration) {
        self.address.distance.set_hint(net);
    }

    /// A rule names its region, of which this is a hash. Targets of different regions are different
    /// places even where a load balancer next to the node hides their distances.
    pub fn set_region(&self, region: u32) {
        self.address.region.store(region, Relaxed);
    }

    pub(crate) fn location(&self, set: Option<SetNumber>) -> Location {
        Location { set, region: self.address.region.load(Relaxed), net: self.net_ms() as f32 }
    }

    /// An active health check has passed, which replaces the trial after failures to connect. If the
    /// check had failed before, all ejections end.
    pub fn passed_check(&self, had_failed: bool, now: Moment) {
        self.name().inspect(|name| name.passed_check(had_failed, now));
        let health = &self.address.health;
        // The probe has connected. Without requests, nothing else would show that the failures have ended.
        health.ejection.failures_in_a_row.store(0, Relaxed);
        if had_failed {
            self.address.recovered.store(now);
            self.address.failing_rules.store(0, Relaxed);
            health.answer(now);
            health.silence.answer(now, true, now);
        }
        if had_failed || health.ejection.is_half_open(now) {
            health.ejection.end(now);
            health.errors.forgive(1.0);
            self.address.failures.forgive(1.0);
        }
    }

    /// Whether a health check has recovered since the last error.
    pub(crate) fn has_recovered(&self) -> bool {
        self.address.recovered.load() > self.health().troubled.load()
    }

    /// The estimate by the target's own mean over all rules, for people. No choice goes by it.
    pub(crate) fn own_estimate(&self, now: Moment) -> Estimate {
        let net = self.net_ms();
        let service = (self.address.mean_ms.load() - net).max(MIN_SERVICE_MS);
        let hang = self.hangs_since(now).map(|since| ms_between(since, now));
        let in_flight = self.address.health.waiting();
        Estimate { net, usual: service, service, hang, in_flight, ..Estimate::default() }
    }

    /// Its failures and refusals.
    pub(crate) fn errors(&self, now: Moment) -> ErrorShare {
        let shares = self.healths().map(|health| health.errors.share(now));
        shares.max_by(|a, b| a.likely.total_cmp(&b.likely)).unwrap_or_default()
    }

    pub(crate) fn hangs_since(&self, now: Moment) -> Option<Moment> {
        let healths = self.healths().chain(self.name().map(TargetCell::health));
        healths.filter_map(|health| health.hangs_since(now)).min()
    }

    /// Whether it has stopped answering.
    pub fn hangs(&self, now: Moment) -> bool {
        self.hangs_since(now).is_some()
    }

    /// Whether operators should know about it although it is not ejected. Either it has hung for long and
    /// gets only explorations, or it accepts no connection while nothing else is better.
    pub fn is_reported_as_ejected(&self, now: Moment) -> bool {
        let explored = self.address.explored.load();
        let is_avoided =
            self.hangs_since(now).is_some_and(|since| explored.since(since) >= REPORTED_HANG)
                && now.since(explored) < HANG_EVIDENCE_TTL;
        is_avoided || self.is_unreached(now)
    }

    /// The next request goes there to find out whether the target is better than its estimate.
    pub(crate) fn explore(&self, estimate: &Estimate, now: Moment) {
        self.address.explored.store(now);
        self.address.explored_ms.store(estimate.cost().est);
        // A slow start grows only by requests that were not given up, so these need their time.
        let is_stuck = self.is_full() && self.health().restarted.age_ms(now) > 2.0 * estimate.usual;
        if estimate.hang.is_some() || is_stuck || self.standing(now) == Standing::HalfOpen {
            self.healths().for_each(|health| health.restart(now));
            self.address.ages.clear();
        }
        if estimate.hang.is_some() {
            // This limits the damage if the target only seems to have recovered.
            self.health().ejection.slow_start(4);
        }
    }

    /// Whether it may be sent to, apart from an ejection of its name.
    pub fn standing(&self, now: Moment) -> Standing {
        let own = self.own.as_ref().map_or(State::InService, |own| own.ejection.state(now));
        match own.max(self.address.health.ejection.state(now)) {
            State::Ejected | State::Cleared => Standing::Ejected,
            State::HalfOpen => Standing::HalfOpen,
            State::InService if self.is_known(now) => Standing::Ready,
            State::InService => Standing::Unknown,
        }
    }

    /// When the last request ended badly.
    pub(crate) fn last_error(&self) -> Moment {
        self.health().troubled.load().max(self.address.health.troubled.load())
    }

    /// Whether the last attempt failed.
    pub fn is_failing(&self) -> bool {
        self.failures_in_a_row() > 0
    }

    /// How many attempts have failed since the last success or ejection.
    pub fn failures_in_a_row(&self) -> u32 {
        self.healths().map(|health| health.ejection.failures_in_a_row.load(Relaxed)).sum()
    }

    /// Whether it was ejected at some time.
    pub fn was_ejected(&self) -> bool {
        self.healths().any(|health| health.ejection.has_happened())
    }

    /// The last error, if only one client has met errors since the last success.
    pub fn doubted_error(&self) -> Option<Witness> {
        self.health().ejection.witnesses.doubted()
    }

    /// Whether this request is like those whose errors are in doubt.
    pub fn would_fail(&self, request: Witness) -> bool {
        self.health().ejection.witnesses.would_fail(request)
    }

    /// This request has succeeded at another target, which may show that doubted errors are this one's.
    pub fn compare_errors(&self, success: Witness, stake: Stake) {
        let ejection = &self.health().ejection;
        if ejection.witnesses.are_confirmed_by(success, stake) {
            ejection.confirm();
        }
    }

    /// Whether this request should go to another target, to find out whether it works there.
    pub fn claim_trial_elsewhere(&self, request: Witness, outlier: &Outlier) -> bool {
        self.health().ejection.witnesses.claim_trial(request, outlier)
    }

    /// A body, or a tunnel, begins to flow.
    pub fn body_begin(&self) {
        self.address.bodies.fetch_add(1, Relaxed);
    }

    /// It has ended.
    pub fn body_done(&self) {
        self.address.bodies.fetch_sub(1, Relaxed);
    }

    /// Attempts that wait for a response head.
    pub fn in_flight(&self) -> u32 {
        self.address.health.in_flight()
    }

    /// Whether a target that is unknown or on trial may get a request. A trial for one rule does not
    /// wait for the requests of others.
    pub(crate) fn is_free(&self) -> bool {
        self.health().ejection.is_free(self.health().waiting())
    }

    /// Whether it has as many requests as it may during its slow start.
    pub(crate) fn is_full(&self) -> bool {
        self.healths().any(Health::is_full)
    }

    /// Attempts, bodies and tunnels: what least_requests, limits and drain count.
    pub fn open(&self) -> u32 {
        self.in_flight().saturating_add(self.transfers())
    }

    /// Uploads, response bodies and tunnels.
    pub(crate) fn transfers(&self) -> u32 {
        let Address { bodies, health, .. } = &*self.address;
        bodies.load(Relaxed).saturating_add(health.ejection.sending.load(Relaxed))
    }

    /// A connection took this long to open: the wire alone.
    pub fn observe_connect(&self, rtt: Duration, now: Moment) {
        self.address.connected(millis(rtt).clamp(MIN_MS, MAX_MS), now);
    }

    /// Whether there is an estimate or a response that is not too old, or a hint.
    pub fn is_known(&self, now: Moment) -> bool {
        self.is_sampled(now)
            || self.address.distance.hinted().is_some()
            || self.address.health.answered.age_ms(now) < millis(TTL)
    }

    /// Whether there is an estimate that is not too old; else peers are asked for theirs.
    pub fn is_sampled(&self, now: Moment) -> bool {
        self.address.is_sampled(now)
    }

    /// Whether its distance may have changed unnoticed: it has had no request for long, though it
    /// is not forgotten yet.
    pub fn is_unvisited(&self, now: Moment) -> bool {
        let is_idle = now.since(self.address.sampled.load()) >= TTL / 2;
        self.is_sampled(now) && is_idle && self.address.distance.is_old(now)
    }

    /// The network round trip in milliseconds: measured, reported or hinted, and else 0.
    pub fn net_ms(&self) -> f64 {
        self.address.distance.ms()
    }

    /// Begins with what peers say, unless there are samples of one's own.
    pub fn import(&self, prior: &Prior, now: Moment) -> bool {
        self.address.import(prior, now)
    }

    /// Raw numbers for peers and status pages; none while nothing was measured or reported.
    pub fn readings(&self, now: Moment) -> Option<Readings> {
        self.address.readings(now)
    }
}

/// A shorter hang may be a pause, or a few reports.
const REPORTED_HANG: Duration = Duration::from_secs(5);
/// Without requests, nothing would show that a hang has ended.
const HANG_EVIDENCE_TTL: Duration = Duration::from_secs(60);
