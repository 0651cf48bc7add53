//! How much an incident has cost so far.

use std::time::Duration;

use tradewind_model::moment::Moment;

/// How long harm must last to be urgent. A shorter outage, such as a server restart, is over before
/// an operator could act.
pub(crate) const MIN_DURATION: Duration = Duration::from_secs(20);
/// Requests have stopped once this many average gaps have passed without one.
pub(crate) const MISSED_GAPS: u32 = 4;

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
    /// Whether the clients and paths that used to be served are unaffected, as when a crawler
    /// causes the bad requests.
    pub is_of_strays: bool,
}
