//! The fleet's traffic, added up from the summaries and usage reports of its nodes.
//!
//! At a node, [`turns`] chooses what a summary lists.
//! [`fleet_traffic`] takes each summary apart, and adds the parts to the rows of rules, targets and nodes.
//! [`stats`] and [`overview`] add up those rows for readers.

pub mod turns;

pub(crate) mod arrival;
pub mod fleet_traffic;
mod flows;
pub mod medians;
mod table;
pub(crate) mod tenants;
pub mod timelines;
pub mod totals;
pub mod window;

pub mod baselines;
pub mod cache_stats;
mod cookie_stats;
pub mod rule_row;
pub mod rule_target;
pub(crate) mod rule_watch;

mod downtime;
pub mod replicas;
mod target_row;

pub(crate) mod node_clients;
pub mod node_row;
pub(crate) mod node_watch;

mod disputes;
pub(crate) mod hot_keys;
pub mod overview;
pub mod stats;
mod suspects;

pub mod usage;
pub mod usage_delay;
