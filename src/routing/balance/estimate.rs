//! What a request is expected to take at a place: the parts of the estimate, and how they add up.
//!
//! A request takes the round trip, which connections measure (`distance`), and a service time. That
//! is taken to be the same at all places, the median of the rule (`durations`), unless there is
//! evidence against it. So how long single requests take does not decide where others go.
//!
//! ```text
//! cost = round trip + median * max(price, stall) * queue + (1 s + 4 * median) * errors
//!
//! price   the place has been slower or faster than the rule's others for a while (`speed`)
//! stall   its last requests are overdue together (`recent`)
//! queue   its latency was seen to grow with the requests in progress at a target (`queueing`)
//! errors  the share of its requests that went wrong lately, beyond that of other places (`errors`)
//! ```
//!
//! Times are in milliseconds. Reasons: docs/internals/decisions/0004-target-selection.md.

use std::time::Duration;

mod cost;
pub(super) mod distance;
pub(crate) mod durations;
pub(super) mod errors;
pub(super) mod place;
mod queueing;
pub(super) mod recent;
pub(crate) mod shared;
mod speed;

pub use self::cost::Cost;
pub(super) use self::cost::Estimate;

/// A target without a sample, and without a peer's report, for this long is unknown again.
pub const TTL: Duration = Duration::from_secs(600);
/// Shortest latency that is counted, in milliseconds.
pub(super) const MIN_MS: f64 = 0.01;
/// Longest latency that is counted, in milliseconds.
pub(super) const MAX_MS: f64 = 600_000.0;
