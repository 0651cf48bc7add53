//! Keeps the rules of one prefix in sync with the containers of a Docker daemon, or with the
//! objects of a Kubernetes cluster.
//!
//! `sync` is a client of both the source and the fleet, and is not part of a node. While it is not
//! running, the rules stay as they are.
//!
//! This crate is internal and may change in any release.

pub mod api;
pub mod disk;
pub mod docker;
pub mod heartbeats;
pub mod kubernetes;
pub mod node_writer;
pub mod predecessors;
pub mod prefix;

mod connection;
mod exec_plugin;
mod fallbacks;
mod health;
mod inherited;
mod previous_prefixes;
mod refusals;
mod stored_input;

#[cfg(test)]
#[path = "tests/earlier_rules.rs"]
mod earlier_rule_tests;
