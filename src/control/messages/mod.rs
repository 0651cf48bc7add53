//! Converts the messages of nodes, orchestrators and commands to model types and back.

pub mod fleet;
pub mod peer;
pub mod purges;
pub mod rules;
pub mod stream;

pub mod admin_proto;
pub mod certificate_proto;
pub mod commit_note;
pub(crate) mod delta_parts;
pub mod groups_proto;
pub mod grpc_status;
pub mod ledger_proto;
pub mod log_proto;
pub mod node_reports_proto;
pub mod not_stored;
pub mod paging;
pub mod problem_document;
pub mod sync_source;
pub mod token_proto;

#[cfg(any(test, fuzzing))]
pub mod fuzzing;
