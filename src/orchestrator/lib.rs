//! The orchestrator, which orders and signs the writes of rules, and streams them to the nodes.
//!
//! Begin with [`Orchestrator`] and [`OrchestratorOptions`]. [`offline_admin`] has backup and
//! recovery. Several orchestrators may run in one process.
//!
//! The rest is private, so read its source. A write goes through a gRPC `service` to the driver in
//! `commit`, which decides, stores, signs and publishes it. The session of each node takes it from there.
//!
//! This crate is internal and may change in any release.

pub mod offline_admin;
pub mod server;

mod certificates;
mod commit;
mod http;
mod rollouts;
mod service;

mod acme_settings;
mod acme_status;
mod command;
mod connecting;
mod dependencies;
mod earlier_rules;
mod expressions;
mod fleet_document;
mod host_claim;
mod identity;
mod in_process;
mod inventory;
mod metrics;
mod opening;
mod problem_tasks;
mod problems;
mod purges;
mod records;
mod recover;
mod rules_by_host;
mod shared;
mod suspects;
mod view;

pub mod etcd;
mod fleet;
mod indexes;
pub mod on_call;
pub(crate) mod store;

pub use acme_settings::AcmeSettings;
pub use certificates::names::certifiable_name;
pub use indexes::passthrough::passthrough_warnings;
pub use indexes::rollout_settings::RolloutSetting;
pub use indexes::side_effects::side_effect_warnings;
pub use on_call::webhook::Webhook;
pub use server::{Orchestrator, OrchestratorError, OrchestratorOptions};
pub use store::error as store_error;

#[cfg(test)]
mod tests;
