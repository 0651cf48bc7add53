//! The measurements of a target that a node reports to peers and operators.
//!
//! The values are not decayed. They carry their age, so that the receiver can discount them.

use std::time::Duration;

use tradewind_model::reports::latency::{LatencyInfoRow, LatencySource};

use super::prior::{FULL_WEIGHT_SAMPLES, HALF_LIFE_SECONDS};

/// The raw measurements of one target.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Readings {
    /// The moving average of the time to the response head.
    pub latency_ms: f64,
    /// The network round trip.
    pub net_ms: f64,
    /// The service time, which is the latency without the round trip.
    pub svc_ms: f64,
    /// The share of failed requests when it was last updated.
    pub err: f64,
    /// The number of samples in the average.
    pub samples: u64,
    /// The time since the last sample.
    pub age: Duration,
    /// Whether the values were measured by this node or imported from peers.
    pub source: LatencySource,
}

impl Readings {
    /// How reliable the measurements are, from 0 to 1. Confidence grows with the first 16 samples,
    /// and halves with every 10 seconds of age.
    pub(crate) fn confidence(&self) -> f64 {
        let coverage = self.samples.min(FULL_WEIGHT_SAMPLES) as f64 / FULL_WEIGHT_SAMPLES as f64;
        let freshness = (-self.age.as_secs_f64() / HALF_LIFE_SECONDS).exp2();
        coverage * freshness
    }

    /// Converts the measurements into a row of the node's latency report.
    pub fn row(&self, target: String) -> LatencyInfoRow {
        LatencyInfoRow {
            target,
            latency_ms: self.latency_ms,
            net_ms: self.net_ms,
            svc_ms: self.svc_ms,
            err: self.err,
            confidence: self.confidence(),
            samples: self.samples,
            age_ms: u64::try_from(self.age.as_millis()).unwrap_or(u64::MAX),
            source: self.source,
        }
    }
}
