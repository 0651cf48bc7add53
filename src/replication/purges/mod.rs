//! The purge logs: how purges are numbered, kept, and brought to every node.
//!
//! - `issuer` turns purges into the signed batches of one log.
//! - `logs` holds the recent batches of all logs, in every process.
//! - `cursor` tracks what an orchestrator has sent to a node or another orchestrator.
//! - `peers` compares a node's positions with those of its neighbours.
//! - `effects` lists a node's inputs and effects, which `replication/node/purges.rs` handles.

pub mod cursor;
pub mod effects;
pub mod issuer;
pub mod logs;

pub(super) mod peers;

#[cfg(test)]
mod tests;
