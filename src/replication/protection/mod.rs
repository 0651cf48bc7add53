//! What the control plane decides about rules and sites that protect their hosts.
//!
//! Everything here works on outlines, the parts of rules that the control plane reads. `rules`
//! extracts them from the rules' bytes. Whether a request is let in is decided in `proxy`.

pub mod auth_services;
pub mod loss;
pub mod order;
pub mod scope;

pub mod host_index;
pub(super) mod prerequisites;

#[cfg(test)]
mod tests;
