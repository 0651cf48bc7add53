//! Tests a silent target, and compares it with the other paths and targets that its requests could
//! use. `balancer::evidence` decides when a comparison probe is needed, and what follows from the
//! result.
//!
//! Begin with `comparison`. Tests are neither attempts nor latency samples, so a target that passes
//! a test remains suspect.

mod alternatives;
mod comparison;
pub(super) mod connections;
pub(super) mod relayed;
mod tester;

pub(crate) use self::tester::{TestQuestion, Tester};
