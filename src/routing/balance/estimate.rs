//! What a request is expected to take at a place. Times are in milliseconds.
//!
//! `distance` has the round trip, and `durations` the service times of a rule. A `place` keeps a
//! `history` of its requests, and makes a `fit` of them. `cost` adds these up, with the `errors`.

use std::time::Duration;

mod cost;
pub(super) mod distance;
pub(crate) mod durations;
pub(super) mod errors;
pub(super) mod fit;
pub(super) mod history;
pub(crate) mod path_times;
pub(super) mod place;
pub(crate) mod shared;
pub(crate) mod silence;

pub use self::cost::Cost;
pub(super) use self::cost::Estimate;

/// A target without a sample, and without a peer's report, for this long is unknown again.
pub const TTL: Duration = Duration::from_secs(600);
/// Shortest latency that is counted, in milliseconds.
pub(super) const MIN_MS: f64 = 0.01;
/// Longest latency that is counted, in milliseconds.
pub(super) const MAX_MS: f64 = 600_000.0;
