//! Requests from this node to other nodes. `peer_server` is the answering side.
//!
//! `client` sends the requests, including the engine's digests and pulls, and `bytes` counts their
//! size. A node without a certificate uses `seed_client` instead. `names` resolves the host names
//! of configured peers.
//!
//! Background tasks fetch from neighbours what the engine does not manage: latency estimates
//! (`priors`), rate limit usage (`bucket_levels`), relays (`relay_hints`) and cache parents
//! (`parent_list`). `purge_progress` visits the whole fleet to confirm a purge.

pub(super) mod bucket_levels;
pub(super) mod bytes;
pub(super) mod client;
pub(super) mod names;
pub(super) mod parent_list;
pub(super) mod priors;
pub(super) mod purge_progress;
pub(super) mod relay_hints;
pub(super) mod seed_client;
