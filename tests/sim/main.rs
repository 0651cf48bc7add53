//! Seeded simulations that run the real decision logic in virtual time.

#![allow(unreachable_pub, reason = "modules of one test binary share freely")]
#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]
#![allow(clippy::large_enum_variant, reason = "events of a simulation live briefly")]

mod fleet;
mod latency;
mod parents;
mod rate_limits;
mod recovery;
mod refusals;
mod rollouts;
mod verdicts;
