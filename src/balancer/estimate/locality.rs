//! The latency and error statistics of one rule at one locality. A locality consists of the targets
//! of one set and region that are about equally far away.
//!
//! The statistics outlive individual targets. Each sample records the load of its own target, so
//! the samples stay valid when the number of targets changes.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use arc_swap::ArcSwap;
use tradewind_model::moment::Moment;
use tradewind_model::rule::sets::SetNumber;

use super::change::Change;
use super::distance::is_nearby;
use super::durations::{Durations, TOLERANCE, sample_interval_ms};
use super::earned::EarnedExplorations;
use super::errors::RecentErrors;
use super::fit::{FEW_SAMPLES, Fit};
use super::history::{LatencySample, LocalityHistory};
use super::shared::{DecayingCount, Float, SharedMoment};
use super::silence::{RequestSilence, Stall};
use crate::moves::Move;

/// What the latency policy knows about one rule.
#[derive(Debug, Default)]
pub(crate) struct LatencyState {
    /// The rule's localities, nearest first.
    pub(crate) localities: ArcSwap<Vec<Arc<Locality>>>,
    /// The service times to the end of the response.
    pub(crate) durations: Durations,
    pub(crate) stall: Stall,
    /// The last changes of the preferred locality that have not been reported yet.
    pub(crate) moves: Mutex<Vec<Move>>,
}

/// Where a target or a locality is.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct LocalityKey {
    pub(crate) set: Option<SetNumber>,
    /// A hash of the region's name; 0 without one.
    pub(crate) region: u32,
    /// Whether the targets are in the node's zone, if the rule has zones.
    pub(crate) is_own_zone: bool,
    /// The round trip in milliseconds. A locality keeps the round trip of its first target.
    pub(crate) net: f32,
}

/// The statistics of one rule at one locality.
#[derive(Debug, Default)]
pub(crate) struct Locality {
    pub(crate) location: LocalityKey,
    pub(crate) created: SharedMoment,
    /// When a choice last found a target in this locality.
    pub(crate) seen: SharedMoment,
    /// Whether the rule prefers this locality within its set, and when it last used it as such.
    pub(crate) is_preferred: AtomicBool,
    pub(crate) used: SharedMoment,
    pub(crate) requests: DecayingCount,
    pub(crate) history: LocalityHistory,
    pub(crate) silence: RequestSilence,
    fit: ArcSwap<Fit>,
    fitted: SharedMoment,
    pub(crate) failures: RecentErrors,
    pub(crate) refusals: RecentErrors,
    /// The start of the latest request that was answered within the usual time.
    pub(crate) worked: SharedMoment,
    /// The pause between explorations while the locality shows no sign of being better.
    pub(crate) backoff_ms: Float,
    pub(crate) earned: EarnedExplorations,
    /// Whether a deployment has replaced all targets that the last choice found here.
    pub(crate) has_only_new_targets: AtomicBool,
    /// For the locality of a group: until when a busy member's report that it is slow is valid, and
    /// the reported factor.
    pub(crate) reported_until: SharedMoment,
    pub(crate) reported_factor: Float,
}

impl LatencyState {
    /// The minimum time between two samples of a locality.
    pub(crate) fn interval_ms(&self) -> f64 {
        sample_interval_ms(self.durations.mean()).max(4.0)
    }
}

impl LocalityKey {
    /// Whether a target belongs to the locality at this location.
    pub(crate) fn includes(&self, target: &LocalityKey) -> bool {
        (self.set, self.region) == (target.set, target.region)
            && self.is_own_zone == target.is_own_zone
            && target.net >= NEARER_SHARE * self.net - NEARER_MS
            && is_nearby(target.net.into(), self.net.into())
    }
}

impl Locality {
    pub(crate) fn new(location: LocalityKey, now: Moment) -> Locality {
        let locality = Locality { location, ..Locality::default() };
        locality.created.store(now);
        locality.seen.store(now);
        locality
    }

    /// Returns the current regression line of the locality, based on the samples of the last
    /// `memory_ms`. The result is cached for two sample intervals.
    pub(crate) fn fit(&self, rule: &LatencyState, memory_ms: f64, now: Moment) -> Fit {
        // Reuse the previous fit if there are no samples, or if it is recent.
        let mut before = **self.fit.load();
        let elapsed_ms = self.fitted.age_ms(now);
        let usual = rule.durations.mean();
        let has_samples = self.history.newest.load() > Moment::START;
        if usual == 0.0 || !has_samples {
            return before;
        }

        let is_due = self.fitted.claim(2.0 * rule.interval_ms(), now);
        if !is_due {
            return before;
        }

        before.queue.age(elapsed_ms / memory_ms);

        // Collect the samples, looking further back if the locality may be the fastest. Proving
        // that takes many explorations, while too good an estimate is soon corrected.
        let memory_ms = memory_ms * if self.may_be_fastest(usual) { 3.0 } else { 1.0 };
        let mut samples = self.history.samples(self.location.net.into(), memory_ms, now);

        // Fit the line. If the service times have changed, use only the samples since the change.
        let elsewhere = self.best_other(rule).unwrap_or(usual);
        let fit_to = |samples: &[LatencySample]| {
            let change = Change::find(samples, &rule.durations);
            let window = (change.window(samples), matches!(change, Change::Proven(_)));
            (Fit::of(window, &rule.durations, elsewhere, &before), change)
        };
        let (mut fit, mut change) = fit_to(&samples);

        // In a group, a difference must remain without the member that contributes most to it.
        let difference = fit.level - usual;
        if let Some(member) = main_contributor(change.window(&samples), usual, difference) {
            samples.retain(|sample| sample.member != member);
            (fit, change) = fit_to(&samples);
            if (fit.level - usual) * difference < 0.0 {
                fit.level = usual;
            }
        }

        // Note a change that is hinted at but not proven. Ignore such hints in a new locality,
        // where only the short requests have ended so far.
        let is_settled = self.created.age_ms(now) > 20.0 * usual;
        fit.is_undecided = is_settled
            && change == Change::Suspected
            && !has_common_cause(fit.level, elsewhere, usual);

        if let Change::Proven(count) = change
            && let Some(last) = samples.get(count)
            && has_common_cause(fit.level, elsewhere, usual)
        {
            // All localities have slowed down, so discard the samples from before the change. The
            // new times will soon be the usual ones, and would look like a queue beside the older
            // samples.
            self.history.forgotten.advance(now - Duration::from_secs_f64(last.age_ms / 1e3));
        }

        self.fit.store(Arc::new(fit));
        fit
    }

