//! The decisions of nodes and orchestrators, as deterministic state machines.
//!
//! The crate has no IO, clock or tasks, and its randomness is seeded. The node, the orchestrator
//! and the simulator pass in what happened and when, and carry out the results.
//!
//! Begin with [`Engine`], which keeps the rules of one node current and has an example. For an
//! orchestrator, begin with [`commits::sequencer::Commits`], which turns writes into history.
//!
//! | module | subject |
//! |---|---|
//! | [`config`], [`port`], [`times`] | The settings, the inputs and effects, and the timers of an [`Engine`]. |
//! | [`commits`], [`merge`] | How writes become history, and how two histories become one. |
//! | [`protection`] | The checks of writes that change who may reach a host. |
//! | [`rollout`] | Whether a new version of a rule advances to more nodes. |
//! | [`purges`], [`relays`] | How cache purges reach every node, and which relays a node uses. |
//! | [`fleet`], [`traffic`], [`refusals`] | The states of nodes, and the sums of their reports. |
//! | [`fault_locations`] | Where the bad requests of a rule are. |
//! | [`problems`] | What needs attention, as [findings](fleet::problem::Finding) for `tradewind check`. |
//!
//! This crate is internal and may change in any release.

#![warn(missing_docs)]

pub mod config;
pub mod port;
pub mod times;

mod detector;
mod node;
pub use node::Engine;

pub mod commits;
pub mod fault_locations;
pub mod fleet;
pub mod merge;
pub mod problems;
pub mod protection;
pub mod purges;
pub mod refusals;
pub mod relays;
pub mod rollout;
pub mod traffic;
