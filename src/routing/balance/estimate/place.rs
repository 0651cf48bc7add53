//! What the requests of one rule have shown about a place: the targets of one set and region that are
//! about equally far away.
//!
//! The evidence outlives single targets. The load of a request is that at its target, so the evidence
//! also holds when their number changes.

use std::num::NonZeroU16;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use tradewind_model::moment::Moment;

use super::distance::is_nearby;
use super::durations::{Durations, TOLERANCE, sample_interval_ms};
use super::errors::Errors;
use super::fit::{CHANGE_EVIDENCE, FEW_SAMPLES, Fit, since_change};
use super::history::History;
use super::shared::{Float, SharedMoment, Tally};
use super::silence::Silence;

/// The number of a set of targets within its rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SetNumber(pub(crate) NonZeroU16);

/// What the latency policy knows about one rule.
#[derive(Debug, Default)]
pub(crate) struct RulePlaces {
    /// The nearest first.
    pub(crate) places: ArcSwap<Vec<Arc<Place>>>,
    /// The service times to the end of the response.
    pub(crate) durations: Durations,
}

/// Where a target or a place is.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Location {
    pub(crate) set: Option<SetNumber>,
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
    pub(crate) requests: Tally,
    pub(crate) history: History,
    pub(crate) silence: Silence,
    fit: ArcSwap<Fit>,
    fitted: SharedMoment,
    /// Like the slowness of a target, over all of them.
    pub(crate) slowness: Float,
    pub(crate) failures: Errors,
    pub(crate) refusals: Errors,
    /// When the last request began that was answered in a usual time.
    pub(crate) worked: SharedMoment,
    /// The pause before the next exploration that nothing speaks for.
    pub(crate) backoff_ms: Float,
}

impl RulePlaces {
    /// The least time between two samples of a place.
    pub(crate) fn interval_ms(&self) -> f64 {
        sample_interval_ms(self.durations.mean()).max(4.0)
    }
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

    /// How long it takes now. Samples last for `memory_ms`, and the result while two arrive.
    pub(crate) fn fit(&self, rule: &RulePlaces, memory_ms: f64, now: Moment) -> Fit {
        let (mut before, elapsed_ms) = (**self.fit.load(), self.fitted.age_ms(now));
        let (usual, has_samples) =
            (rule.durations.mean(), self.history.newest.load() > Moment::START);
        if usual == 0.0 || !has_samples || !self.fitted.claim(2.0 * rule.interval_ms(), now) {
            return before;
        }
        before.proven_slope *= (-elapsed_ms / (memory_ms / 3.0)).exp();
        // It takes many explorations to prove a place faster, and a wrong hope is soon corrected.
        let memory_ms = memory_ms * if self.may_be_fastest(&before, usual) { 3.0 } else { 1.0 };
        let samples = self.history.samples(self.location.net.into(), memory_ms, now);
        let (count, evidence) = since_change(&samples, &rule.durations);
        let has_changed = evidence > CHANGE_EVIDENCE;
        let (newer, older) = samples.split_at(if has_changed { count } else { samples.len() });
        let elsewhere = self.best_other(rule).unwrap_or(usual);
        let mut fit = Fit::of((newer, has_changed), &rule.durations, elsewhere, &before);
        // A young rule has seen only its short requests end.
        let is_settled = self.created.age_ms(now) > 20.0 * usual;
        fit.is_undecided = is_settled
            && count > 0
            && !has_changed
            && !has_common_cause(fit.level, elsewhere, usual);
        if let Some(last) = older.first().filter(|_| has_common_cause(fit.level, elsewhere, usual))
        {
            // The change will soon be usual. With the older samples, it would then look like a queue.
            self.history.forgotten.advance(now - Duration::from_secs_f64(last.age_ms / 1e3));
        }
        if self.may_be_fastest(&fit, usual) {
            self.backoff_ms.store(0.0);
        }
        self.fit.store(Arc::new(fit));
        fit
    }

    /// Whether its samples suggest that it is faster than usual by more than its distance.
    fn may_be_fastest(&self, fit: &Fit, usual: f64) -> bool {
        fit.samples > 0 && TOLERANCE * fit.mean + f64::from(self.location.net) < usual
    }

    /// Adds a service time to those of its rule, which shall be the times of the best place.
    pub(crate) fn sample_for_rule(&self, service_ms: f64, rule: &RulePlaces, now: Moment) {
        let Fit { level, is_undecided, .. } = **self.fit.load();
        let weight = match self.best_other(rule) {
            Some(other) if has_common_cause(level, other, rule.durations.mean()) => 6,
            Some(other) if level > TOLERANCE * other => 0,
            // A rule with few samples would take a change for usual before it was proven.
            _ => usize::from(!is_undecided),
        };
        (0..weight).for_each(|_| rule.durations.add(service_ms, now));
    }

    /// The lowest level among the measured places that it competes with.
    fn best_other(&self, rule: &RulePlaces) -> Option<f64> {
        let (places, own) = (rule.places.load(), self.location);
        let others = places.iter().filter(|it| it.location != own && it.location.set == own.set);
        let fits = others.map(|other| other.fit.load()).filter(|fit| fit.samples >= FEW_SAMPLES);
        fits.map(|fit| fit.level).min_by(f64::total_cmp)
    }

    /// The place has recovered, so the requests up to the one that began then say nothing about it.
    pub(crate) fn forget(&self, begun: Moment) {
        self.history.forgotten.store(begun);
        self.fitted.store(Moment::START);
    }
}

/// Whether the best places are all slow, as with a slow database, so that their times become the usual ones.
fn has_common_cause(level: f64, elsewhere: f64, usual: f64) -> bool {
    level.min(elsewhere) > TOLERANCE * usual
}

/// A target that is nearer than this share of a place's round trip, less `NEARER_MS`, starts a new
/// place. A place could otherwise span twice the distance that counts as nearby.
const NEARER_SHARE: f32 = 0.85;
const NEARER_MS: f32 = 3.0;
