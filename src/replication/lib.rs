//! How rules reach every node: commits, deltas, digests, pulls and neighbours.
//!
//! The crate consists of deterministic state machines. It has no IO, clock or tasks, and its
//! randomness is seeded. The node, the orchestrator and the simulator pass in what happened and
//! when, and carry out the results.
//!
//! Begin with [`Engine`], which keeps the rules of one node current and has an example. For an
//! orchestrator, begin with [`commits::sequencer::Commits`], which turns writes into history.
//!
//! | module | subject |
//! |---|---|
//! | [`config`], [`effects`], [`times`] | The settings, the inputs and effects, and the timers of an [`Engine`]. |
//! | [`commits`], [`merge`] | How writes become history, and how two histories become one. |
//! | [`protection`] | The order of changes that keeps hosts protected, and the scope of sites. |
//! | [`purges`] | How cache purges reach every node. |
//!
//! This crate is internal and may change in any release.

#![warn(missing_docs)]

pub mod config;
pub mod effects;
pub mod times;

mod node;
pub use node::Engine;

pub mod commits;
pub mod merge;
pub mod protection;
pub mod purges;
