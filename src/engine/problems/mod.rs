//! What needs attention in a fleet, by subject: the findings of `check` and the dashboard.

pub mod auth_problems;
pub mod causes;
pub mod certificate_states;
pub mod client_authorities;
pub mod clocks;
pub mod colleagues;
pub mod credentials;
pub mod detour_problems;
pub mod expiry;
pub mod fleet_certificates;
pub mod groups;
pub mod host_certificates;
pub mod level_problems;
mod moved_traffic;
pub mod readiness;
pub mod refusal_problems;
pub mod refused_clients;
pub mod relay_problems;
pub mod relay_regions;
pub mod relay_states;
pub mod relay_warnings;
pub mod releases;
pub mod rule_problems;
pub mod sync_sources;
pub mod target_problems;
pub mod traffic_problems;
pub mod uploads;
