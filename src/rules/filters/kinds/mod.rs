//! The filters that rules can have, a file for each, and what several of them share.

pub(super) mod access;
pub mod access_log;
pub(super) mod basic_auth;
pub(super) mod cache;
pub(super) mod client_certificate;
pub mod client_headers;
pub(super) mod compression;
pub(super) mod cors;
pub(super) mod errors;
pub(super) mod forward_auth;
pub(super) mod jwt;
pub mod passthrough;
pub(super) mod rate_limit;
pub(super) mod redirect;
pub(super) mod request_headers;
pub(super) mod response_headers;
pub mod rewrite;
pub(super) mod target_tls;

pub(crate) mod authorities;
pub mod hash_cost;
pub(super) mod header_edits;
pub mod passwords;
mod url_templates;
