//! The certificates that orchestrators order for the fleet, at this node.

pub(super) mod demanded_names;
pub(super) mod fleet;
