//! What all control ports share: a node's peer port, an orchestrator's gRPC port and its HTTP port.
//!
//! `connections` accepts and bounds connections, `access` checks a request's head before its body
//! is read, `bodies` bounds the memory of bodies, `token` compares the cluster's token,
//! `tokens_in_use` knows those that somebody should replace, `signature` proves that a node has one, `session` that a
//! person had it, `problem` makes the error documents, `exposition` serves metrics, `own_address` says
//! where others reach a port, `page` is the page for people, `described_request` reads what `explain`
//! asks about, `background` starts tasks. Each port has its own endpoints.

pub(crate) mod access;
pub(crate) mod background;
pub(crate) mod bodies;
pub(crate) mod caller;
pub(crate) mod connections;
pub(crate) mod described_request;
pub(crate) mod explanation;
pub(crate) mod exposition;
pub(crate) mod host_rights;
pub(crate) mod lasting;
pub(crate) mod own_address;
pub(crate) mod page;
pub(crate) mod problem;
pub(crate) mod purge_endpoint;
pub(crate) mod purge_rights;
mod session;
pub(crate) mod signature;
pub(crate) mod token;
mod tokens_in_use;
