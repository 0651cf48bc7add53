//! Converts Traefik's durations.

use std::time::Duration;

use tradewind_rules::syntax::quantity::show_duration;

/// Converts a duration into the notation of rules, which has no fractions. A bare number means
/// seconds.
pub(crate) fn duration(text: &str) -> String {
    let digits = text.bytes().take_while(|byte| byte.is_ascii_digit() || *byte == b'.').count();
    let (number, unit) = text.split_at(digits);
    match (number.parse::<f64>(), unit) {
        (Ok(seconds), "") => whole_seconds(seconds),
        (Ok(seconds), "s") if number.contains('.') || number.len() > 5 => whole_seconds(seconds),
        _ => text.to_owned(),
    }
}

fn whole_seconds(seconds: f64) -> String {
    let time = Duration::try_from_secs_f64(seconds).unwrap_or_default();
    show_duration(time)
}
