//! Decides whether requests queue at a locality's targets, and remembers the evidence.

use super::history::LatencySample;

/// What a locality's current and earlier windows of samples show about a queue.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Queue {
    proven_slope: f64,
    /// The `evidence` of the current window, and its decaying sum over earlier windows.
    evidence: f64,
    earlier_evidence: f64,
}

impl Queue {
    /// Takes the current window of samples, and returns whether they show a queue.
    pub(super) fn test<'a>(
        &mut self,
        samples: impl Iterator<Item = &'a LatencySample>,
        watched_ms: f64,
        median: f64,
    ) -> bool {
        let evidence = evidence(samples, watched_ms, median);
        self.evidence = if evidence.is_finite() { evidence } else { 0.0 };
        self.evidence + self.earlier_evidence > REQUIRED_EVIDENCE
    }

    /// Records a statistically significant slope. A steeper one from before is kept, because the
    /// samples stop showing a queue once requests avoid it.
    pub(super) fn prove(&mut self, slope: f64) {
        self.proven_slope = self.proven_slope.max(slope);
    }

    /// The time that each further request at a target is proven to add.
    pub(super) fn proven_slope(&self) -> f64 {
        self.proven_slope
    }

    /// Ages what is known by so many `windows` of samples.
    ///
    /// A proof decays in a third of a window, because new samples can repeat it. Evidence adds up over
    /// about three windows: a real queue shows in each of them, while chance cancels out.
    pub(super) fn age(&mut self, windows: f64) {
        self.proven_slope *= (-3.0 * windows).exp();
        let weight = -(-windows / 3.0).exp_m1();
        self.earlier_evidence += weight * (3.0 * self.evidence - self.earlier_evidence);
    }
}

/// Measures how strongly service times rise with load, in standard errors.
///
/// The slope of the regression alone does not prove a queue, which would delay every request. A few
/// slow requests at high loads also tilt the line, and so do recent requests of which only the
/// short ones have ended.
///
/// This test therefore gives long times little weight. It also caps them at `watched_ms`, the time
/// for which every sample was observed.
fn evidence<'a>(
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

/// The evidence that shows a queue. It is high because the test is repeated many times a second, and
/// a false proof lasts.
const REQUIRED_EVIDENCE: f64 = 3.5;
