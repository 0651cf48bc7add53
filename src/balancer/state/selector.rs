//! What one rule has learnt about its traffic as a whole; shared by the traffic threads.
//!
//! Counters are exact. The means may lose a sample when two threads write at once, which changes
//! them by less than one sample does. The state of individual targets is in `cell`.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU16, AtomicU32};
use std::sync::{Arc, OnceLock};

use arc_swap::Guard;
use tradewind_model::moment::Moment;
use tradewind_model::rule::sets::SetNumber;

use super::cell::TargetCell;
use super::group::Membership;
use super::rule_cells::{RuleCells, SharedRuleCells};
use crate::estimate::TTL;
use crate::estimate::durations::{Durations, JITTER_MS, Profile, SharedProfile};
use crate::estimate::locality::{LatencyState, Locality, LocalityKey};
use crate::estimate::path_times::PathTimes;
use crate::estimate::shared::{Float, SharedMoment, millis};

/// The balancing state of one rule: its usual response times, its localities and its exploration
/// budget.
///
/// The fields that every request reads come first in memory.
#[derive(Debug, Default)]
#[repr(C)]
pub struct Selector {
    profile: SharedProfile,
    /// The start of the latest request that was sampled.
    pub(crate) measured: SharedMoment,
    /// Whether `history` has ever had cells. This flag and `has_localities` let most requests avoid
    /// reading `history`.
    has_cells: AtomicBool,
    has_localities: AtomicBool,
    /// Whether a request could go elsewhere, so that hangs are worth noticing.
    has_choice: AtomicBool,
    /// Whether the rule prefers the targets in the node's zone.
    has_zones: AtomicBool,
    turn: AtomicU32,
    /// The rest of the state. It is allocated by the first request, because most rules of a large
    /// table have no traffic.
    pub(crate) history: OnceLock<Box<RuleTrafficState>>,
}

#[derive(Debug, Default)]
pub(crate) struct RuleTrafficState {
    pub(crate) durations: Durations,
    pub(crate) path_times: PathTimes,
    /// When the last request came.
    asked: SharedMoment,
    /// The recent mean time between requests, in ms. Gaps count only up to `EXPLORATION_MS`.
    request_interval: Float,
    /// The mean time between requests over a longer period, in ms. Gaps count up to `TTL`.
    long_interval: Float,
    /// The number of explorations that the rule can afford, minus 2. A new rule has the default of
    /// 0, and so begins with two explorations.
    saved: Float,
    /// When the distances of the targets were checked last.
    pub(crate) surveyed: SharedMoment,
    /// When a target was last found to be stuck.
    pub(crate) found_stuck: SharedMoment,
    cells: SharedRuleCells,
    pub(crate) hedge: HedgeState,
    pub(super) membership: Membership,
    /// The state of the latency policy, which is allocated on first use.
    by_latency: OnceLock<Box<LatencyState>>,
}

/// The hedging budget of a rule, and the statistics of its recent responses.
#[derive(Debug, Default)]
pub(crate) struct HedgeState {
    pub(crate) balance_us: AtomicI64,
    /// One bit for each of the last 16 responses, set if the response took clearly longer than the
    /// median.
    pub(crate) slow: AtomicU16,
    /// The number of responses, capped at `MIN_RESPONSES`.
    pub(crate) responses: AtomicU16,
}

impl Selector {
    /// The rule's usual service times up to the response head.
    pub(crate) fn profile(&self) -> Profile {
        self.profile.load()
    }

    /// The rule's service times up to the end of the response.
    pub(crate) fn total_durations(&self) -> &Durations {
        &self.by_latency().durations
    }

    /// The mean service time of whole responses. Before the first sample, the median of the profile
    /// is used.
    pub(crate) fn mean_ms(&self) -> f64 {
        Some(self.total_durations().mean())
            .filter(|ms| *ms > 0.0)
            .unwrap_or(self.profile().median())
    }

    /// Whether the targets do most of their work after the response head.
    pub(crate) fn streams(&self) -> bool {
        self.total_durations().profile.load().median() > 2.0 * self.profile().median() + JITTER_MS
    }

    /// How long the samples of a locality stay valid. Slow and quiet rules keep them for longer.
    pub(crate) fn memory_ms(&self) -> f64 {
        MEMORY_MS + MEMORY_MEANS * self.mean_ms() + MEMORY_REQUESTS * self.request_interval_ms()
    }

    /// The mean time between the rule's requests.
    pub(crate) fn request_interval_ms(&self) -> f64 {
        self.history().long_interval.load()
    }

