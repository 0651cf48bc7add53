//! Rate limits: the phase, and the buckets that it counts in.

mod check;
pub(crate) mod limiter;

pub(crate) use check::count;
