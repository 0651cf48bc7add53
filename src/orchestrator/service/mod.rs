//! The gRPC services. They send writes to the commit driver, and answer reads from the snapshot
//! that it publishes.

mod certified_names;
pub(crate) mod checked_write;
pub(super) mod control;
pub(super) mod fleet;
pub(super) mod follow;
mod group_identity;
pub(super) mod grpc_connection;
pub(super) mod identity;
pub(super) mod peer_orchestrator;
pub(super) mod permissions;
pub(super) mod port;
pub(super) mod problems;
pub(super) mod rollouts;
pub(super) mod rules;

mod adoption_checks;
mod authorize;
mod certificates;
mod node_reports;
mod purges;
mod revocation;
mod session;
pub(crate) mod status;
mod strict;
mod sync;
mod token_limits;
mod token_names;
mod tokens;
mod uploads;
mod write_trace;

/// The result of a gRPC method.
type Reply<T> = Result<tonic::Response<T>, tonic::Status>;
