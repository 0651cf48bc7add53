//! Certificates, keys and TLS configurations, below everything that uses them.
//!
//! `pem`, `der` and `x509` read the formats, `files` finds certificate files, `file_watch` detects their
//! changes, and `certified_key` pairs a chain with its key. `client` and `server` build the
//! configurations, and `verifier` and `pinned` check servers against what the operator has configured.
//! `key_shares` chooses what a client offers first. `certificate_request` asks clients for a
//! certificate, and `client_certificates`, `version1` and `fingerprints` check it.
//! `store` and `on_demand` hold the certificates of traffic ports, and `upload` checks those that
//! are sent to an orchestrator.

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