    /// Whether the latest fit rests on any samples.
    pub(crate) fn has_samples(&self) -> bool {
        self.fit.load().samples > 0
    }

    /// How many times as long as usual the locality takes, if it is slow while another locality is
    /// not. That locality must have answered a request that began after `since`.
    pub(crate) fn proven_slowdown(&self, rule: &LatencyState, since: Moment) -> Option<f64> {
        let usual = rule.durations.mean();
        let factor = self.fit.load().level / usual;
        let is_proven = factor > TOLERANCE * TOLERANCE
            && self.best_other(rule)? <= TOLERANCE * usual
            && rule.localities.load().iter().any(|other| other.worked.load() > since);
        is_proven.then_some(factor)
    }

    /// Whether the locality's samples suggest that it beats the rule's mean by more than its round
    /// trip. Once they include the rule's rare slow requests, their mean is too uncertain for that.
    pub(crate) fn may_be_fastest(&self, usual: f64) -> bool {
        let fit = self.fit.load();
        fit.samples > 0 && TOLERANCE * fit.highest_mean + f64::from(self.location.net) < usual
    }

    /// Adds a service time to the rule's distribution, which should describe the best locality.
    ///
    /// While a long request is open, it makes its own locality look slow. It is therefore enough that
    /// it `began_as_usual`, if the rule is known to have such requests. Without them, the distribution
    /// would be too fast, and any locality in use would look slow.
    pub(crate) fn sample_for_rule(
        &self,
        service_ms: f64,
        began_as_usual: bool,
        rule: &LatencyState,
        now: Moment,
    ) {
        let is_known = || service_ms <= TOLERANCE * rule.durations.longest_known();
        if self.is_usual(rule) || began_as_usual && is_known() {
            rule.durations.add(service_ms, now);
        }
    }

    /// Whether a request that begins now `began_as_usual`. Only a young distribution needs this help.
    /// Later it would make real slowdowns look usual.
    pub(crate) fn begins_as_usual(&self, rule: &LatencyState, memory_ms: f64, now: Moment) -> bool {
        self.created.age_ms(now) < memory_ms && self.is_usual(rule)
    }

    /// Whether the locality's times are the rule's usual ones. Those of a clearly slower locality are
    /// not, unless all localities are slow.
    fn is_usual(&self, rule: &LatencyState) -> bool {
        let Fit { level, is_undecided, .. } = **self.fit.load();
        match self.best_other(rule) {
            Some(other) if has_common_cause(level, other, rule.durations.mean()) => true,
            Some(other) if level > TOLERANCE * other => false,
            // A rule with few samples must not accept new times as usual before the change is proven.
            _ => !is_undecided,
        }
    }

    /// The lowest `Fit::level` among the other localities of the same set that have enough samples.
    fn best_other(&self, rule: &LatencyState) -> Option<f64> {
        let localities = rule.localities.load();
        let own = self.location;

        let others =
            localities.iter().filter(|it| it.location != own && it.location.set == own.set);
        let fits = others.map(|other| other.fit.load()).filter(|fit| fit.samples >= FEW_SAMPLES);
        fits.map(|fit| fit.level).min_by(f64::total_cmp)
    }

    /// Discards the samples that began up to `begun`, because the locality has recovered.
    pub(crate) fn forget(&self, begun: Moment) {
        self.history.forgotten.store(begun);
        self.earned.forgive();
        self.fitted.store(Moment::START);
    }
}

/// Returns the member of a group whose samples add most to the `difference` between a locality's
/// level and the `usual` time. Returns `None` if there is no difference, or the samples are those
/// of one rule.
fn main_contributor(samples: &[LatencySample], usual: f64, difference: f64) -> Option<u16> {
    if difference == 0.0 || samples.first()?.member == 0 {
        return None;
    }

    let mut sums = BTreeMap::new();
    for sample in samples {
        *sums.entry(sample.member).or_insert(0.0) += (sample.ms - usual) * difference;
    }
    sums.into_iter().max_by(|a, b| a.1.total_cmp(&b.1)).map(|(member, _)| member)
}

/// Whether both this locality (`level`) and the best other locality (`elsewhere`) are slower than
/// usual, as with a slow shared database. Their times then become the usual ones.
fn has_common_cause(level: f64, elsewhere: f64, usual: f64) -> bool {
    level.min(elsewhere) > TOLERANCE * usual
}

/// A target starts a new locality if its round trip is below this share of the locality's, minus
/// `NEARER_MS`. A locality could otherwise span twice the distance that is considered nearby.
const NEARER_SHARE: f32 = 0.85;
const NEARER_MS: f32 = 3.0;
