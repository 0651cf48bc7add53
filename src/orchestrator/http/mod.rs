//! The HTTP port: health, metrics, `explain` and the dashboard.

mod dashboard_actions;
mod discovery;
mod explain;
mod incident;
mod metrics;
mod problems;
mod purges;
pub(super) mod router;
mod tap;
