//! Predicts the service time of a place, by a linear regression of its recent service times on the
//! load of their targets.
//!
//! A slow place has a high line, and an overloaded place has a steep line. Without evidence, the
//! line is flat at the rule's mean. All times are service times in milliseconds.

use super::durations::{Durations, TOLERANCE};
use super::history::LatencySample;

/// The regression line of one place: its service time as a function of a target's load.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Fit {
    pub(crate) samples: usize,
    /// The measured mean of the samples' service times.
    pub(super) mean: f64,
    /// The service time at `load`. It is `mean`, moved towards the assumed time to discount noise.
    pub(crate) level: f64,
    /// The mean load of the samples.
    load: f64,
    /// The time that each further request at the target adds.
    slope: f64,
    /// The part of `slope` that is statistically significant.
    pub(super) proven_slope: f64,
    /// The lowest time that is predicted. It limits extrapolation to low loads, for which there are
    /// no samples.
    floor: f64,
    /// If the place has become slow, a response within this time shows that it has recovered.
    /// Otherwise the value is 0.
    pub(crate) refuted_below: f64,
    /// Whether the samples hint at a change of the service times, but do not prove it yet.
    pub(super) is_undecided: bool,
}

impl Fit {
    /// Fits a line to `samples`, which are only the samples since the change if the place
    /// `has_changed`.
    ///
    /// `elsewhere` is the level of the best other place, and `before` is the previous fit.
    pub(super) fn of(
        (samples, has_changed): (&[LatencySample], bool),
        rule: &Durations,
        elsewhere: f64,
        before: &Fit,
    ) -> Fit {
        let usual = rule.mean();
        let median = rule.profile.load().median();

        // Young requests are left out: only the short ones have ended, which would bias the fit.
        let watched_ms = usual.max(before.level);
        let is_old = |it: &LatencySample| it.age_ms >= watched_ms;
        let evidence = queue_evidence(samples.iter().filter(|it| is_old(it)), watched_ms, median);

        // Open requests and long polls are used only after a change, in a rule that normally has no
        // long polls.
        let counts_all = has_changed && !rule.has_long_polls();
        let counts =
            |it: &LatencySample| counts_all || it.ms < it.age_ms && !rule.is_long_poll(it.ms);
        let mut samples: Vec<_> = samples.iter().filter(|it| is_old(it) && counts(it)).collect();
        if samples.is_empty() {
            return Fit::default();
        }

        let count = samples.len() as f64;
        let [mean, load, squared, load_squared, product] = regression_means(&samples);

        let mut quantile = |share: f64| {
            let index = (share * count) as usize;
            let (_, sample, _) =
                samples.select_nth_unstable_by(index, |a, b| a.ms.total_cmp(&b.ms));
            sample.ms
        };

        // The median shows the size of a change much sooner than the mean, which depends on rare
        // slow requests.
        let ratio = if has_changed { quantile(0.5) / median } else { 1.0 };
        let errors = if has_changed { 1.0 } else { DOUBTED_ERRORS };
        let refuted_below = if ratio > 2.0 { quantile(0.25) / 2.0 } else { 0.0 };

        // A small sample, or one with a low mean, may just lack the long requests that the rule is
        // known to have. Both cases therefore add to the noise.
        let unseen_variance = rule.variance() * (FEW_SAMPLES as f64 / 2.0 / count).min(1.0);
        let noise = (squared - mean * mean + unseen_variance) / count;
        let lacking = if mean < ratio * usual {
            ratio.min(5.0).powi(2) * rule.variance() / count
        } else {
            0.0
        };
        let level = discount_noise(ratio * usual, mean, errors * errors * (noise + lacking));

        // The measured slope is the covariance of time and load, divided by the variance of the
        // load.
        let spread = (load_squared - load * load).max(f32::EPSILON.into());
        let slope = |assumed, errors: f64| {
            discount_noise(
                assumed,
                (product - mean * load) / spread,
                errors * errors * noise / spread,
            )
        };

        // Once requests avoid a queue, the samples no longer show it, so a proven slope is
        // remembered.
        let proven = if evidence > QUEUE_EVIDENCE[usize::from(has_changed)] {
            slope(0.0, PROVEN_ERRORS)
        } else {
            0.0
        };
        let proven_slope = proven.min(level / load).max(before.proven_slope);

        // Until samples at other loads show otherwise, load is assumed to be why this place is
        // slower than the best other place.
        let assumed = (level - TOLERANCE * elsewhere).max(0.0) / load;
        let slope = slope(assumed, DOUBTED_ERRORS).max(proven_slope);
        let floor = (level - slope * (2.0 * spread.sqrt()).min(load - 1.0)).clamp(0.0, elsewhere);

        let samples = samples.len();
        Fit {
            samples,
            mean,
            level,
            load,
            slope,
            proven_slope,
            floor,
            refuted_below,
            is_undecided: false,
        }
    }

