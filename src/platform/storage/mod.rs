//! Users' text files, files that only their owner can read, and the creation and format check of
//! stores.
//!
//! `node/disk/` and `orchestrator/store.rs` define what the stores of nodes and orchestrators
//! contain.

pub mod creation;
pub mod deferred;
pub mod format;
pub mod journal;
pub mod private_file;
pub mod text_file;
