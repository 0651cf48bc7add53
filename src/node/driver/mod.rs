//! Connects the deterministic engine to the network, the disk and the route table.
//!
//! Begin with `task`, whose loop passes inputs to the engine and carries out its effects. It uses
//! `follow` for the stream to an orchestrator, `control_clients` for other requests, and `purges`
//! for the cache. `follow_report` decides when to log that the node has no stream.

pub(super) mod control_clients;
pub(super) mod follow;
pub(super) mod follow_report;
pub(super) mod purges;
pub(super) mod task;
