//! Certificates, keys and TLS configurations, below everything that uses them.
//!
//! `pem` and `x509` read the formats, `files` finds certificate files, `file_watch` detects their
//! changes, and `certified_key` pairs a chain with its key. `client` and `server` build the
//! configurations, and `verifier` and `pinned` check servers against what the operator has configured.
//! `sessions` is what a client remembers of servers.
//! `store` and `on_demand` hold the certificates of traffic ports, and `upload` checks those that
//! are sent to an orchestrator.

pub(crate) mod certified_key;
pub(crate) mod client;
pub(crate) mod file_watch;
pub(crate) mod files;
pub(crate) mod on_demand;
pub(crate) mod pem;
mod pinned;
pub(crate) mod server;
mod sessions;
pub(crate) mod store;
pub(crate) mod upload;
pub(crate) mod verifier;
pub(crate) mod x509;
