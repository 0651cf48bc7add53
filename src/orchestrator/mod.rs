//! Takes writes, orders them, signs and streams them.
//!
//! A write goes through a service to the driver, which decides, stores, signs and publishes it;
//! every follower's session takes it from there. Several orchestrators may run in one process.

mod acme_settings;
mod archive;
mod certificate_records;
mod certificates;
mod command;
mod connecting;
mod deciding;
mod dependencies;
mod driver;
mod driver_log;
mod earlier_rules;
pub(crate) mod etcd;
mod explain;
mod expressions;
mod fetches;
mod fleet_document;
mod history;
mod identity;
mod in_process;
mod key_file;
mod ledger_index;
mod log_reading;
mod log_tasks;
mod maintenance;
mod metrics;
mod never_matching;
mod node_table;
mod opening;
mod orders;
mod others;
mod page_actions;
mod problems;
mod recent_changes;
mod recover;
mod refusals;
mod relay;
mod relays;
mod rollout_settings;
mod rollouts;
mod service;
mod shared;
mod shared_limits;
mod sharing;
mod staged_rules;
mod store;
mod store_entries;
mod view;

mod http;
pub mod keeping;
pub mod server;
pub mod store_error;

pub(crate) use acme_settings::AcmeSettings;
pub(crate) use certificates::names::certifiable_name;
pub use rollout_settings::RolloutSetting;
pub use server::{Orchestrator, OrchestratorError, OrchestratorOptions};

#[cfg(test)]
mod tests;
