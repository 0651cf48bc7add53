//! Starting and stopping processes, and what a person on call sees.

mod alerts;
mod dashboard;
mod failing_disk;
pub mod incident;
mod leaving;
mod node_states;
mod observability;
mod paging;
mod refusals;
mod service_manager;
mod starting;
mod telemetry;
mod verdicts;
