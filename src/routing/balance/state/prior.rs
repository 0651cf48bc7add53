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

use crate::balance::estimate::{MAX_MS, MIN_MS, TTL};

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
    let mut total = 0.0;
    let (mut svc, mut err, mut same_zone) = (0.0, 0.0, 0.0);
    let mut zone_weight = 0.0;
    let mut bound: f64 = 0.0;
    let mut freshest = TTL;
    for report in reports {
        let Some(row) = usable(report.row) else { continue };
        let rtt = report.rtt.as_secs_f64() * 1e3;
        let enough = f64::from(u32::try_from(report.row.samples.min(16)).unwrap_or(16));
        let weight = enough * (-row.age.as_secs_f64() / 10.0).exp2() / (1.0 + rtt / 50.0);
        if !weight.is_finite() || weight <= 0.0 {
            continue;
        }
        total += weight;
        svc += weight * row.svc_ms;
        err += weight * row.err;
        freshest = freshest.min(row.age);
        if rtt < SAME_ZONE_MS {
            zone_weight += weight;
            same_zone += weight * row.net_ms;
        } else {
            bound = bound.max((row.net_ms - rtt).abs());
        }
    }
    if total <= 0.0 {
        return None;
    }
    let net = if zone_weight > 0.0 { same_zone / zone_weight } else { bound };
    Some(Prior {
        net_ms: net.clamp(MIN_MS, MAX_PRIOR_MS),
        svc_ms: (svc / total).clamp(MIN_MS, MAX_PRIOR_MS),
        err: (err / total).clamp(0.0, 0.5),
        age: freshest,
    })
}

/// Validates one peer's report and clamps its values. Returns `None` if it is invalid or has
/// expired.
fn usable(row: &LatencyInfoRow) -> Option<Prior> {
    let sane = |x: f64| x.is_finite() && (0.0..=MAX_MS).contains(&x);
    let fits = sane(row.net_ms) && sane(row.svc_ms) && row.err.is_finite() && row.samples > 0;
    let age = Duration::from_millis(row.age_ms);
    (fits && age < TTL).then(|| Prior {
        net_ms: row.net_ms.clamp(MIN_MS, MAX_PRIOR_MS),
        svc_ms: row.svc_ms.clamp(MIN_MS, MAX_PRIOR_MS),
        err: row.err.clamp(0.0, 0.5),
        age,
    })
}

/// A peer that is nearer than this is assumed to have the same round trips as this node.
const SAME_ZONE_MS: f64 = 3.0;
/// The upper limit for the round trip and the service time of a prior.
const MAX_PRIOR_MS: f64 = 60_000.0;
