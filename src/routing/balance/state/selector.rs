//! What one rule has learnt about its traffic as a whole; shared by the traffic threads.
//!
//! Counters are exact; the means may lose a sample when two threads write at once, which moves
//! them by less than one sample does. Per-target state is `cell`'s.

use std::num::NonZeroU16;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU16, AtomicU32};
use std::sync::{Arc, OnceLock};

use arc_swap::{ArcSwap, Guard};
use tradewind_model::moment::Moment;

use super::cell::TargetCell;
use super::rule_cells::{RuleCells, SharedRuleCells};
use crate::balance::estimate::TTL;
use crate::balance::estimate::durations::{Durations, Moments, Profile, SharedProfile, Usual};
use crate::balance::estimate::place::{Location, Place};
use crate::balance::estimate::shared::{Float, SharedMoment};

/// What one rule has learnt about its traffic as a whole. What every request reads is first.
#[derive(Debug)]
#[repr(C)]
pub struct Selector {
    profile: SharedProfile,
    /// When the last request began that is measured.
    pub(crate) measured: SharedMoment,
    /// Exploration tokens in thousandths.
    tokens: AtomicU16,
    /// Whether the history has had cells or places. Most requests then need not read it.
    has_cells: AtomicBool,
    has_places: AtomicBool,
    turn: AtomicU32,
    /// Allocated with the first request: most of very many rules have none.
    pub(crate) history: OnceLock<Box<History>>,
}

#[derive(Debug, Default)]
pub(crate) struct History {
    pub(crate) durations: Durations,
    /// When the last request came.
    earned: SharedMoment,
    /// The mean time between requests, in ms.
    request_interval: Float,
    /// When the distances of the targets were checked last.
    surveyed: SharedMoment,
    cells: SharedRuleCells,
    hedge: HedgeState,
    /// Allocated with the first choice by latency.
    by_latency: OnceLock<Box<ByLatency>>,
}

/// What only the latency policy needs.
#[derive(Debug, Default)]
struct ByLatency {
    /// The nearest first.
    places: ArcSwap<Vec<Arc<Place>>>,
    /// The service times to the end of the response.
    durations: Durations,
    profile: SharedProfile,
}

/// What `hedge` keeps for a rule.
#[derive(Debug, Default)]
pub(crate) struct HedgeState {
    pub(crate) balance_us: AtomicI64,
    /// Debt that is repaid only from what exceeds the savings.
    pub(crate) deferred_us: AtomicI64,
    /// A bit for each of the last 16 responses: whether it took longer than the median.
    pub(crate) slow: AtomicU16,
    /// Counted up to `MIN_RESPONSES`.
    pub(crate) responses: AtomicU16,
}

/// The number of a set of targets within its rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SetNumber(pub(crate) NonZeroU16);

impl Default for Selector {
    fn default() -> Selector {
        Selector {
            profile: SharedProfile::default(),
            measured: SharedMoment::default(),
            tokens: AtomicU16::new(TOKEN + TRIAL_RESERVE),
            has_cells: AtomicBool::new(false),
            has_places: AtomicBool::new(false),
            turn: AtomicU32::default(),
            history: OnceLock::new(),
        }
    }
}

impl Selector {
    /// What its requests usually take.
    pub(crate) fn profile(&self) -> Profile {
        self.profile.load()
    }

    /// What they usually take to the end of the response.
    pub(crate) fn whole_profile(&self) -> Profile {
        self.by_latency().profile.load()
    }

    pub(crate) fn usual(&self) -> Usual {
        let head = self.profile().median();
        Usual { head, whole: self.whole_profile().median().max(head) }
    }

    /// Of the service times to the end of the response.
    pub(crate) fn moments(&self) -> Moments {
        self.by_latency().durations.moments()
    }

    /// A request arrived: it earns a little of a token, and more if requests are rare.
    pub(crate) fn earn(&self, now: Moment) {
        let History { earned, request_interval, .. } = self.history();
        let interval = earned.age_ms(now);
        earned.store(now);
        if interval.is_finite() {
            request_interval.blend(interval.min(TOKEN_INTERVAL_MS), 1.0 / INTERVAL_SAMPLES);
        }
        let by_time = interval / TOKEN_INTERVAL_MS * f64::from(TOKEN);
        self.give((by_time as u16).clamp(MIN_EARNED, MAX_EARNED));
    }

