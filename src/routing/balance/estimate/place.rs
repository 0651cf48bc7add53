//! What the requests of one rule have shown about a place: the targets of one set and region that are
//! about equally far away.
//!
//! The evidence outlives single targets. It is recorded per request and target, such as the
//! concurrency at the target that had the request, so it also holds when their number changes.

use std::num::NonZeroU16;

use tradewind_model::moment::Moment;

use super::cost::{Estimate, Queue};
use super::distance::is_nearby;
use super::durations::{Moments, Profile, SharedProfile};
use super::errors::Errors;
use super::queueing::Queueing;
use super::recent::Recent;
use super::shared::{Float, SharedMoment};
use super::speed::Speed;

/// Where a target or a place is.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Location {
    pub(crate) set: Option<NonZeroU16>,
    /// A hash of the region's name; 0 without one.
    pub(crate) region: u32,
    /// The round trip in ms. That of a place is that of its first target.
    pub(crate) net: f32,
}

/// The evidence about one place.
#[derive(Debug, Default)]
pub(crate) struct Place {
    pub(crate) location: Location,
    pub(crate) created: SharedMoment,
    /// When a choice has last found a target here.
    pub(crate) seen: SharedMoment,
    /// When the last measured request began.
    pub(crate) measured: SharedMoment,
    /// The rule's profile then, for callers that name no rule.
    pub(crate) profile: SharedProfile,
    sampled: SharedMoment,
    pub(crate) recent: Recent,
    pub(crate) queueing: Queueing,
    speed: Speed,
    pub(crate) failures: Errors,
    pub(crate) refusals: Errors,
    /// When it was last chosen although it was stalled, because no other place was better.
    pub(crate) tolerated: SharedMoment,
    /// The pause before the next exploration that nothing speaks for.
    backoff_ms: Float,
    /// The cost of the place in use at the last such exploration.
    rival_ms: Float,
}

impl Location {
    /// Whether a target belongs to the place at this location.
    pub(crate) fn includes(&self, target: &Location) -> bool {
        (self.set, self.region) == (target.set, target.region)
            && target.net >= NEARER_SHARE * self.net - NEARER_MS
            && is_nearby(target.net.into(), self.net.into())
    }
}

impl Place {
    pub(crate) fn new(location: Location, now: Moment) -> Place {
        let place = Place { location, ..Place::default() };
        place.created.store(now);
        place.seen.store(now);
        place
    }

    /// A measured request begins beside so many others at its target.
    pub(crate) fn begin(&self, profile: &Profile, others: u32, is_cold: bool, now: Moment) {
        self.profile.store(*profile);
        if profile.is_known() {
            let allowance = if is_cold { COLD_SLOWDOWN } else { 1.0 };
            self.recent.add(profile, self.load(others).max(allowance), now);
        }
    }

    /// Whether a request that began then belongs to a stall that the rule avoids. Its time must not
    /// become the norm.
    pub(crate) fn is_exceptional(&self, begun: Moment, net: f64, now: Moment) -> bool {
        self.tolerated.load() < begun && self.recent.slowdown(net, now) > 1.0
    }

    /// Adds the service time of a whole response; `rule` is what the rule's responses take.
    pub(crate) fn sample(
        &self,
        others: u32,
        service_ms: f64,
        rule: Moments,
        is_exceptional: bool,
        now: Moment,
    ) {
        if rule.mean.is_nan() {
            return;
        }
        let (concurrency, deviation) = (concurrency(others), service_ms.ln() - rule.mean);
        let elapsed_ms = self.sampled.age_ms(now);
        self.sampled.store(now);
        if others == 0 {
            // If all other requests spill over, no sample can show that the queue is gone.
            self.queueing
                .fade(elapsed_ms / (QUEUE_MEMORY_MS + QUEUE_MEMORY_REQUESTS * rule.mean.exp()));
        }
        self.queueing.add(concurrency, deviation);
        if !is_exceptional {
            self.speed.add(concurrency, deviation, rule, now);
        }
    }

    /// Its times so far were compared with a norm that no longer holds.
    pub(crate) fn forget_times(&self, now: Moment) {
        self.recent.answered_quickly(now);
        self.speed.forget();
        self.queueing.forget();
        self.backoff_ms.store(0.0);
    }

    /// Fills in the factors of an estimate.
    pub(crate) fn weigh(&self, estimate: &mut Estimate, now: Moment) {
        (estimate.price, estimate.hoped_price) = self.speed.prices(now);
        estimate.stall = estimate.stall.max(self.recent.slowdown(estimate.net, now));
        let growth = self.queueing.growth();
        if growth > 0.0 {
            estimate.load = self.load(estimate.in_flight);
            let (spare, usual) = (self.queueing.spare_workers(), self.speed.concurrency().exp());
            estimate.queue = Some(Queue { growth, spare, usual });
        }
    }

    /// How many times as long as usual here a request takes beside so many others at its target.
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

    /// Whether it is too early for another exploration that nothing speaks for.
    pub(crate) fn is_backing_off(&self, now: Moment) -> bool {
        self.measured.age_ms(now) < self.backoff_ms.load()
    }

    /// Whether the cost of the place in use has doubled since the last such exploration.
    pub(crate) fn has_slower_rival(&self, rival_ms: f64) -> bool {
        rival_ms > 2.0 * self.rival_ms.load()
    }

    /// Such an exploration begins. The pause grows unless it clearly beats this cost.
    pub(crate) fn back_off(&self, rival_ms: f64) {
        let longer = self.backoff_ms.load() * BACKOFF_GROWTH;
        self.backoff_ms.store(longer.clamp(MIN_BACKOFF_MS, MAX_BACKOFF_MS));
        self.rival_ms.store(rival_ms);
    }

    /// An exploration got a good response in this time.
    pub(crate) fn explored(&self, took_ms: f64) {
        if took_ms < CLEARLY_FASTER * self.rival_ms.load() {
            self.backoff_ms.store(0.0);
        }
    }
}

fn concurrency(others: u32) -> f64 {
    (f64::from(others) + 1.0).ln()
}

/// A target that is nearer than this share of a place's round trip, less `NEARER_MS`, starts a new
/// place. A place could otherwise span twice the distance that counts as nearby.
const NEARER_SHARE: f32 = 0.85;
const NEARER_MS: f32 = 3.0;
/// A target that warms up may take so many times as long as usual without stalling its place.
const COLD_SLOWDOWN: f64 = 8.0;
/// A queue is forgotten once requests have found idle targets for this time, plus so many of the rule's
/// usual service times.
const QUEUE_MEMORY_MS: f64 = 20_000.0;
const QUEUE_MEMORY_REQUESTS: f64 = 20.0;
/// The pauses between explorations of a place that keeps proving slower.
const MIN_BACKOFF_MS: f64 = 10_000.0;
const MAX_BACKOFF_MS: f64 = 600_000.0;
const BACKOFF_GROWTH: f64 = 3.0;
/// An exploration that takes less than this share of the cost of the place in use ends the pauses.
const CLEARLY_FASTER: f64 = 0.75;
/// The rise in latency that does not count at a target with workers to spare.
const DOUBTED_LOAD: f64 = 1.5;
