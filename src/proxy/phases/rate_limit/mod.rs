//! Rate limits: the phase, the decision, the buckets that it counts in, and the record of refusals.

mod buckets;
mod check;
pub mod limiter;
mod refusals;

pub(crate) use check::{count, quota};
