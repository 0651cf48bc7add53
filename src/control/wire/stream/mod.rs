//! The messages of the stream between a node and an orchestrator.

mod cache_traffic_proto;
mod fitting;
pub mod follow_proto;
pub(crate) mod follow_words;
pub mod orchestrator_url;
mod outcome_proto;
mod refusal_proto;
pub(crate) mod relay_nodes;
pub mod report_details;
pub mod traffic_proto;
pub mod usage_proto;

mod file_certificates_proto;
