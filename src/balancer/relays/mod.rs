//! Which relays and parents a node knows, whether they work, and when a detour is worth taking.
//!
//! `monitor/relays.rs` chooses those that an orchestrator announces.

pub mod detours;
pub mod directory;
pub mod health;
pub mod parent_health;
