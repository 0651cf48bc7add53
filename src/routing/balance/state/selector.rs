//! What one rule has learnt about its traffic as a whole; shared by the traffic threads.
//!
//! Counters are exact; the means may lose a sample when two threads write at once, which moves
//! them by less than one sample does. Per-target state is `cell`'s.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU16, AtomicU32};
use std::sync::{Arc, OnceLock};

use arc_swap::Guard;
use tradewind_model::moment::Moment;

use super::cell::TargetCell;
use super::rule_cells::{RuleCells, SharedRuleCells};
use crate::balance::estimate::TTL;
use crate::balance::estimate::durations::{Durations, JITTER_MS, Profile, SharedProfile};
use crate::balance::estimate::path_times::PathTimes;
pub use crate::balance::estimate::place::SetNumber;
use crate::balance::estimate::place::{Location, Place, RulePlaces};
use crate::balance::estimate::shared::{Float, SharedMoment};

/// What one rule has learnt about its traffic as a whole. What every request reads is first.
#[derive(Debug, Default)]
#[repr(C)]
pub struct Selector {
    profile: SharedProfile,
    /// When the last request began that is measured.
    pub(crate) measured: SharedMoment,
    /// Whether the history has had cells or places. Most requests then need not read it.
    has_cells: AtomicBool,
    has_places: AtomicBool,
    /// Whether a request could go elsewhere, so that hangs are worth noticing.
    has_choice: AtomicBool,
    turn: AtomicU32,
    /// Allocated with the first request: most of very many rules have none.
    pub(crate) history: OnceLock<Box<History>>,
}

#[derive(Debug, Default)]
pub(crate) struct History {
    pub(crate) durations: Durations,
    pub(crate) path_times: PathTimes,
    /// When the last request came.
    asked: SharedMoment,
    /// The mean time between requests, in ms.
    request_interval: Float,
    /// How many explorations it can pay for, beyond the two that it starts with.
    saved: Float,
    /// When the distances of the targets were checked last.
    pub(crate) surveyed: SharedMoment,
    cells: SharedRuleCells,
    pub(crate) hedge: HedgeState,
    /// Allocated with the first choice by latency.
    by_latency: OnceLock<Box<RulePlaces>>,
}

/// What `hedge` keeps for a rule.
#[derive(Debug, Default)]
pub(crate) struct HedgeState {
    pub(crate) balance_us: AtomicI64,
    /// A bit for each of the last 16 responses: whether it took longer than the median.
    pub(crate) slow: AtomicU16,
    /// Counted up to `MIN_RESPONSES`.
    pub(crate) responses: AtomicU16,
}

impl Selector {
    /// What its requests usually take.
    pub(crate) fn profile(&self) -> Profile {
        self.profile.load()
    }

    /// Its service times to the end of the response.
    pub(crate) fn whole(&self) -> &Durations {
        &self.by_latency().durations
    }

    /// Their mean, or a guess before the first one.
    pub(crate) fn mean_ms(&self) -> f64 {
        Some(self.whole().mean()).filter(|ms| *ms > 0.0).unwrap_or(self.profile().median())
    }

    /// Whether the targets do most of their work after the response head.
    pub(crate) fn streams(&self) -> bool {
        self.whole().profile.load().median() > 2.0 * self.profile().median() + JITTER_MS
    }

    /// For how long a request is evidence about its place, in ms.
    pub(crate) fn memory_ms(&self) -> f64 {
        MEMORY_MS
            + MEMORY_MEANS * self.mean_ms()
            + MEMORY_EXPLORATIONS * self.exploration_pause_ms()
    }

    /// A request has come. It earns a part of an exploration, and a larger one if requests are rare.
    pub(crate) fn earn(&self, now: Moment) {
        let History { asked, request_interval, .. } = self.history();
        let interval = asked.age_ms(now).min(EXPLORATION_MS);
        if asked.load() != Moment::START {
            request_interval.blend(interval, 1.0 / INTERVAL_SAMPLES);
        }
        asked.store(now);
        self.save((interval / EXPLORATION_MS).clamp(MIN_EXPLORED, MAX_EXPLORED));
    }

    /// Adds so many explorations to the budget.
    pub(crate) fn save(&self, explorations: f64) {
        let saved = &self.history().saved;
        saved.store((saved.load() + explorations).min(2.0));
    }

    /// Whether the budget has an exploration, and so many besides.
    pub(crate) fn can_spend(&self, reserve: f64) -> bool {
        self.history().saved.load() + 2.0 >= 1.0 + reserve
    }

    /// Pays for an exploration or a failed trial, if `can_spend` says so.
    pub(crate) fn spend(&self, reserve: f64) -> bool {
        self.can_spend(reserve).then(|| self.save(-1.0)).is_some()
    }

