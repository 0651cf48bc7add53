//! What a node reports about itself: metrics, problems, traffic summaries and the dashboard.

mod balance_changes;
pub(super) mod cache_summary;
pub(super) mod dashboard;
mod forbidden_targets;
pub(super) mod limit_reports;
mod links;
pub(super) mod metrics;
pub(super) mod own_certificates;
pub(super) mod problems;
pub(crate) mod process;
mod readers;
pub(super) mod readiness;
mod recent_stats;
mod refusal_summary;
pub(super) mod relay_problems;
mod replica_summary;
mod site_stats;
mod site_summary;
mod target_summary;
mod thread_load;
pub(super) mod traffic_summary;
mod warnings;
