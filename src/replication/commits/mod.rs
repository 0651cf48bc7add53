//! How writes become history at an orchestrator, and how histories are shared and recovered.
//!
//! Begin with `sequencer`.

mod adopted_memory;
pub mod adoption;
pub mod fence;
pub mod history_entry;
pub mod known_heads;
pub mod log_copy;
pub mod log_entry;
pub mod recovery;
pub mod sequencer;
mod unmerged;
pub mod write;
pub mod write_error;
pub mod write_memory;
