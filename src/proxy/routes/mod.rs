//! The active rules as requests read them, the state from which the next routing table is built,
//! active health checks, and the sources that authentication reads.

pub mod active;
mod asking_hosts;
pub mod auth_sources;
pub(crate) mod capacity;
pub(crate) mod checks;
pub mod elections;
mod grpc_health;
pub(crate) mod health_report;
mod last_error;
pub(crate) mod policy;
pub(crate) mod previous_rules;
pub(crate) mod probe;
pub(crate) mod probe_failure;
pub mod prober;
pub mod protection;
pub mod readiness;
pub(crate) mod readiness_state;
pub mod relay_routes;
mod report_poller;
pub mod roles;
pub mod route_targets;
pub(crate) mod service_watch;
pub mod sites;
pub mod source;
pub(crate) mod steering;
pub mod table;
mod tcp_dialogue;
pub mod unmeasured;
mod whole_targets;