    /// Predicts the service time of a request whose target already has `others` requests.
    pub(crate) fn time(&self, others: u32) -> f64 {
        (self.level + self.slope * (f64::from(others) + 1.0 - self.load)).max(self.floor)
    }

    /// The delay that one more request causes for the requests behind it. Without this surcharge,
    /// near targets would fill up until they are no better than far targets.
    pub(crate) fn delay_of_others(&self, others: u32) -> f64 {
        let proven = self.proven_slope / self.slope.max(f64::MIN_POSITIVE);
        (self.time(others) - self.time(0)) * QUEUE_SURCHARGE * (0.25 + proven)
    }
}

/// Returns the means of time, load, time squared, load squared, and time multiplied by load.
fn regression_means(samples: &[&LatencySample]) -> [f64; 5] {
    let count = samples.len() as f64;
    let mut means = [0.0; 5];
    for LatencySample { ms, load, .. } in samples {
        let terms = [*ms, *load, ms * ms, load * load, ms * load];
        for (mean, term) in means.iter_mut().zip(terms) {
            *mean += term / count;
        }
    }
    means
}

/// Finds the run of newest samples that differs most from the rule's service times. Returns its
/// length and its log-likelihood ratio, or zeros if no ratio exceeds `HINT_EVIDENCE`.
///
/// This is a one-sample log-rank test. It holds for any distribution, so a rule's usual mix of slow
/// and fast requests is not mistaken for a change. It also accepts lower bounds, so a few
/// unanswered requests can reveal a change.
pub(super) fn since_change(newest_first: &[LatencySample], rule: &Durations) -> (usize, f64) {
    let hazard = rule.hazard();
    let mut ended = 0.0;
    let mut expected = 0.0;
    let mut strongest = HINT_EVIDENCE;
    let mut found = (0, 0.0);

    for (count, sample) in (1..).zip(newest_first) {
        ended += f64::from(sample.is_exact);
        expected += hazard(sample.ms);
        let gap = expected - ended;

        // This bound on the log-likelihood ratio saves most logarithms.
        if gap * gap / 2.0 > strongest * expected.min(ended) {
            let evidence = gap + ended * (ended.max(1.0) / expected).ln();
            if evidence > strongest {
                strongest = evidence;
                found = (count, evidence);
            }
        }
    }

    found
}

/// Measures how strongly service times rise with load, in standard errors.
///
/// A queue delays every request. The regression line, however, is also tilted by a few slow
/// requests at high loads, and by young requests of which only the short ones have ended. This test
/// therefore gives long times little weight, and caps them at `watched_ms`, for which all samples
/// were observed.
fn queue_evidence<'a>(
    samples: impl Iterator<Item = &'a LatencySample>,
    watched_ms: f64,
    median: f64,
) -> f64 {
    let mut sums = [0.0; 6];
    for LatencySample { ms, load, .. } in samples {
        let rank = 1.0 - median / (ms.min(watched_ms) + median);
        let terms = [1.0, rank, *load, rank * rank, load * load, rank * load];
        for (sum, term) in sums.iter_mut().zip(terms) {
            *sum += term;
        }
    }

    let [_, rank, load, rank_squared, load_squared, product] = sums.map(|sum| sum / sums[0]);
    let variances = (rank_squared - rank * rank) * (load_squared - load * load);
    (product - rank * load) * (sums[0] / variances.max(f64::EPSILON)).sqrt()
}

/// Returns a value between `assumed` and `measured`. It stays at `assumed` while their squared
/// difference is within `noise`, and approaches `measured` as the difference grows.
fn discount_noise(assumed: f64, measured: f64, noise: f64) -> f64 {
    let gap = measured - assumed;
    // Rounding can make the noise of equal times negative.
    if gap * gap > noise.max(0.0) { measured - noise.max(0.0) / gap } else { assumed }
}

/// The log-likelihood ratio that hints at a change of a place's service times.
const HINT_EVIDENCE: f64 = 3.0;
/// The log-likelihood ratio that proves a change of a place's service times.
pub(super) const CHANGE_EVIDENCE: f64 = 7.5;
/// A measurement within this many standard errors of the assumption is ignored.
const DOUBTED_ERRORS: f64 = 2.0;
/// A slope must exceed this many standard errors to prove a queue.
const PROVEN_ERRORS: f64 = 2.5;
/// The thresholds for `queue_evidence`, without and with a change. The second is higher, because
/// the samples since a change were selected for being slow.
const QUEUE_EVIDENCE: [f64; 2] = [1.0, 1.5];
/// The delay that a request causes for others, as a multiple of its own wait in a proven queue. A
/// further quarter of this surcharge applies with or without proof.
pub(crate) const QUEUE_SURCHARGE: f64 = 4.0;
/// The fit of a place with fewer samples than this is unreliable.
pub(crate) const FEW_SAMPLES: usize = 8;
