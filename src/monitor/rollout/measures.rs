//! The shares of requests that a new version must not raise, and their tolerances.
//! docs/internals/detection.md has the same table.

use tradewind_model::reports::outcome_counts::{ObservedTraffic, Symptom};

use super::evidence::Fraction;

/// A share of all requests that must not rise.
pub(super) struct Measure {
    /// Counts the bad and the total requests in the first argument. The second argument is the
    /// baseline.
    pub(super) count: fn(&ObservedTraffic, &ObservedTraffic) -> Fraction,
    /// The measure's wording in messages.
    pub(super) what: &'static str,
    /// The tolerated absolute rise of the share.
    pub(super) more: f64,
    /// A further tolerated rise, relative to the baseline's share.
    relative: f64,
    /// The tolerated share if there is no baseline.
    pub(super) alone: Option<f64>,
}

impl Measure {
    pub(super) fn tolerated(&self, share: f64) -> f64 {
        share + self.more + self.relative * share * (1.0 - share)
    }
}

const fn measure(
    what: &'static str,
    (more, relative): (f64, f64),
    alone: Option<f64>,
    count: fn(&ObservedTraffic, &ObservedTraffic) -> Fraction,
) -> Measure {
    Measure { count, what, more, relative, alone }
}

/// The measures for the outcomes of requests.
pub(super) const ENDINGS: [Measure; 8] = [
    measure("requests failed", (0.01, 0.5), Some(0.05), |of, _| {
        (of.stats.requests.failed, of.stats.requests.answered)
    }),
    measure("responses were truncated", (0.01, 0.5), Some(0.05), |of, _| {
        responses(of, of.stats.responses.broken())
    }),
    measure("responses had a 4xx status", (0.05, 0.5), Some(0.5), |of, _| {
        responses(of, of.stats.responses.refused())
    }),
    measure("responses were redirects", (0.2, 0.0), None, |of, _| {
        responses(of, of.stats.responses.redirected())
    }),
    measure("responses were empty or nearly empty", (0.2, 0.0), None, |of, usual| {
        responses(of, of.stats.responses.small(&usual.stats.responses))
    }),
    measure("requests were cancelled", (0.05, 1.0), None, |of, _| with(of, Symptom::Cancelled)),
    measure(
        "requests got no response before the client disconnected",
        (0.02, 1.0),
        None,
        |of, _| with(of, Symptom::Abandoned),
    ),
    measure("requests got no response for 15 s or more", (0.02, 1.0), None, |of, _| {
        with(of, Symptom::AbandonedLate)
    }),
];

/// The measures for latency, each with the baseline's quantile that defines the usual latency.
pub(super) const LATENCIES: [(Measure, f64); 2] = [
    (measure("the median", (0.2, 0.0), None, |of, usual| slow(of, usual, 0.5)), 0.5),
    (measure("the 95th percentile", (0.05, 0.0), None, |of, usual| slow(of, usual, 0.95)), 0.95),
];

/// The measure for requests that the nodes refuse themselves.
pub(super) const REFUSALS: Measure =
    measure("requests were refused", (0.1, 0.0), None, |of, _| with(of, Symptom::Refused));

fn responses(of: &ObservedTraffic, part: u64) -> Fraction {
    (part, of.stats.responses.count())
}

fn with(of: &ObservedTraffic, symptom: Symptom) -> Fraction {
    (of.outcomes[symptom], of.outcomes.requests)
}

/// Counts the requests that took much longer than the baseline's `quantile`. The limit is rounded
/// up to a bucket boundary, so that both histograms are cut at the same place.
fn slow(of: &ObservedTraffic, usual: &ObservedTraffic, quantile: f64) -> Fraction {
    let expected = usual.stats.latencies.quantile(quantile).unwrap_or(f64::INFINITY);
    let limit = (expected * SLOW_FACTOR).max(expected + SLOWER_MS);
    (of.stats.latencies.above(limit), of.stats.latencies.count())
}

/// The factor by which a request must exceed the usual latency to be slow.
const SLOW_FACTOR: f64 = 2.0;
/// The minimum number of milliseconds by which a slow request exceeds the usual latency.
const SLOWER_MS: f64 = 2.0;
