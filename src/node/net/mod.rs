//! Outgoing control connections, and the addresses that they may use.

pub(super) mod address_policy;
pub(super) mod announced_address;
mod any_address;
pub mod connect;
pub mod connection;
pub(super) mod observed;
