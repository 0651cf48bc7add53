//! Keeps the rules of one prefix equal to what a Docker daemon runs or a Kubernetes cluster
//! declares.
//!
//! A client of both sides, and no part of a node: without it the rules stay as they are.

pub(crate) mod api;
pub(crate) mod disk;
pub(crate) mod docker;
pub(crate) mod heartbeats;
pub(crate) mod kubernetes;
pub(crate) mod node_writer;
pub(crate) mod predecessors;
pub(crate) mod prefix;

mod connection;
mod exec_plugin;
mod fallbacks;
mod former_prefixes;
mod health;
mod inherited;
mod refusals;
mod releases;
mod stored_input;
mod target_options;

#[cfg(test)]
#[path = "tests/earlier_rules.rs"]
mod earlier_rule_tests;
