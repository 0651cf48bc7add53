//! What the nodes' reports mean: node states, traffic, problems and rollout decisions.
//!
//! The crate is deterministic, and has no IO, clock or tasks. Begin with [`fleet::followers`], which
//! holds each node's latest report, and [`problems`], which draws the conclusions.
//!
//! | module | subject |
//! |---|---|
//! | [`fleet`], [`traffic`], [`refusals`] | The states of nodes, and the sums of their reports. |
//! | [`fault_locations`] | Where the bad requests of a rule are. |
//! | [`problems`] | What needs attention, as [findings](fleet::problem::Finding) for `tradewind check`. |
//! | [`rollout`] | Whether a new version of a rule advances to more nodes. |
//! | [`protection_warnings`] | Which writes leave a host with less protection. |
//! | [`purge_progress`] | How many nodes have applied a purge. |
//! | [`relays`] | Which relays and parents each node is told about. |
//!
//! This crate is internal and may change in any release.

#![warn(missing_docs)]

mod detector;

pub mod fault_locations;
pub mod fleet;
pub mod problems;
pub mod protection_warnings;
pub mod purge_progress;
pub mod refusals;
pub mod relays;
pub mod rollout;
pub mod traffic;
