//! Outgoing control connections, and the addresses that they may use.

pub(super) mod address_policy;
pub(super) mod announced_address;
mod any_address;
pub(crate) mod connect;
pub(super) mod observed;
mod revocable;