    /// Whether the rule has too few requests to notice a slow locality within seconds.
    pub(crate) fn is_quiet(&self) -> bool {
        self.request_interval_ms() >= QUIET_INTERVAL_MS
    }

    /// Records a request, which adds a fraction of an exploration to the budget. The fraction is
    /// larger if requests are rare.
    pub(crate) fn earn(&self, now: Moment) {
        let RuleTrafficState { asked, request_interval, long_interval, .. } = self.history();
        let interval = asked.age_ms(now).min(EXPLORATION_MS);
        if asked.load() == Moment::START {
            long_interval.store(2.0 * QUIET_INTERVAL_MS);
        } else {
            request_interval.blend(interval, 1.0 / INTERVAL_SAMPLES);
            long_interval.blend(asked.age_ms(now).min(millis(TTL)), 0.5 / INTERVAL_SAMPLES);
        }
        asked.store(now);

        self.add_to_budget((interval / EXPLORATION_MS).clamp(MIN_EXPLORED, MAX_EXPLORED));
    }

    /// Continues where a predecessor's requests, which were `interval_ms` apart, have ended. Call it
    /// after the durations are restored.
    pub(super) fn resume(&self, interval_ms: f64, now: Moment) {
        let history = self.history();
        history.request_interval.store(interval_ms.min(EXPLORATION_MS));
        history.long_interval.store(interval_ms);
        history.asked.store(now);
        self.measured.store(now);
        self.profile.store(history.durations.profile.load());
    }

    pub(crate) fn add_to_budget(&self, explorations: f64) {
        let saved = &self.history().saved;
        saved.store((saved.load() + explorations).min(2.0));
    }

    /// Whether the budget can pay for one exploration and still keep `reserve` explorations.
    pub(crate) fn can_spend(&self, reserve: f64) -> bool {
        self.history().saved.load() + 2.0 >= 1.0 + reserve
    }

    /// Pays for an exploration or a failed trial. Returns `false` if less than `reserve` would
    /// remain.
    pub(crate) fn spend(&self, reserve: f64) -> bool {
        if !self.can_spend(reserve) {
            return false;
        }

        self.add_to_budget(-1.0);
        true
    }

    /// The minimum time between a target's last request and its exploration. It limits the target
    /// to the share `MAX_EXPLORED` of the requests, even if budget has been saved up.
    pub(crate) fn exploration_pause_ms(&self) -> f64 {
        self.history().request_interval.load() / MAX_EXPLORED
    }

    /// Whether the rule has so much traffic that one trial a second is a negligible share of it (at
    /// most `MIN_EXPLORED`).
    pub(crate) fn is_busy(&self) -> bool {
        self.history().request_interval.load() / MIN_EXPLORED <= 1e3
    }

    /// Sets how many targets and replicas the rule has. Hangs are detected only if there are
    /// several.
    pub fn set_target_count(&self, count: usize) {
        self.has_choice.store(count > 1, Relaxed);
    }

    pub(crate) fn has_choice(&self) -> bool {
        self.has_choice.load(Relaxed)
    }

    /// Sets whether the targets in the node's zone form a locality of their own, which is preferred.
    pub fn set_has_zones(&self, has_zones: bool) {
        self.has_zones.store(has_zones, Relaxed);
    }

    pub(crate) fn has_zones(&self) -> bool {
        self.has_zones.load(Relaxed)
    }

    /// Takes the next round-robin turn.
    pub(crate) fn turn(&self) -> u64 {
        u64::from(self.turn.fetch_add(1, Relaxed))
    }

    /// Sets the first round-robin turn of a new rule. If all nodes began at the same turn, they
    /// would send their first requests to the same targets.
    pub fn start_at(&self, turn: u32) {
        // Ignore a failed exchange: the rotation has then already begun, and simply continues.
        let _ = self.turn.compare_exchange(0, turn, Relaxed, Relaxed);
    }

    /// Adds the service time of a response head to the rule's distribution.
    pub fn sample(&self, service_ms: f64, now: Moment) {
        let durations = &self.history().durations;
        durations.add(service_ms, now);
        self.profile.store(durations.profile.load());
    }

    /// Initialises the rule's profile, unless it is already known. `svc` is the service time in
    /// milliseconds that peers reported, averaged over the rule's targets.
    pub fn import(&self, svc: f64) {
        if !self.profile().is_known() {
            self.profile.store(Profile::guessed(svc));
        }
    }

    pub(crate) fn history(&self) -> &RuleTrafficState {
        self.history.get_or_init(Box::default)
    }

    pub(crate) fn by_latency(&self) -> &LatencyState {
        self.history().by_latency.get_or_init(Box::default)
    }

