//! Rate limits: `check` is the phase, `limiter` decides with the algorithm in `gcra`, `buckets`
//! holds the state, `open_requests` enforces `inFlight`, and `refusals` counts refused requests.

mod buckets;
mod check;
pub mod gcra;
pub mod limiter;
mod open_requests;
mod refusals;

pub(crate) use check::{count, count_identity, quota, report_queue_refusal};
