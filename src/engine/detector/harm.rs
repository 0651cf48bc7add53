//! How much an incident has cost so far.

use std::time::Duration;

use tradewind_model::moment::Moment;

/// The number and the time span of the bad requests of an incident.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Harm {
    /// The number of bad requests.
    pub requests: f64,
    /// The number of seconds with at least one bad request.
    pub active_seconds: u32,
    /// The time from the first bad request to the last.
    pub duration: Duration,
    /// When the last bad request was reported.
    pub last: Moment,
    /// Whether a single client has sent the bad requests, and nothing suggests that other clients
    /// would fail too.
    pub is_of_one_client: bool,
}
