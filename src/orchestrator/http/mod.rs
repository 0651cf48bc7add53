//! The HTTP port: health, metrics, `explain` and the dashboard.

mod dashboard_actions;
mod explain;
pub(super) mod router;