    /// Returns the rule's own cells, for the targets at which it has had errors.
    #[inline]
    pub fn cells(&self) -> RuleCells {
        if self.has_cells.load(Relaxed) {
            self.history().cells.load()
        } else {
            RuleCells::default()
        }
    }

    /// Like `cells`, but first ensures that the rule has its own cell for this target.
    pub(crate) fn cells_with(&self, cell: &TargetCell, now: Moment) -> RuleCells {
        if self.cells().own(cell).is_none() {
            self.history().cells.insert(cell, now);
            self.has_cells.store(true, Relaxed);
        }
        self.cells()
    }

    pub(crate) fn prune_cells(&self, now: Moment) {
        self.history().cells.prune(now);
    }

    /// The localities that the rule has had targets at lately, the nearest first.
    pub(crate) fn localities(&self) -> Guard<Arc<Vec<Arc<Locality>>>> {
        self.by_latency().localities.load()
    }

    /// Whether the rule has ever chosen by latency.
    pub(crate) fn has_localities(&self) -> bool {
        self.has_localities.load(Relaxed)
    }

    /// Whether the rule has chosen between several localities lately.
    pub fn compares_places(&self, now: Moment) -> bool {
        self.has_localities()
            && now < self.history().asked.load() + TTL
            && self.localities().len() > 1
    }

    /// Where a target of `set` is, as far as this rule distinguishes locations.
    #[inline]
    pub(crate) fn locate(&self, cell: &TargetCell, set: Option<SetNumber>) -> LocalityKey {
        let is_own_zone = self.has_zones() && cell.address.is_in_own_zone.load(Relaxed);
        LocalityKey { set, region: cell.region(), is_own_zone, net: cell.net_ms() as f32 }
    }

    /// The locality of a target, if the rule chooses by latency.
    #[inline]
    pub(crate) fn locality(&self, target: &LocalityKey) -> Option<Arc<Locality>> {
        if !self.has_localities() {
            return None;
        }
        self.localities().iter().find(|locality| locality.location.includes(target)).cloned()
    }

    #[inline]
    pub(crate) fn locality_at(&self, location: Option<LocalityKey>) -> Option<Arc<Locality>> {
        let location = location?;
        self.localities().iter().find(|locality| locality.location == location).cloned()
    }

    /// Whether `locality`, or another zone of its region, has answered a request that began after
    /// `since` in the usual time.
    pub(crate) fn region_has_worked(&self, locality: &Locality, since: Moment) -> bool {
        let is_own_zone = !locality.location.is_own_zone;
        let other_zones = || self.locality(&LocalityKey { is_own_zone, ..locality.location });
        locality.worked.load() > since
            || self.has_zones() && other_zones().is_some_and(|it| it.worked.load() > since)
    }

    /// Adds a locality for a target that has none, and drops the localities that have had no
    /// targets for `TTL`.
    pub(crate) fn add_locality(&self, location: LocalityKey, now: Moment) -> Arc<Locality> {
        let new = Arc::new(Locality::new(location, now));
        self.by_latency().localities.rcu(|localities| {
            let is_in_use = |locality: &&Arc<Locality>| now < locality.seen.load() + TTL;
            let mut localities: Vec<_> = localities.iter().filter(is_in_use).cloned().collect();
            if !localities.iter().any(|locality| locality.location.includes(&location)) {
                let at =
                    localities.partition_point(|locality| locality.location.net <= location.net);
                localities.insert(at, new.clone());
            }
            localities
        });

        self.has_localities.store(true, Relaxed);
        new
    }
}

/// A rule earns one exploration in this time, so that a recovered target is found soon.
pub(super) const EXPLORATION_MS: f64 = 2_500.0;
/// The smallest share of a rule's requests that is budgeted for explorations.
const MIN_EXPLORED: f64 = 0.005;
/// The largest share of a rule's requests that is budgeted for explorations.
const MAX_EXPLORED: f64 = 0.04;
/// The base lifetime of a locality's samples. It is extended by `MEMORY_MEANS` mean service times
/// and the time of `MEMORY_REQUESTS` requests.
const MEMORY_MS: f64 = 30_000.0;
const MEMORY_MEANS: f64 = 15.0;
const MEMORY_REQUESTS: f64 = 150.0;
/// A rule is quiet if its requests are this far apart on average.
pub(crate) const QUIET_INTERVAL_MS: f64 = 500.0;
/// The request interval is averaged over about this many requests, so that one gap does not make a
/// rule look quiet.
const INTERVAL_SAMPLES: f64 = 16.0;
