//! Requests through real nodes.

mod decisions;
mod health;
mod hedging;
mod parents;
mod proxy;
mod readiness;
mod regex_memory;
mod relay_discovery;
mod relay_problems;
pub mod relays;
mod steering;
mod trust_store;
