//! Predicts the service time of a locality, by a linear regression of its recent service times on
//! the load of their targets.
//!
//! A slow locality has a high line, and an overloaded locality has a steep line. Without evidence,
//! the line is flat at the rule's mean. All times are service times in milliseconds.

use super::durations::{Durations, TOLERANCE};
use super::history::LatencySample;
use super::queue::Queue;

/// The regression line of one locality: its service time as a function of a target's load.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Fit {
    pub(crate) samples: usize,
    /// The highest mean service time that the samples' own variance makes plausible.
    pub(super) highest_mean: f64,
    /// The estimated service time at the mean `load`. As far as noise could explain the measured
    /// mean, this value stays at the time that is assumed from the rule's mean.
    pub(crate) level: f64,
    /// The median of the samples.
    pub(crate) median: f64,
    /// The mean load of the samples.
    load: f64,
    /// The time that each further request at the target adds.
    slope: f64,
    pub(super) queue: Queue,
    /// The lowest time that is predicted. It limits extrapolation to low loads, for which there are
    /// no samples.
    floor: f64,
    /// The service time below which a response shows that a slow locality has recovered. It is 0
    /// unless the locality has become slow.
    pub(crate) refuted_below: f64,
    /// Whether the samples hint at a change of the service times, but do not prove it yet.
    pub(super) is_undecided: bool,
}

impl Fit {
    /// Fits a line to `samples`. If the locality's service time `has_changed`, the caller passes
    /// only the samples since the change.
    ///
    /// `elsewhere` is the service time (`level`) of the best other locality, and `before` is the
    /// previous fit.
    pub(super) fn of(
        (samples, has_changed): (&[LatencySample], bool),
        rule: &Durations,
        elsewhere: f64,
        before: &Fit,
    ) -> Fit {
        let usual = rule.mean();
        let median = rule.profile.load().median();

        // Leave out recent requests. Only the short ones have ended, which would bias the fit.
        let watched_ms = usual.max(before.level);
        let is_old = |it: &LatencySample| it.age_ms >= watched_ms;
        let mut queue = before.queue;
        let ranks_rise = queue.test(samples.iter().filter(|it| is_old(it)), watched_ms, median);

        // Leave out open requests and long polls too. They are kept only after a change, in a rule
        // that normally has no long polls.
        let counts_all = has_changed && !rule.has_long_polls();
        let counts =
            |it: &LatencySample| counts_all || it.ms < it.age_ms && !rule.is_long_poll(it.ms);
        let mut samples: Vec<_> = samples.iter().filter(|it| is_old(it) && counts(it)).collect();
        if samples.is_empty() {
            return Fit { level: usual, ..Fit::default() };
        }

        let count = samples.len() as f64;
        let means @ [mean, load, squared, ..] = regression_means(&samples);

        let mut quantile = |share: f64| {
            let index = (share * count) as usize;
            let (_, sample, _) =
                samples.select_nth_unstable_by(index, |a, b| a.ms.total_cmp(&b.ms));
            sample.ms
        };

        // Estimate the size of a change from the median. The mean would show it much later, because
        // it depends on rare slow requests.
        let own_median = quantile(0.5);
        let ratio = if has_changed { own_median / median } else { 1.0 };
        let standard_errors = if has_changed { 1.0 } else { DOUBTED_ERRORS };

        // Estimate the level, discounting noise. Assume extra noise if the sample is small or its
        // mean is low, because it may just lack the long requests that the rule is known to have.
        let unseen_variance = rule.variance() * (FEW_SAMPLES as f64 / 2.0 / count).min(1.0);
        let noise = (squared - mean * mean + unseen_variance) / count;
        let lacking = if mean < ratio * usual {
            ratio.min(5.0).powi(2) * rule.variance() / count
        } else {
            0.0
        };
        let level = discount_noise(
            ratio * usual,
            mean,
            standard_errors * standard_errors * (noise + lacking),
        );

        // A few very slow samples raise the level without proving a change, and can be refuted too.
        let is_slow = own_median > 2.0 * median && (has_changed || level > usual);
        let refuted_below = if is_slow { quantile(0.25) / 2.0 } else { 0.0 };

        let tilt = Tilt::of(&samples, means, noise, ranks_rise);
        if tilt.has_queue {
            queue.prove(tilt.slope_from(0.0, PROVEN_ERRORS).min(level / load));
        }

        // Estimate the final slope. If this locality is slower than the best other locality, assume
        // that load is the cause, until samples at other loads show otherwise.
        let of_load = (level - TOLERANCE * elsewhere).max(0.0) / load;
        let slope = tilt.slope_from(of_load, DOUBTED_ERRORS).max(queue.proven_slope());
        let below_mean = (2.0 * tilt.spread.sqrt()).min(load - 1.0);
        let floor = (level - slope * below_mean).clamp(0.0, elsewhere);

        let samples = samples.len();
        Fit {
            samples,
            highest_mean: mean + DOUBTED_ERRORS * ((squared - mean * mean).max(0.0) / count).sqrt(),
            level,
            median: own_median,
            load,
            slope,
            queue,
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
        let proven = self.queue.proven_slope() / self.slope.max(f64::MIN_POSITIVE);
        (self.time(others) - self.time(0)) * QUEUE_SURCHARGE * (0.25 + proven)
    }
}

/// The measured slope of a fit: the covariance of time and load, divided by the variance of the load.
struct Tilt {
    measured: f64,
    noise: f64,
    /// The variance of the load.
    spread: f64,
    has_queue: bool,
}

impl Tilt {
    /// `means` are the `regression_means` of the samples, and `noise` is that of their mean time.
    fn of(samples: &[&LatencySample], means: [f64; 5], noise: f64, ranks_rise: bool) -> Tilt {
        let [mean, load, _, load_squared, product] = means;
        let spread = (load_squared - load * load).max(f32::EPSILON.into());
        let measured = (product - mean * load) / spread;

        // A few slow requests at unusual loads tilt the line. A queue must therefore stand out from
        // their noise, and show in the ranks too. Only then does the slope have the ordinary noise.
        let term = |it: &&LatencySample| ((it.ms - mean) * (it.load - load)).powi(2);
        let count = samples.len() as f64;
        let of_outliers = samples.iter().map(term).sum::<f64>() / (count * spread).powi(2);
        let has_queue = ranks_rise && measured > PROVEN_ERRORS * of_outliers.sqrt();
        let noise = (noise / spread).max(if has_queue { 0.0 } else { of_outliers });

        Tilt { measured, noise, spread, has_queue }
    }

