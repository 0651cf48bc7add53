//! How the fleet document writes its numbers.

use std::collections::BTreeMap;
use std::time::Duration;

use tradewind_model::reports::latencies::Latencies;
use tradewind_model::reports::traffic::{Requests, share};
use tradewind_model::reports::tunnels::Tunnels;

use super::document::traffic::{PassedConnections, TrafficStats};
use super::facts::FleetFacts;

/// The minimum number of failures for an entry to be highlighted as failing.
const MIN_FAILURES: u64 = 6;
const FAILING_SHARE: f64 = 0.01;

/// Computes the stats for the answered and abandoned requests of a window of `seconds`. The refused
/// and rejected shares are left unset.
pub(super) fn stats(
    requests: Requests,
    abandoned: u64,
    latencies: &Latencies,
    seconds: f64,
) -> TrafficStats {
    let all = requests.answered.saturating_add(abandoned);
    let part = |count| rounded_share(count, all);

    TrafficStats {
        traffic_unknown: false,
        requests_per_second: Some(rate(all, seconds)),
        failed_share: (all > 0).then(|| part(requests.failed)),
        failing: is_failing(requests.failed, all),
        abandoned_share: (abandoned > 0).then(|| part(abandoned)),
        refused_share: None,
        rejected_share: None,
        p50_ms: quantile_ms(latencies, 0.5),
        p99_ms: quantile_ms(latencies, 0.99),
    }
}

/// Sums the passthrough connections of the listed rules by `key`, which is their rule or their
/// target.
pub(super) fn connections<'a, K: Ord>(
    facts: &FleetFacts<'a>,
    key: impl Fn(&'a Tunnels) -> K,
) -> BTreeMap<K, PassedConnections> {
    let mut sums: BTreeMap<K, PassedConnections> = BTreeMap::new();
    let all = facts.traffic.tunnels(facts.now);
    for (tunnels, window) in all.filter(|(it, _)| facts.rules.contains_key(&it.rule)) {
        let sum = sums.entry(key(tunnels)).or_default();
        sum.open += tunnels.open;
        sum.received_bytes_per_second += rate(tunnels.received, window.as_secs_f64()).round();
        sum.sent_bytes_per_second += rate(tunnels.sent, window.as_secs_f64()).round();
    }
    sums
}

pub(super) fn is_failing(failed: u64, all: u64) -> bool {
    failed >= MIN_FAILURES && share(failed, all) >= FAILING_SHARE
}

/// Returns `count / all`, rounded and capped at 1.
///
/// `count` can exceed `all`, because a stream may fail in a later window than the one in which its
/// request was counted.
pub(super) fn rounded_share(count: u64, all: u64) -> f64 {
    rounded(share(count, all).min(1.0), 1e5)
}

pub(super) fn quantile_ms(latencies: &Latencies, quantile: f64) -> Option<f64> {
    latencies.quantile(quantile).map(|ms| rounded(ms, 10.0))
}

pub(super) fn rounded_ms(time: Duration) -> f64 {
    rounded(time.as_secs_f64() * 1e3, 10.0)
}

/// Requests per second.
#[allow(clippy::cast_precision_loss, reason = "counts far below 2^53")]
pub(super) fn rate(count: u64, seconds: f64) -> f64 {
    rounded(count as f64 / seconds.max(0.1), 100.0)
}

/// Rounds `value` to a multiple of `1 / parts`.
pub(super) fn rounded(value: f64, parts: f64) -> f64 {
    (value * parts).round() / parts
}
