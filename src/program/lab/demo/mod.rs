//! `tradewind demo`: a whole fleet in one process, to try things on.
//!
//! An orchestrator, nine nodes in three regions, six targets, simulated distance between the
//! regions, and requests through every node. Everything but the distance is the real software.

pub(crate) mod arguments;
pub(crate) mod command;

mod certificates;
mod clients;
mod control;
mod fleet;
mod layout;
mod links;
mod load;
mod target;
