//! The messages between nodes and orchestrators, apart from their encoding.
//!
//! [`follow`] has the stream of a node, and [`digest`] what nodes send each other. [`exchange`] lists
//! the complete messages of both.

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
