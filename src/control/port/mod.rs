//! What all control ports share: a node's peer port, an orchestrator's gRPC port and its HTTP port.
//!
//! `connections` accepts and bounds connections, `access` checks a request's head before its body
//! is read, `bodies` bounds the memory of bodies, `token` compares the cluster's token,
//! `tokens_in_use` knows those that somebody should replace, `signature` proves that a node has one, `session` that a
//! person had it, `problem` makes the error documents, `exposition` serves metrics, `own_address` says
//! where others reach a port, `page` is the dashboard, `tls_files` reloads certificates, and
//! `background` starts tasks.
//! Each port has its own endpoints.

pub mod access;
pub mod background;
pub mod bodies;
pub mod caller;
pub mod connections;
pub mod erased_arc;
pub mod event_stream;
pub mod explain;
pub mod exposition;
pub mod host_rights;
pub mod lasting;
pub mod openapi;
pub mod own_address;
pub mod page;
pub mod problem;
pub mod purge_endpoint;
pub mod purge_rights;
mod session;
pub mod signature;
pub mod tls_files;
pub mod token;
mod tokens_in_use;
