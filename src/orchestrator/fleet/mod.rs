//! What an orchestrator keeps in memory about its nodes and about the other orchestrators.

pub(super) mod document_cache;
pub(super) mod fetches;
pub(super) mod groups;
pub(super) mod heartbeats;
pub(super) mod node_reports;
pub(super) mod orders;
pub(super) mod others;
pub(super) mod refusals;
pub(super) mod relays;
pub(super) mod shared_limits;
pub(super) mod state;
mod summary_order;
pub(super) mod traffic_intake;
