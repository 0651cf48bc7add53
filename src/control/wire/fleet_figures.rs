//! How the fleet document writes its numbers.

/// Requests per second.
#[allow(clippy::cast_precision_loss, reason = "counts far below 2^53")]
pub(super) fn rate(count: u64, seconds: f64) -> f64 {
    rounded(count as f64 / seconds.max(0.1), 100.0)
}

/// Without digits that say nothing.
pub(super) fn rounded(value: f64, parts: f64) -> f64 {
    (value * parts).round() / parts
}
