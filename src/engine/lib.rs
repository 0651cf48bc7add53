//! The engines of a node and of an orchestrator: deterministic state machines.
//!
//! No IO, no clock, no tasks; randomness is seeded. The shells (`node`, `orchestrator`, the
//! simulator) feed inputs and carry out effects.

#![warn(missing_docs)]

pub mod config;
pub mod port;
pub mod times;

mod detector;
mod node;
pub use node::Engine;

pub mod commits;
pub mod fleet;
pub mod merge;
pub mod problems;
pub mod protection;
pub mod purges;
pub mod refusals;
pub mod relays;
pub mod rollout;
pub mod traffic;

pub mod compat;
