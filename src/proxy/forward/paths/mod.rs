//! Sends a request through another node: a relay, or a cache parent.

pub(super) mod by_parent;
pub(super) mod by_relay;
pub(crate) mod parent_choice;
pub(crate) mod parent_distances;
pub(super) mod path_watch;
