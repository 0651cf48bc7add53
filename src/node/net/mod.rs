//! The address that a node announces, and those at which it may contact its peers.

pub(super) mod address_policy;
pub(super) mod announced_address;
