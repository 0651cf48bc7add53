//! The messages between nodes and orchestrators, apart from their encoding.
//!
//! [`follow`] describes the stream between a node and its orchestrator, and [`digest`] the gossip
//! between nodes. [`exchange`] lists the top-level messages of streams and pulls.

pub mod digest;
pub mod exchange;
pub mod follow;
pub mod group;
pub mod peer;
pub mod report_details;

pub mod purge;
pub mod purge_batch;
pub mod required_purges;

pub mod acme;
pub mod grpc_timeout;
pub mod relay;
pub mod sync_source;
