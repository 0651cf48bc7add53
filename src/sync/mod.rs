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

mod api_tls;
mod exec_plugin;
mod fallbacks;
mod health;
mod held_rules;
mod refusals;
mod releases;
