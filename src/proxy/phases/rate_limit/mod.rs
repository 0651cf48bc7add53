//! Rate limits: `check` is the phase, `limiter` decides with the algorithm in `gcra`, `buckets`
//! holds the state, and `refusals` counts refused requests.

mod buckets;
mod check;
pub mod gcra;
pub mod limiter;
mod refusals;

pub(crate) use check::{count, count_identity, quota};
