//! The code shared by all control ports: a node's peer port, and an orchestrator's gRPC and HTTP
//! ports. Each port defines its own endpoints.
//!
//! - `connections` accepts and limits connections, and `tls_files` reloads certificates.
//! - `access` checks a request's head before the body is read.
//! - `bodies` limits the memory of request bodies, and `unread_body` discards a refused one.
//! - `token` verifies tokens, and `tokens_in_use` tracks the tokens that should be replaced.
//! - `signature` lets a node prove that it has the cluster token.
//! - `session` holds a person's login.
//! - `problem` builds error responses, and `exposition` serves metrics.
//! - `own_address` finds the address at which other machines reach a port.
//! - `page` is the dashboard.
//! - `background` spawns tasks.

pub mod access;
pub mod background;
pub mod bodies;
pub mod caller;
pub mod connections;
pub mod erased_arc;
pub mod event_stream;
pub mod explain;
pub mod exposition;
pub mod host_permissions;
pub mod openapi;
pub mod own_address;
pub mod page;
pub mod problem;
pub mod purge_endpoint;
pub mod purge_permissions;
pub mod revocable_body;
mod session;
pub mod signature;
pub mod tls_files;
pub mod token;
mod tokens_in_use;
mod unread_body;
