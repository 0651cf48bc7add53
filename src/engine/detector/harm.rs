//! How much an incident has cost so far.

use std::time::Duration;

use tradewind_model::moment::Moment;

/// The requests that have gone wrong.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Harm {
    /// How many there were.
    pub requests: f64,
    /// The number of seconds that had any.
    pub active_seconds: u32,
    /// The time from the first of them to the last.
    pub duration: Duration,
    /// When the last one was reported.
    pub last: Moment,
    /// Whether one client has sent them, and nothing suggests that others would fail too.
    pub is_of_one_client: bool,
}
