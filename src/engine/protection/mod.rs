//! What the control plane decides about rules and sites that protect their hosts.
//!
//! Everything here works on outlines of rules, which `wire` reads from their bytes. Whether a
//! request is let in is decided in `proxy`.

pub mod auth_services;
pub mod older_jwt;
pub mod older_nodes;
pub mod order;
pub mod scope;
pub mod warnings;

pub mod host_index;
pub(super) mod prerequisites;

#[cfg(test)]
mod tests;
