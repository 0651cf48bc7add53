//! Tests a silent target, and compares it with the other ways that its requests have.
//! `routing::evidence` says when that is needed, and what follows from it.
//!
//! Begin with `comparison`. Tests are neither attempts nor latency samples, so a passed one ends no suspicion.

mod alternatives;
mod comparison;
pub(super) mod connections;
pub(super) mod relayed;
mod tester;

pub(crate) use self::tester::{Question, Tester};
