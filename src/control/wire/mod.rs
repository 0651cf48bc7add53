//! Converts the messages of nodes, orchestrators and commands to model types and back.

pub mod peer;
pub mod purges;
pub mod rules;
pub mod stream;

pub mod admin_proto;
pub mod certificate_proto;
pub mod commit_note;
pub(crate) mod delta_parts;
mod fleet_balance;
mod fleet_cache;
pub mod fleet_document;
mod fleet_figures;
pub mod fleet_inventory;
mod fleet_pools;
pub mod fleet_protection;
pub mod fleet_proto;
mod fleet_refusals;
pub mod groups_proto;
pub mod grpc_status;
pub mod ledger_proto;
pub mod log_proto;
pub mod node_reports_proto;
pub mod problem_document;
pub mod readiness_document;
pub mod sync_source;

#[cfg(any(test, fuzzing))]
pub mod fuzzing;
