//! Access control: authentication, protection and rate limits.

mod approvals;
pub(super) mod auth_proxy;
mod auth_service;
mod claim_items;
mod client_certificates;
mod clients;
mod connection_auth;
mod host_headers;
mod identity_headers;
mod identity_keys;
mod passwords;
mod protection;
mod rate_limits;
mod remembered_tokens;
mod spellings;
mod tenants;
