//! Connections to targets: dialling, reuse, protocols and TLS.

mod connections;
pub(crate) mod dialling;
mod health_checks;
mod http2_closed_connections;
mod http2_isolation;
mod http2_request_order;
mod http2_stalled_uploads;
pub(super) mod idle_budget;
mod kept_connections;
mod malformed_responses;
mod own_hosts;
mod paused_transfers;
pub(super) mod refused_streams;
pub(crate) mod roles;
mod silence;
pub(super) mod sleeping_targets;
mod stalled_uploads;
pub(super) mod targets;
mod targets_tls;
mod unread_bodies;
mod warm_connections;