    /// Returns the token of an exploration that has cost its client nothing.
    pub(crate) fn refund(&self) {
        self.give(TOKEN);
    }

    fn give(&self, amount: u16) {
        if self.tokens.load(Relaxed) < MAX_TOKENS {
            self.tokens.fetch_add(amount, Relaxed);
        }
    }

    /// The least time between a target's last request and its exploration, in ms: saved tokens must
    /// not let a target have more than the largest share of explorations.
    pub(crate) fn exploration_pause_ms(&self) -> f64 {
        self.history().request_interval.load() * f64::from(TOKEN / MAX_EARNED)
    }

    /// Whether one request a second is no more than the smallest share of explorations.
    pub(crate) fn is_busy(&self) -> bool {
        self.history().request_interval.load() * f64::from(TOKEN / MIN_EARNED) <= 1_000.0
    }

    pub(crate) fn has_token(&self) -> bool {
        self.tokens.load(Relaxed) >= TOKEN + TRIAL_RESERVE
    }

    /// Pays for an exploration; false without a token.
    pub(crate) fn spend(&self) -> bool {
        self.take(TOKEN, TRIAL_RESERVE)
    }

    /// Pays for a failed trial of an ejected target; false without a token.
    pub(crate) fn spend_on_trial(&self) -> bool {
        self.take(TOKEN, 0)
    }

    /// Pays for an exploration that nothing speaks for. It costs two tokens, and leaves one for a
    /// target that may have recovered.
    pub(crate) fn spend_spare(&self) -> bool {
        self.take(2 * TOKEN, TOKEN + TRIAL_RESERVE)
    }

    fn take(&self, amount: u16, reserve: u16) -> bool {
        let left = |held: u16| held.checked_sub(amount).filter(|left| *left >= reserve);
        self.tokens.fetch_update(Relaxed, Relaxed, left).is_ok()
    }

    /// Whether it is time to look for targets whose distance is not known; then not for a while.
    pub(crate) fn claim_survey(&self, now: Moment) -> bool {
        let last = &self.history().surveyed;
        let is_due = last.age_ms(now) >= SURVEY_INTERVAL_MS;
        if is_due {
            last.store(now);
        }
        is_due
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
        if let Some(profile) = self.history().durations.add(service_ms, now) {
            self.profile.store(profile);
        }
    }

    /// The same to the end of the response.
    pub(crate) fn sample_whole(&self, service_ms: f64, now: Moment) {
        let ByLatency { durations, profile, .. } = self.by_latency();
        if let Some(new) = durations.add(service_ms, now) {
            profile.store(new);
        }
    }

    /// The next responses say what is usual. Until then the profiles stay.
    pub(crate) fn forget_times(&self) {
        self.history().durations.forget();
        self.by_latency().durations.forget();
    }

    /// Begins with what peers found typical, in ms: the mean over the rule's targets.
    pub fn import(&self, svc: f64) {
        if !self.profile().is_known() {
            self.profile.store(Profile::guessed(svc));
        }
    }

    pub(crate) fn hedge_state(&self) -> &HedgeState {
        &self.history().hedge
    }

    fn history(&self) -> &History {
        self.history.get_or_init(Box::default)
    }

    fn by_latency(&self) -> &ByLatency {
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

/// What one exploration costs.
const TOKEN: u16 = 1_000;
/// What can be saved up.
const MAX_TOKENS: u16 = 4 * TOKEN;
/// What only trials may spend.
const TRIAL_RESERVE: u16 = TOKEN;
/// A rule earns a token in this time, so that a target that has recovered is found soon.
const TOKEN_INTERVAL_MS: f64 = 2_500.0;
/// What a request earns at least: with much traffic, exploration takes 0.5 %.
const MIN_EARNED: u16 = 5;
/// What a request earns at most: with little traffic, exploration takes 4 %.
const MAX_EARNED: u16 = 40;
/// The time between requests is a mean of about so many, so that one gap does not make a rule quiet.
const INTERVAL_SAMPLES: f64 = 16.0;
/// Time between two looks at the distances of a rule's targets.
const SURVEY_INTERVAL_MS: f64 = 1_000.0;