    /// The least time between a target's last request and its exploration, in ms: savings must not let a
    /// target have more than the largest share of explorations.
    pub(crate) fn exploration_pause_ms(&self) -> f64 {
        self.history().request_interval.load() / MAX_EXPLORED
    }

    /// Whether one request a second is no more than the smallest share of explorations.
    pub(crate) fn is_busy(&self) -> bool {
        self.history().request_interval.load() / MIN_EXPLORED <= 1e3
    }

    /// Says how many targets and replicas the rule has. Hangs are noticed only if there are several.
    pub fn set_target_count(&self, count: usize) {
        self.has_choice.store(count > 1, Relaxed);
    }

    pub(crate) fn has_choice(&self) -> bool {
        self.has_choice.load(Relaxed)
    }

    /// The next turn of a round.
    pub(crate) fn turn(&self) -> u64 {
        u64::from(self.turn.fetch_add(1, Relaxed))
    }

    /// Begins the turns of a new rule somewhere: nodes that all began at the same one would send
    /// their first requests to the same targets.
    pub fn start_at(&self, turn: u32) {
        // Fails where there are turns already, and they go on.
        let _ = self.turn.compare_exchange(0, turn, Relaxed, Relaxed);
    }

    /// A request took this service time at one of the targets.
    pub(crate) fn sample(&self, service_ms: f64, now: Moment) {
        let durations = &self.history().durations;
        durations.add(service_ms, now);
        self.profile.store(durations.profile.load());
    }

    /// Begins with what peers found typical, in ms: the mean over the rule's targets.
    pub fn import(&self, svc: f64) {
        if !self.profile().is_known() {
            self.profile.store(Profile::guessed(svc));
        }
    }

    pub(crate) fn history(&self) -> &History {
        self.history.get_or_init(Box::default)
    }

    pub(crate) fn by_latency(&self) -> &RulePlaces {
        self.history().by_latency.get_or_init(Box::default)
    }

    /// The targets as this rule sees them.
    #[inline]
    pub fn cells(&self) -> RuleCells {
        if self.has_cells.load(Relaxed) {
            self.history().cells.load()
        } else {
            RuleCells::default()
        }
    }

    /// The same after this target has got a health for the rule.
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

    /// The places that the rule has had targets at lately, the nearest first.
    pub(crate) fn places(&self) -> Guard<Arc<Vec<Arc<Place>>>> {
        self.by_latency().places.load()
    }

    /// Whether the rule has chosen between several places lately.
    pub fn compares_places(&self, now: Moment) -> bool {
        self.has_places.load(Relaxed)
            && now < self.history().asked.load() + TTL
            && self.places().len() > 1
    }

    /// The place of a target, if the rule chooses by latency.
    #[inline]
    pub(crate) fn place(&self, target: &Location) -> Option<Arc<Place>> {
        if !self.has_places.load(Relaxed) {
            return None;
        }
        self.places().iter().find(|place| place.location.includes(target)).cloned()
    }

    /// The place with exactly this location.
    #[inline]
    pub(crate) fn place_at(&self, location: Option<Location>) -> Option<Arc<Place>> {
        let location = location?;
        self.places().iter().find(|place| place.location == location).cloned()
    }

    /// Starts a place for a target that has none, and forgets those without targets.
    pub(crate) fn add_place(&self, location: Location, now: Moment) -> Arc<Place> {
        let new = Arc::new(Place::new(location, now));
        self.by_latency().places.rcu(|places| {
            let is_in_use = |place: &&Arc<Place>| now < place.seen.load() + TTL;
            let mut places: Vec<_> = places.iter().filter(is_in_use).cloned().collect();
            if !places.iter().any(|place| place.location.includes(&location)) {
                let at = places.partition_point(|place| place.location.net <= location.net);
                places.insert(at, new.clone());
            }
            places
        });
        self.has_places.store(true, Relaxed);
        new
    }
}

/// A rule explores once in this time, so that a target that has recovered is found soon.
const EXPLORATION_MS: f64 = 2_500.0;
/// The limits of the share of its requests that this takes.
const MIN_EXPLORED: f64 = 0.005;
const MAX_EXPLORED: f64 = 0.04;
/// A request is evidence for this time, plus that of so many requests in a row and so many explorations.
const MEMORY_MS: f64 = 30_000.0;
const MEMORY_MEANS: f64 = 15.0;
const MEMORY_EXPLORATIONS: f64 = 6.0;
/// The time between requests is a mean of about so many, so that one gap does not make a rule quiet.
const INTERVAL_SAMPLES: f64 = 16.0;
