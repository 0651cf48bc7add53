//! Derives the initial latency estimate of a target, its prior, from the measurements of peers.
//!
//! The service time and the error rate are properties of the target, so the peers' values are
//! averaged. A report weighs more if it has many samples, is recent, and comes from a near peer.
//!
//! The round trip depends on where a node is. Peers in the same zone have about the same round trip
//! as this node, so their values are averaged. Other peers yield only a lower bound: if a peer is
//! 80 ms from this node and 5 ms from the target, the target is at least 75 ms away.
//!
//! A wrong report does little harm. Its values are validated and clamped, four local samples
//! outweigh it, and it never ejects a target.

use std::time::Duration;

use tradewind_model::reports::latency::LatencyInfoRow;

use crate::estimate::{MAX_MS, MIN_MS, TTL};

/// The initial estimate for a target that this node has not measured.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Prior {
    /// The network round trip.
    pub net_ms: f64,
    /// The service time, which is the latency without the round trip.
    pub svc_ms: f64,
    /// The share of requests that fail, at most 0.5.
    pub err: f64,
    /// The age of the newest report that was used.
    pub age: Duration,
}

/// What one peer reports about one target.
#[derive(Clone, Copy, Debug)]
pub struct PeerReport<'a> {
    /// The peer's measurements of the target.
    pub row: &'a LatencyInfoRow,
    /// The round trip from this node to the peer.
    pub rtt: Duration,
}

/// Combines the reports of peers about one target into a prior. Returns `None` if no report is
/// usable.
pub fn triangulate(reports: &[PeerReport<'_>]) -> Option<Prior> {
    let mut svc_ms = WeightedMean::default();
    let mut error_share = WeightedMean::default();
    let mut same_zone_net_ms = WeightedMean::default();
    let mut min_net_ms: f64 = 0.0;
    let mut age = TTL;

    // Add up the valid reports by weight.
    for report in reports {
        let Some(reported) = validate_report(report.row) else { continue };
        let peer_rtt_ms = report.rtt.as_secs_f64() * 1e3;
        let weight = report_weight(report.row.samples, reported.age, peer_rtt_ms);
        if !weight.is_finite() || weight <= 0.0 {
            continue;
        }

        svc_ms.add(reported.svc_ms, weight);
        error_share.add(reported.err, weight);
        age = age.min(reported.age);

        if peer_rtt_ms < SAME_ZONE_MS {
            same_zone_net_ms.add(reported.net_ms, weight);
        } else {
            // By the triangle inequality, the target is at least this far from this node.
            min_net_ms = min_net_ms.max((reported.net_ms - peer_rtt_ms).abs());
        }
    }

    // Prefer the round trip of peers in the same zone to the lower bound from other peers.
    let net_ms = same_zone_net_ms.mean().unwrap_or(min_net_ms);
    Some(Prior {
        net_ms: net_ms.clamp(MIN_MS, MAX_PRIOR_MS),
        svc_ms: svc_ms.mean()?.clamp(MIN_MS, MAX_PRIOR_MS),
        err: error_share.mean()?.clamp(0.0, MAX_ERROR_SHARE),
        age,
    })
}

/// The weight of a report grows with its samples, and falls with its age and the peer's distance.
fn report_weight(samples: u64, age: Duration, peer_rtt_ms: f64) -> f64 {
    let samples = samples.min(FULL_WEIGHT_SAMPLES) as f64;
    let freshness = (-age.as_secs_f64() / HALF_LIFE_SECONDS).exp2();
    samples * freshness / (1.0 + peer_rtt_ms / HALF_WEIGHT_RTT_MS)
}

/// Validates one peer's report and clamps its values. Returns `None` if it is invalid or has
/// expired.
fn validate_report(row: &LatencyInfoRow) -> Option<Prior> {
    let is_time = |ms: f64| ms.is_finite() && (0.0..=MAX_MS).contains(&ms);
    let is_valid =
        is_time(row.net_ms) && is_time(row.svc_ms) && row.err.is_finite() && row.samples > 0;
    let age = Duration::from_millis(row.age_ms);
    if !is_valid || age >= TTL {
        return None;
    }

    Some(Prior {
        net_ms: row.net_ms.clamp(MIN_MS, MAX_PRIOR_MS),
        svc_ms: row.svc_ms.clamp(MIN_MS, MAX_PRIOR_MS),
        err: row.err.clamp(0.0, MAX_ERROR_SHARE),
        age,
    })
}

#[derive(Default)]
struct WeightedMean {
    sum: f64,
    weight: f64,
}

impl WeightedMean {
    fn add(&mut self, value: f64, weight: f64) {
        self.sum += weight * value;
        self.weight += weight;
    }

    fn mean(&self) -> Option<f64> {
        (self.weight > 0.0).then(|| self.sum / self.weight)
    }
}

/// A peer that is nearer than this is assumed to have the same round trips as this node.
const SAME_ZONE_MS: f64 = 3.0;
/// The upper limit for the round trip and the service time of a prior.
const MAX_PRIOR_MS: f64 = 60_000.0;
const MAX_ERROR_SHARE: f64 = 0.5;
/// A report gains no further weight beyond this many samples.
pub(super) const FULL_WEIGHT_SAMPLES: u64 = 16;
/// The weight of a report halves each time that it ages by this much.
pub(super) const HALF_LIFE_SECONDS: f64 = 10.0;
/// The report of a peer at this distance has half the weight of an adjacent peer's report.
const HALF_WEIGHT_RTT_MS: f64 = 50.0;
