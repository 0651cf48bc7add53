//! Requests and serves the certificates that orchestrators obtain for the fleet.

pub(super) mod demanded_names;
pub(super) mod fleet;
