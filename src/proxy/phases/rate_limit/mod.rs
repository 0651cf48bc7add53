//! Rate limits.

pub(in crate::proxy) mod check;
pub(crate) mod limiter;
