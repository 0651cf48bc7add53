//! The engines of a node and of an orchestrator: deterministic state machines.
//!
//! No IO, no clock, no tasks; randomness is seeded. The shells (`node`, `orchestrator`, the
//! simulator) feed inputs and carry out effects.

#![warn(missing_docs)]

pub mod cache_figures;
pub mod config;
pub mod port;
pub mod times;

mod node_engine;
pub use node_engine::Engine;

pub mod adoption;
pub mod auth_problems;
pub mod certificate_states;
pub mod clocks;
pub mod colleagues;
pub mod commits;
pub mod credentials;
pub mod expiry;
pub mod fence;
pub mod filed;
pub mod fleet_certificates;
pub mod fleet_traffic;
pub mod followers;
pub mod groups;
pub mod known_heads;
pub mod level_problems;
pub mod log_copy;
pub mod log_entry;
pub mod merge;
pub mod node_state;
pub mod overview;
pub mod problems;
pub mod propagation;
pub mod protection;
pub mod purges;
pub mod readiness;
pub mod recovery;
pub mod refusal_problems;
pub mod refusals;
pub mod refused_clients;
pub mod relay_problems;
pub mod relay_regions;
pub mod relay_states;
pub mod relay_warnings;
pub mod relays;
pub mod releases;
pub mod rollout;
pub mod sync_sources;
pub mod traffic_problems;
pub mod uploads;
pub mod usage;
pub mod usage_delay;
pub mod write;
pub mod write_error;
pub mod write_memory;

mod adopted_memory;
mod former_names;
mod next_command;
mod unmerged;
