//! Converts bytes to model types and back: the only layer that names generated types.

pub(crate) mod peer;
pub(crate) mod purges;
pub(crate) mod rules;
pub(crate) mod stream;

pub(crate) mod admin_proto;
pub(crate) mod certificate_proto;
pub(crate) mod commit_note;
pub(crate) mod delta_parts;
mod fleet_balance;
mod fleet_cache;
pub(crate) mod fleet_document;
mod fleet_figures;
pub(crate) mod fleet_inventory;
mod fleet_pools;
pub(crate) mod fleet_protection;
pub(crate) mod fleet_proto;
mod fleet_refusals;
pub(crate) mod groups_proto;
pub(crate) mod grpc_health;
pub(crate) mod grpc_status;
pub(crate) mod ledger_proto;
pub(crate) mod log_proto;
pub(crate) mod node_reports_proto;
pub(crate) mod otlp_proto;
pub(crate) mod problem_document;
pub(crate) mod readiness_document;
pub(crate) mod sync_source;

pub mod error;
pub(crate) mod field;
pub(crate) mod file_text;
pub(crate) mod invisible;
mod message;

#[cfg(test)]
#[path = "tests/any_rule.rs"]
mod any_rule;
#[cfg(any(test, fuzzing))]
pub mod fuzzing;
#[cfg(test)]
#[path = "tests/manual_examples.rs"]
mod manual_examples;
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
