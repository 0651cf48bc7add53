//! Converts bytes to model types and back: the only layer that names generated types.

pub(crate) mod combined_settings;
pub(crate) mod counted;
pub(crate) mod file_text;
pub(crate) mod fleet_document;
pub(crate) mod included_files;
pub(crate) mod invisible;
pub(crate) mod other_proxies;
pub(crate) mod rule_document;
pub(crate) mod rule_json_schema;
pub(crate) mod rule_lines;
pub(crate) mod rule_schema;
pub(crate) mod rule_text;
pub(crate) mod rule_unknown;
mod rule_variables;
pub(crate) mod rule_warnings;
pub(crate) mod rules_by_id;
pub(crate) mod secrets;
pub(crate) mod yaml;

pub mod error;
pub(crate) mod field;
mod message;

pub(crate) mod admin_proto;
pub(crate) mod certificate_proto;
pub(crate) mod commit_note;
pub(crate) mod delta_parts;
pub(crate) mod fleet_proto;
pub(crate) mod follow_proto;
pub(crate) mod follow_words;
pub(crate) mod grpc_health;
pub(crate) mod grpc_status;
pub(crate) mod ledger_proto;
pub(crate) mod log_proto;
pub(crate) mod orchestrator_url;
pub(crate) mod otlp_proto;
pub(crate) mod pull;
pub(crate) mod relay_nodes;
pub(crate) mod relay_proto;
pub(crate) mod rollout_proto;
pub(crate) mod traffic_proto;
pub(crate) mod usage_proto;

pub(crate) mod peer_json;
pub(crate) mod problem_document;
pub(crate) mod write_proto;

#[cfg(test)]
#[path = "tests/any_rule.rs"]
mod any_rule;
#[cfg(any(test, fuzzing))]
pub mod fuzzing;
#[cfg(test)]
#[path = "tests/rule_hints.rs"]
mod rule_hints;
#[cfg(test)]
#[path = "tests/rules_manual.rs"]
mod rules_manual;
#[cfg(test)]
pub(crate) mod samples;

/// The generated protobuf messages and services of `proto/tradewind/v1`.
#[allow(missing_docs, unreachable_pub, clippy::all, clippy::pedantic)]
pub mod proto {
    tonic::include_proto!("tradewind.v1");

    /// Everything in `proto/`, for gRPC reflection.
    pub const DESCRIPTORS: &[u8] = crate::schema::descriptor::DESCRIPTORS;
}
