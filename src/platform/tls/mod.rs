//! Certificates, keys and TLS configurations.
//!
//! - `pem`, `der` and `x509` read the formats.
//! - `files` finds certificate files, `file_watch` detects their changes, and `certified_key` pairs
//!   a chain with its key.
//! - `client` and `server` build the configurations, and `key_shares` chooses the keys that a
//!   client offers first.
//! - `verifier` and `pinned` check servers against the configured certificates.
//! - `certificate_request` asks clients for a certificate, which `client_certificates`, `version1`
//!   and `fingerprints` check.
//! - `store` and `on_demand` hold the certificates of traffic ports.
//! - `upload` checks the certificates that are sent to an orchestrator.

pub mod certificate_request;
pub mod certified_key;
pub mod client;
pub mod client_certificates;
pub mod client_files;
pub mod der;
mod distinguished_name;
pub mod file_watch;
pub mod files;
pub mod fingerprints;
mod key_shares;
mod name_constraints;
pub mod on_demand;
pub mod pem;
mod pinned;
mod roots;
pub mod server;
pub mod store;
mod unverified;
pub mod upload;
pub mod verifier;
mod version1;
pub mod x509;
