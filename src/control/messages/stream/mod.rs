//! The messages of the stream between a node and an orchestrator.

pub mod estimates_proto;
pub mod follow_proto;
pub mod orchestrator_url;
pub mod traffic_proto;
pub mod usage_proto;
