//! Detects that the newest samples of a locality differ from the usual service times of their rule.

use super::durations::{Durations, TOLERANCE};
use super::history::LatencySample;

/// What the newest samples of a locality show.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Change {
    None,
    Suspected,
    /// The service times changed this many samples ago.
    Proven(usize),
}

impl Change {
    pub(super) fn find(newest_first: &[LatencySample], rule: &Durations) -> Change {
        let (count, evidence) = log_rank(newest_first, rule);
        if evidence > CHANGE_EVIDENCE {
            Change::Proven(count)
        } else if rule.has_few_samples()
            && let Some(count) = slow_run(newest_first, rule.samples())
        {
            Change::Proven(count)
        } else if count > 0 {
            Change::Suspected
        } else {
            Change::None
        }
    }

    /// The samples that describe the locality as it is now.
    pub(super) fn window(self, newest_first: &[LatencySample]) -> &[LatencySample] {
        match self {
            Change::Proven(count) => &newest_first[..count],
            Change::None | Change::Suspected => newest_first,
        }
    }
}

/// Finds the run of newest samples that differs most from the rule's service times. Returns its
/// length and its log-likelihood ratio, or zeros if no ratio exceeds `HINT_EVIDENCE`.
///
/// This is a one-sample log-rank test. It holds for any distribution, so a rule's usual mix of slow
/// and fast requests is not mistaken for a change. It also accepts lower bounds, so a few
/// unanswered requests can reveal a change.
fn log_rank(newest_first: &[LatencySample], rule: &Durations) -> (usize, f64) {
    let hazard = rule.hazard();
    let mut ended = 0.0;
    let mut expected = 0.0;
    let mut strongest = HINT_EVIDENCE;
    let mut found = (0, 0.0);

    for (count, sample) in (1..).zip(newest_first) {
        ended += f64::from(sample.is_exact);
        expected += hazard(sample.ms);
        let gap = expected - ended;

        // Test a cheap upper bound of the log-likelihood ratio first, which avoids most logarithms.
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

/// Finds a run of newest samples that are nearly the only slow ones, and returns its length.
///
/// The log-rank test misses this in a rule with few samples, whose usual times soon include the slow
/// ones. This test computes the exact chance that the slowest samples all come last, which also holds
/// for any distribution. It is repeated for each sample, so the chance must be below 1/n² with n
/// samples. The false alarms of all repetitions then add up to a small number.
fn slow_run(newest_first: &[LatencySample], samples_of_rule: u32) -> Option<usize> {
    let ended = || (1..).zip(newest_first).filter(|(_, sample)| sample.is_exact);
    let total = ended().count();
    let mut least_chance = f64::from(samples_of_rule).max(total as f64).powi(-2);
    let mut fastest_ms = f64::INFINITY;
    let mut found = None;

    for (run, (count, sample)) in (1..total).zip(ended()) {
        fastest_ms = fastest_ms.min(sample.ms);
        let slow = ended().filter(|(_, it)| TOLERANCE * it.ms >= fastest_ms).count();
        if 2 * (slow - run) > total - run {
            // The run is no slower than most of the older samples.
            break;
        }

        let chance: f64 = (0..run).map(|at| (slow - at) as f64 / (total - at) as f64).product();
        if chance < least_chance {
            (least_chance, found) = (chance, Some(count));
        }
    }
    found
}

/// The log-likelihood ratio that hints at a change of a locality's service times.
const HINT_EVIDENCE: f64 = 3.0;
/// The log-likelihood ratio that proves a change of a locality's service times.
const CHANGE_EVIDENCE: f64 = 7.5;