    /// The slope, which stays at `assumed` as far as so many standard errors explain the difference.
    fn slope_from(&self, assumed: f64, standard_errors: f64) -> f64 {
        discount_noise(assumed, self.measured, standard_errors * standard_errors * self.noise)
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

/// Returns a value between `assumed` and `measured`. It stays at `assumed` while their squared
/// difference is within `noise`, and approaches `measured` as the difference grows.
fn discount_noise(assumed: f64, measured: f64, noise: f64) -> f64 {
    let gap = measured - assumed;
    // Clamp the noise at 0, because rounding can make it negative when all times are equal.
    if gap * gap > noise.max(0.0) { measured - noise.max(0.0) / gap } else { assumed }
}

/// The number of standard errors by which a measured level or slope must differ from the assumed
/// value to have any effect.
const DOUBTED_ERRORS: f64 = 2.0;
/// A slope must exceed this many standard errors to prove a queue.
const PROVEN_ERRORS: f64 = 2.5;
/// The delay that a request causes for others, as a multiple of its own wait in a queue. A quarter
/// of this factor always applies, and the whole factor is added once the queue is statistically
/// proven.
pub(crate) const QUEUE_SURCHARGE: f64 = 4.0;
/// The fit of a locality with fewer samples than this is unreliable.
pub(crate) const FEW_SAMPLES: usize = 8;
