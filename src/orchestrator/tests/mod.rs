//! Claims about an orchestrator over real sockets: each starts its own, at free ports.

mod cluster;
mod fixtures;

mod controllers;
mod crashing;
mod crowds;
mod failing_disk;
mod following;
mod formats;
mod groups;
mod hosts;
mod joining;
mod mending;
mod named_ports;
mod offline_admin;
mod pools;
mod ports;
mod protection;
mod rollouts;
mod sharing;
mod side_effects;
mod tokens;
mod unsafe_rules;
mod writing;
