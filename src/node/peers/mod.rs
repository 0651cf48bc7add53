//! Requests to other nodes, and the names of configured peers.

pub(super) mod bucket_levels;
pub(super) mod bytes;
pub(super) mod client;
pub(super) mod names;
pub(super) mod parent_list;
pub(super) mod priors;
pub(super) mod purge_progress;
pub(super) mod relay_hints;
pub(super) mod seed_client;
