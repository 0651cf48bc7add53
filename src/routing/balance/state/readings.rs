//! What a node reports about a target: numbers as they were measured, and their age.
//!
//! Nothing is decayed here; the reader does that.

use std::time::Duration;

use tradewind_model::reports::latency::{LatencyInfoRow, LatencySource};

/// Raw numbers of one target.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Readings {
    /// Long-term mean of the time to the response head.
    pub latency_ms: f64,
    /// The part of it that is the wire.
    pub net_ms: f64,
    /// The part of it that is the target.
    pub svc_ms: f64,
    /// Error share as last written.
    pub err: f64,
    /// How many samples went in.
    pub samples: u64,
    /// Since the last one.
    pub age: Duration,
    /// Where they come from.
    pub source: LatencySource,
}

impl Readings {
    /// How far they can be relied on: enough samples, and fresh ones.
    pub fn confidence(&self) -> f64 {
        let enough = f64::from(u32::try_from(self.samples.min(16)).unwrap_or(16)) / 16.0;
        enough * (-self.age.as_secs_f64() / 10.0).exp2()
    }

    /// What is said of them to others.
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
