//! Orders certificates for the whole fleet.
//!
//! `reconciler` decides which name is due, and `attempt` obtains the certificate of one name. All
//! orchestrators of a cluster read and write the same records (`certificate_records.rs`), so that
//! only one of them orders a certificate at a time. Nodes answer the HTTP challenges, for which
//! they need no data about the individual order. `uploads` stores the certificates that were issued
//! elsewhere.

pub(super) mod names;
pub(super) mod permission;
pub(super) mod reconciler;
pub(super) mod replacement;
pub(super) mod uploads;
pub(super) mod writing;

mod account;
mod attempt;
mod authority_client;
mod credentials;
mod dns_hook;
mod failed;
mod issued;
mod key_change;
mod nonce;
mod order;
mod renewal_info;
mod revocation;
mod rule_hosts;
mod self_check;

#[cfg(test)]
pub(super) mod tests;
