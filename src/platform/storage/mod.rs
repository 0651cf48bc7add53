//! Files that only their owner can read, and what the stores of nodes and orchestrators share: how
//! they are created, and the check of their format. What they hold is the matter of `node/disk/` and
//! `orchestrator/store.rs`.

pub mod creation;
pub mod deferred;
pub mod format;
pub mod journal;
pub mod private_file;
