//! How long a place takes: a line through the times of its last requests, by the load at their targets.
//!
//! A slow place has a high line, and an overloaded one a steep line. Without evidence the line is flat at
//! the mean of the rule. Times are service times in ms.

use super::durations::{Durations, TOLERANCE};
use super::history::Sample;

/// The line of one place.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Fit {
    pub(crate) samples: usize,
    /// Their mean time, and how much of it is believed: the time at their mean `load`.
    pub(super) mean: f64,
    pub(crate) level: f64,
    load: f64,
    /// What each further request at the target adds, and how much of that is beyond doubt.
    slope: f64,
    pub(super) proven_slope: f64,
    /// The line ends here at the lower loads, for which there are no samples.
    floor: f64,
    /// Most requests are slow, so a response within this time would show a recovery. Otherwise 0.
    pub(crate) refuted_below: f64,
    /// Whether there are hints at a change, but no proof.
    pub(super) is_undecided: bool,
}

impl Fit {
    /// Fits the samples since a change, or all of them. `elsewhere` is the level of the best other
    /// place, and `before` the last fit.
    pub(super) fn of(
        (samples, has_changed): (&[Sample], bool),
        rule: &Durations,
        elsewhere: f64,
        before: &Fit,
    ) -> Fit {
        let (usual, median) = (rule.mean(), rule.profile.load().median());
        // Of the youngest requests, only the short ones have ended.
        let watched_ms = usual.max(before.level);
        let is_old = |it: &Sample| it.age_ms >= watched_ms;
        let evidence = queue_evidence(samples.iter().filter(|it| is_old(it)), watched_ms, median);
        let counts_all = has_changed && !rule.has_long_polls();
        let counts = |it: &Sample| counts_all || it.ms < it.age_ms && !rule.is_long_poll(it.ms);
        let mut samples: Vec<_> = samples.iter().filter(|it| is_old(it) && counts(it)).collect();
        if samples.is_empty() {
            return Fit::default();
        }
        let (count, mut means) = (samples.len() as f64, [0.0; 5]);
        for Sample { ms, load, .. } in &samples {
            let terms = [*ms, *load, ms * ms, load * load, ms * load];
            means.iter_mut().zip(terms).for_each(|(mean, term)| *mean += term / count);
        }
        let [mean, load, squared, load_squared, product] = means;
        let mut quantile = |share: f64| {
            samples
                .select_nth_unstable_by((share * count) as usize, |a, b| a.ms.total_cmp(&b.ms))
                .1
                .ms
        };
        // After a change, the median tells its size long before rare reports let the mean do so.
        let (ratio, errors) =
            if has_changed { (quantile(0.5) / median, 1.0) } else { (1.0, DOUBTED_ERRORS) };
        let refuted_below = if ratio > 2.0 { quantile(0.25) / 2.0 } else { 0.0 };
        // Few samples, or a low mean, may just lack the long requests that the rule is known to have.
        let noise = (squared - mean * mean
            + rule.variance() * (FEW_SAMPLES as f64 / 2.0 / count).min(1.0))
            / count;
        let lacking = if mean < ratio * usual {
            ratio.min(5.0).powi(2) * rule.variance() / count
        } else {
            0.0
        };
        let level = believe(ratio * usual, mean, errors * errors * (noise + lacking));

        let spread = (load_squared - load * load).max(f32::EPSILON.into());
        let slope = |assumed, errors: f64| {
            believe(assumed, (product - mean * load) / spread, errors * errors * noise / spread)
        };
        // Once requests avoid a queue, no samples show it, so its slope is remembered.
        let proven = if evidence > QUEUE_EVIDENCE[usize::from(has_changed)] {
            slope(0.0, PROVEN_ERRORS)
        } else {
            0.0
        };
        let proven_slope = proven.min(level / load).max(before.proven_slope);
        // Until other loads show otherwise, its load is why it is slower than another place.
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

    /// The time of a request beside so many others at its target.
    pub(crate) fn time(&self, others: u32) -> f64 {
        (self.level + self.slope * (f64::from(others) + 1.0 - self.load)).max(self.floor)
    }

    /// What that request adds to those behind it. Without this, near targets would fill up until they
    /// are no better than far ones.
    pub(crate) fn delay_of_others(&self, others: u32) -> f64 {
        let proven = self.proven_slope / self.slope.max(f64::MIN_POSITIVE);
        (self.time(others) - self.time(0)) * QUEUE_SURCHARGE * (0.25 + proven)
    }
}

/// How many of the newest samples differ most from the rule's times, and the evidence for that if it
/// is a hint at least.
///
/// This is a one-sample log-rank test. It holds for any distribution, so reports among pages are no
/// evidence, and it can use lower bounds, so a few requests without a response are.
pub(super) fn since_change(newest_first: &[Sample], rule: &Durations) -> (usize, f64) {
    let hazard = rule.hazard();
    let (mut ended, mut expected, mut strongest, mut found) = (0.0, 0.0, HINT_EVIDENCE, (0, 0.0));
    for (count, sample) in (1..).zip(newest_first) {
        ended += f64::from(sample.is_exact);
        expected += hazard(sample.ms);
        let gap = expected - ended;
        // This bound on the log-likelihood ratio saves most logarithms.
        if gap * gap / 2.0 > strongest * expected.min(ended) {
            let evidence = gap + ended * (ended.max(1.0) / expected).ln();
            if evidence > strongest {
                (strongest, found) = (evidence, (count, evidence));
            }
        }
    }
    found
}

/// By how many standard errors requests take longer at higher loads, if long ones weigh little and count
/// only as far as all were watched. A queue delays every request. The line through the times is also
/// tilted by a few reports at high loads, and by young requests of which only the short ones have ended.
fn queue_evidence<'a>(
    samples: impl Iterator<Item = &'a Sample>,
    watched_ms: f64,
    median: f64,
) -> f64 {
    let mut sums = [0.0; 6];
    for Sample { ms, load, .. } in samples {
        let rank = 1.0 - median / (ms.min(watched_ms) + median);
        let terms = [1.0, rank, *load, rank * rank, load * load, rank * load];
        sums.iter_mut().zip(terms).for_each(|(sum, term)| *sum += term);
    }
    let [_, rank, load, rank_squared, load_squared, product] = sums.map(|sum| sum / sums[0]);
    let variances = (rank_squared - rank * rank) * (load_squared - load * load);
    (product - rank * load) * (sums[0] / variances.max(f64::EPSILON)).sqrt()
}

/// Moves an assumption towards a measurement, as far as the squared difference exceeds this noise.
fn believe(assumed: f64, measured: f64, noise: f64) -> f64 {
    let gap = measured - assumed;
    // Rounding can make the noise of equal times negative.
    if gap * gap > noise.max(0.0) { measured - noise.max(0.0) / gap } else { assumed }
}

/// The log-likelihood ratios that hint at a change, and that show it.
const HINT_EVIDENCE: f64 = 3.0;
pub(super) const CHANGE_EVIDENCE: f64 = 7.5;
/// The standard errors within which a measurement changes nothing, and those that prove a queue.
const DOUBTED_ERRORS: f64 = 2.0;
const PROVEN_ERRORS: f64 = 2.5;
/// The same for `queue_evidence`: of all samples, and of those since a change, which were picked for being slow.
const QUEUE_EVIDENCE: [f64; 2] = [1.0, 1.5];
/// How much a wait adds to others, if the queue is proven. A quarter of that is added in any case.
pub(crate) const QUEUE_SURCHARGE: f64 = 4.0;
/// With fewer samples, a place says little about itself.
pub(crate) const FEW_SAMPLES: usize = 8;
