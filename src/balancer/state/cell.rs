//! The state of one target at one node, shared by the traffic threads.
//!
//! A cell holds what all rules know about the target (`address`). A rule that has had errors at the
//! target gets a cell with an additional `health` of its own (`rule_cells`). This file reads that
//! state, `attempt` updates it, and `pick` chooses between cells.

pub(crate) mod address;
mod ages;
mod health;
mod name;

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tradewind_model::moment::Moment;
use tradewind_model::reports::latency::Availability;
use tradewind_model::rule::Outlier;

use self::address::AddressState;
pub(crate) use self::health::PassiveHealth;
use super::affected_clients::{AffectedClient, FailoverCost};
use super::ejection::EjectionState;
use super::prior::Prior;
use super::readings::Readings;
use crate::estimate::distance::is_nearby;
use crate::estimate::durations::MIN_SERVICE_MS;
use crate::estimate::errors::ErrorShare;
use crate::estimate::shared::{millis, ms_between};
use crate::estimate::{Estimate, MAX_MS, MIN_MS, TTL};

/// The live latency, load and health of one target.
#[derive(Debug)]
pub struct TargetCell {
    pub(crate) address: Arc<AddressState>,
    /// The target's health for one rule, if this cell belongs to a rule.
    own: Option<Arc<PassiveHealth>>,
}

impl TargetCell {
    /// Creates the cell of a new target. `hint` is the expected round trip.
    pub fn new(hint: Option<Duration>) -> TargetCell {
        let cell = TargetCell { address: Arc::default(), own: None };
        if let Some(hint) = hint {
            cell.hint(hint);
        }
        cell
    }

    /// Returns another handle to the same state.
    pub fn share(&self) -> TargetCell {
        TargetCell { address: self.address.clone(), own: self.own.clone() }
    }

    /// Creates the cell for a rule that has had its first error at this target.
    pub(crate) fn with_own_health(&self, now: Moment) -> TargetCell {
        let shared = &self.address.health;
        let own = PassiveHealth::default();
        own.last_error.store(now);
        own.ejection.end_slow_start();
        own.restarted.store(shared.restarted.load());
        own.worked.store(shared.worked.load());

        TargetCell { address: self.address.clone(), own: Some(Arc::new(own)) }
    }

    /// Identifies the target. All its cells have the same key, for as long as any of them exists.
    pub(crate) fn key(&self) -> usize {
        Arc::as_ptr(&self.address).addr()
    }

    pub(crate) fn has_own_health(&self) -> bool {
        self.own.is_some()
    }

    /// The health for this cell's rule if there is one, and otherwise the health for all rules.
    pub(crate) fn health(&self) -> &PassiveHealth {
        self.own.as_deref().unwrap_or(&self.address.health)
    }

    /// The health for all rules, followed by the health for this cell's rule if there is one.
    pub(crate) fn healths(&self) -> impl Iterator<Item = &PassiveHealth> {
        std::iter::once(&self.address.health).chain(self.own.as_deref())
    }

    /// Sets the round trip that is assumed until one is measured or reported.
    pub fn hint(&self, net: Duration) {
        self.address.distance.set_hint(net);
    }

    /// Sets the hash of the target's region. Targets in different regions belong to different
    /// localities, even if a load balancer next to the node hides their distances.
    pub fn set_region(&self, region: u32) {
        self.address.region.store(region, Relaxed);
    }

    /// Sets the hash of the target's zone, and whether that is the zone of this node. Only rules
    /// that have zones use it.
    pub fn set_zone(&self, zone: u32, is_own: bool) {
        self.address.zone.store(zone, Relaxed);
        self.address.is_in_own_zone.store(is_own, Relaxed);
    }

    /// The hash of the target's region, or 0.
    pub fn region(&self) -> u32 {
        self.address.region.load(Relaxed)
    }

    /// Whether both targets are in the same region or, if they have none, about equally far away.
    pub fn shares_locality(&self, other: &TargetCell) -> bool {
        let near = self.net_ms().min(other.net_ms());
        let far = self.net_ms().max(other.net_ms());
        self.region() == other.region() && (self.region() != 0 || is_nearby(far, near))
    }

