//! How the fleet document writes its numbers.

use tradewind_model::latencies::Latencies;
use tradewind_model::traffic::Requests;

use super::document::traffic::Figures;

/// The figures of the requests of `seconds`, without their refusals.
pub(super) fn figures(requests: Requests, latencies: &Latencies, seconds: f64) -> Figures {
    Figures {
        requests_per_second: Some(rate(requests.answered, seconds)),
        failed_share: (requests.answered > 0).then(|| rounded(requests.failed_share(), 1e5)),
        refused_share: None,
        p50_ms: quantile_ms(latencies, 0.5),
        p99_ms: quantile_ms(latencies, 0.99),
    }
}

pub(super) fn quantile_ms(latencies: &Latencies, quantile: f64) -> Option<f64> {
    latencies.quantile(quantile).map(|ms| rounded(ms, 10.0))
}

/// Requests per second.
#[allow(clippy::cast_precision_loss, reason = "counts far below 2^53")]
pub(super) fn rate(count: u64, seconds: f64) -> f64 {
    rounded(count as f64 / seconds.max(0.1), 100.0)
}

/// Without digits that say nothing.
pub(super) fn rounded(value: f64, parts: f64) -> f64 {
    (value * parts).round() / parts
}
