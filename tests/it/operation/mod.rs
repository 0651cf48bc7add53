//! Starting and stopping processes, and what a person on call sees.

mod dashboard;
pub mod incident;
mod leaving;
mod node_states;
mod observability;
mod refusals;
mod service_manager;
mod starting;
mod telemetry;
mod verdicts;
