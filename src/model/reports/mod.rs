//! What a node measures and counts, in forms that add up over time and over nodes.
//!
//! Begin with [`traffic::TrafficSummary`], which a node sends to its orchestrator.

pub mod budget;
pub mod cache_traffic;
pub mod clients;
pub mod connections;
pub mod expiry;
pub mod fault_locations;
pub mod hedges;
pub mod latencies;
pub mod latency;
pub mod outcome;
pub mod outcome_counts;
pub mod refusal;
pub mod relay_problem;
pub mod responses;
pub mod rule_counts;
pub mod span;
pub mod traffic;
pub mod tunnels;
