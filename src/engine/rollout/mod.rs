//! Whether a new version of a rule goes on to more nodes, stays where it is, or is taken back.
//!
//! Pure: what nodes report and the time come from outside, and nothing is remembered between two
//! decisions, so that any orchestrator can make the next one. `figures` holds what nodes report,
//! `comparison` judges one rule by the statistics of `evidence`, `stages` knows who is next,
//! `decision` joins them.

pub mod comparison;
pub mod decision;
pub mod evidence;
pub mod figures;
mod measures;
pub mod stages;

#[cfg(test)]
#[path = "../tests/rollout.rs"]
mod tests;
