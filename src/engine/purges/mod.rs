//! The purge logs: how purges are numbered, kept, and brought to every node.
//!
//! An `issuer` turns purges into signed batches of its own log. Every process keeps the recent batches
//! of all logs in `logs`. An orchestrator sends them to each node and colleague through a `cursor`, and
//! counts the nodes that have one in `progress`. A node compares its positions with its neighbours in
//! `peers`; `engine/node/purges.rs` ties its parts together, and `port` lists its inputs and effects.

pub mod cursor;
pub mod issuer;
pub mod logs;
pub mod port;
pub mod progress;

pub(super) mod peers;

#[cfg(test)]
mod tests;
