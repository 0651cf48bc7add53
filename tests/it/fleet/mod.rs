//! What travels between the processes of a fleet, with the orchestrator and without.

pub mod certificates;
mod conditions;
pub mod delivery;
mod following;
mod history;
mod openapi;
pub mod outages;
mod pools;
mod priors;
mod purges;
mod rollouts;
mod rules_files;
mod shared_limits;
mod uploads;