    /// Records a passed health check. If the target was ejected for failures to connect, the check
    /// serves as its trial. If the check `had_failed` before, all ejections end.
    pub fn passed_check(&self, had_failed: bool, now: Moment) {
        if let Some(name) = self.name() {
            name.passed_check(had_failed, now);
        }

        let health = &self.address.health;
        // Reset the failures, because the probe has connected. At a target without requests,
        // nothing else would reset them.
        health.ejection.failures_in_a_row.store(0, Relaxed);

        if had_failed {
            self.address.recovered.store(now);
            self.address.restart(now);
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

    /// Whether a failing health check has begun to pass again since the target's last error.
    pub(crate) fn has_recovered(&self) -> bool {
        self.address.recovered.load() > self.health().last_error.load()
    }

    /// Estimates the target from its own mean latency over all rules.
    ///
    /// The mean is mainly for display. The latency policy uses the service time of the target's
    /// locality instead, except while the mean comes from peers.
    pub(crate) fn own_estimate(&self, now: Moment) -> Estimate {
        let net = self.net_ms();
        let service = self.mean_service_ms();
        let hang = self.hangs_since(now).map(|since| ms_between(since, now));
        let in_flight = self.address.health.waiting();
        Estimate { net, usual: service, service, hang, in_flight, ..Estimate::default() }
    }

    /// The target's mean latency over all rules, without the round trip.
    pub(crate) fn mean_service_ms(&self) -> f64 {
        (self.address.mean_ms.load() - self.net_ms()).max(MIN_SERVICE_MS)
    }

    /// The recent share of failures and refusals: for all rules or for this cell's rule, whichever
    /// is higher.
    pub(crate) fn errors(&self, now: Moment) -> ErrorShare {
        let shares = self.healths().map(|health| health.errors.share(now));
        shares.max_by(|a, b| a.likely.total_cmp(&b.likely)).unwrap_or_default()
    }

    pub(crate) fn hangs_since(&self, now: Moment) -> Option<Moment> {
        let healths = self.healths().chain(self.name().map(TargetCell::health));
        healths.filter_map(|health| health.hangs_since(now)).min()
    }

    /// Whether the target has stopped answering.
    pub fn hangs(&self, now: Moment) -> bool {
        self.hangs_since(now).is_some()
    }

    /// Whether operators should see the target as ejected, even without an actual ejection.
    ///
    /// Either it has hung for a long time and receives only explorations, or it accepts no
    /// connections while no other target is better.
    pub fn is_reported_as_ejected(&self, now: Moment) -> bool {
        let explored = self.address.explored.load();
        let is_avoided =
            self.hangs_since(now).is_some_and(|since| explored.since(since) >= REPORTED_HANG)
                && now.since(explored) < HANG_EVIDENCE_TTL;
        is_avoided || self.is_unreached(now)
    }

    /// Whether the target has hung for longer than a pause or a few slow requests would explain.
    pub(crate) fn is_reported_as_hanging(&self, now: Moment) -> bool {
        self.hangs_since(now).is_some_and(|since| now.since(since) >= REPORTED_HANG)
    }

    /// Marks the next request as an exploration, which tests whether the target is better than its
    /// estimate.
    pub(crate) fn explore(&self, estimate: &Estimate, now: Moment) {
        self.address.explored.store(now);
        self.address.explored_ms.store(estimate.cost().est);

        // Write off the open requests of a stuck target as lost. At the slow start limit, give them
        // twice the usual time first, because a lost request cannot raise that limit.
        let is_stuck =
            self.is_full(now) && self.health().restarted.age_ms(now) > 2.0 * estimate.usual;
        if estimate.hang.is_some() || is_stuck || self.availability(now) == Availability::HalfOpen {
            for health in self.healths() {
                health.restart(now);
            }
            self.address.ages.clear();
        }

        if estimate.hang.is_some() {
            // Begin a slow start, which limits the damage if the target only seems to have
            // recovered.
            self.health().ejection.slow_start(4);
        }
    }

    /// Whether the target may receive requests, ignoring any ejection of its host name. It is never
    /// `Down`, which depends on the rule.
    pub fn availability(&self, now: Moment) -> Availability {
        let own = self.own.as_ref().map_or(EjectionState::InService, |own| own.ejection.state(now));
        match own.max(self.address.health.ejection.state(now)) {
            EjectionState::Ejected | EjectionState::Cleared => Availability::Ejected,
            EjectionState::HalfOpen => Availability::HalfOpen,
            EjectionState::InService if self.is_known(now) => Availability::Ready,
            EjectionState::InService => Availability::Unknown,
        }
    }

    /// When a request last ended in an error.
    pub(crate) fn last_error(&self) -> Moment {
        self.health().last_error.load().max(self.address.health.last_error.load())
    }

    /// Whether the target has had an error or a hang within `TTL`.
    pub(crate) fn was_unhealthy(&self, now: Moment) -> bool {
        let mut moments = self.healths().flat_map(|health| [&health.last_error, &health.restarted]);
        moments.any(|moment| moment.age_ms(now) < millis(TTL))
    }

    /// Whether the last attempt failed.
    pub fn is_failing(&self) -> bool {
        self.failures_in_a_row() > 0
    }

    /// How many attempts have failed since the last success or ejection.
    pub fn failures_in_a_row(&self) -> u32 {
        self.healths().map(|health| health.ejection.failures_in_a_row.load(Relaxed)).sum()
    }

    /// Whether the target has ever been ejected.
    pub(crate) fn was_ejected(&self) -> bool {
        self.healths().any(|health| health.ejection.has_happened())
    }

    /// The client and path of the last error, if only one client has received errors since the last
    /// success.
    pub fn doubted_error(&self) -> Option<AffectedClient> {
        self.health().ejection.affected_clients.doubted()
    }

    /// Whether `request` is expected to fail here: it comes from the only client that has received
    /// errors, for a path that fails.
    pub fn would_fail(&self, request: AffectedClient) -> bool {
        self.health().ejection.affected_clients.would_fail(request)
    }

    /// Records that a request succeeded at another target. This may confirm that the errors of a
    /// single client are this target's fault.
    pub fn compare_errors(&self, success: AffectedClient, failover_cost: FailoverCost) {
        let ejection = &self.health().ejection;
        if ejection.affected_clients.are_confirmed_by(success, failover_cost) {
            ejection.confirm();
        }
    }

    /// Whether this request should go to another target, to find out whether it works there.
    pub fn claim_trial_elsewhere(&self, request: AffectedClient, outlier: &Outlier) -> bool {
        self.health().ejection.affected_clients.claim_trial(request, outlier)
    }

    /// Records that a response body or a tunnel has opened.
    pub fn body_begin(&self) {
        self.address.bodies.fetch_add(1, Relaxed);
    }

    /// Records that a response body or a tunnel has ended.
    pub fn body_done(&self) {
        self.address.bodies.fetch_sub(1, Relaxed);
    }

    /// Attempts that wait for a response head.
    pub fn in_flight(&self) -> u32 {
        self.address.health.in_flight()
    }

    /// Whether a target that is unknown or on trial may receive a request. A trial for one rule
    /// does not wait for the requests of other rules.
    pub(crate) fn is_free(&self, now: Moment) -> bool {
        self.health().is_free(now)
    }

    /// Whether the target is at the request limit of its slow start.
    pub(crate) fn is_full(&self, now: Moment) -> bool {
        self.healths().any(|health| health.is_full(now))
    }

    /// The number of open attempts, bodies and tunnels, as used by `least_requests`, limits and
    /// draining.
    pub fn open(&self) -> u32 {
        self.in_flight().saturating_add(self.transfers())
    }

    /// The number of open uploads, response bodies and tunnels.
    pub(crate) fn transfers(&self) -> u32 {
        let AddressState { bodies, health, .. } = &*self.address;
        bodies.load(Relaxed).saturating_add(health.ejection.sending.load(Relaxed))
    }

    /// Records the time that a connection took to open, as a measurement of the network round trip.
    pub fn observe_connect(&self, rtt: Duration, now: Moment) {
        self.address.connected(millis(rtt).clamp(MIN_MS, MAX_MS), now);
    }

    /// Whether the target has a latency hint, or a sample or response that is younger than `TTL`.
    pub(crate) fn is_known(&self, now: Moment) -> bool {
        self.is_sampled(now)
            || self.address.distance.hinted().is_some()
            || self.address.health.answered.age_ms(now) < millis(TTL)
    }

    /// Whether the target has a latency sample that is younger than `TTL`. If not, the node asks
    /// its peers for their estimates.
    pub fn is_sampled(&self, now: Moment) -> bool {
        self.address.is_sampled(now)
    }

    /// Whether only peers have measured the target's speed.
    pub(crate) fn is_from_peers(&self) -> bool {
        self.address.imported.load(Relaxed)
    }

    /// Whether the distance should be measured although the target has no traffic. Either only
    /// peers have reported it, or it may have changed while the target was idle.
    pub fn is_unvisited(&self, now: Moment) -> bool {
        let is_idle = now.since(self.address.sampled.load()) >= TTL / 2;
        self.address.distance.is_doubted.load(Relaxed)
            || self.is_sampled(now) && is_idle && self.address.distance.is_old(now)
    }

    /// Asks for one measurement of the distance, unless a connection has already measured it.
    pub fn doubt_distance(&self) {
        self.address.distance.doubt();
    }

    /// Records that the measurement of an unvisited target has begun.
    pub fn begin_visit(&self) {
        self.address.distance.is_doubted.store(false, Relaxed);
    }

    /// The network round trip in milliseconds, as measured, reported by peers or hinted. It is 0 if
    /// unknown.
    pub fn net_ms(&self) -> f64 {
        self.address.distance.ms()
    }

    /// Initialises the estimate from the reports of peers. Returns `false` and changes nothing if
    /// the target already has a valid sample.
    pub fn import(&self, prior: &Prior, now: Moment) -> bool {
        self.address.import(prior, now)
    }

    /// The raw measurements for peers and status pages, or `None` if nothing was measured or
    /// imported yet.
    pub fn readings(&self, now: Moment) -> Option<Readings> {
        self.address.readings(now)
    }
}

/// A hang is reported after this time. A shorter hang may be a pause, or a few slow requests.
const REPORTED_HANG: Duration = Duration::from_secs(5);
/// How long after the last exploration a hang is still reported. Without requests, nothing would
/// show that it has ended.
const HANG_EVIDENCE_TTL: Duration = Duration::from_mins(1);
