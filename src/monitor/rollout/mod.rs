//! Decides whether a new version of a rule advances to more nodes, waits, or is reverted.
//!
//! The functions are pure. Reports and the time are arguments, and no state is kept between
//! decisions, so any orchestrator can make the next one.
//!
//! `stats` holds the nodes' reports, `comparison` assesses one rule with the statistics of
//! `evidence`, `stages` chooses the next nodes, and `decision` combines the results.

pub mod comparison;
pub mod decision;
pub mod evidence;
mod measures;
pub mod stages;
pub mod stats;

#[cfg(test)]
#[path = "../tests/rollout.rs"]
mod tests;
