//! The store that several orchestrators share: a log in etcd.
//!
//! - `address` parses the address of the store.
//! - `client` sends requests to etcd, with the token from `authentication`.
//! - `log` appends and reads entries, in transactions built from `operations`.
//! - `position` checks that an entry continues a history.
//! - `base` keeps the snapshot that replaces old entries.
//! - `membership` registers the running orchestrators.
//!
//! This module does not interpret the entries.

pub mod address;
mod authentication;
pub(super) mod base;
mod client;
pub(super) mod log;
mod membership;
mod operations;
mod position;
