//! Estimates how long a request will take at a locality. Times are in milliseconds.
//!
//! Latency has two parts: the network round trip (`net`), and the service time (`svc`) that the
//! target needs to respond.
//!
//! - `distance` measures the round trip to a target.
//! - `durations` holds the distribution of a rule's service times.
//! - `locality` keeps a `history` of recent requests, from which `fit` predicts the service time.
//!   After a `change`, it uses only the newer ones. `queue` tests whether load explains them.
//! - `slowness` compares the speed of a target with that of the others in its locality.
//! - `earned` decides for how long an avoided locality is explored.
//! - `errors` tracks the recent error rate.
//! - `cost` combines these values into the number by which localities are compared.

use std::time::Duration;

mod change;
mod cost;
pub(super) mod distance;
pub(crate) mod durations;
pub(super) mod earned;
pub(super) mod errors;
pub(super) mod fit;
pub(super) mod history;
pub(super) mod locality;
pub(crate) mod path_times;
mod queue;
pub(crate) mod shared;
pub(crate) mod silence;
pub(crate) mod slowness;

pub use self::cost::Cost;
pub(super) use self::cost::Estimate;

/// How long the latency of a target stays valid after its last sample, whether measured here or
/// reported by a peer.
pub const TTL: Duration = Duration::from_mins(10);
/// The lower bound to which latency samples are clamped.
pub(super) const MIN_MS: f64 = 0.01;
/// The upper bound to which latency samples are clamped.
pub(super) const MAX_MS: f64 = 600_000.0;
