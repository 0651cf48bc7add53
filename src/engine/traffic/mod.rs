//! The fleet's traffic, added up from the summaries and usage reports of its nodes.

pub mod baselines;
pub mod cache_figures;
mod cookie_figures;
mod disputes;
mod downtimes;
mod evidence;
pub mod fleet_traffic;
pub(crate) mod hot_keys;
mod origins;
pub mod outcomes;
pub mod overview;
pub mod replicas;
pub(crate) mod rule_watch;
mod suspects;
pub mod timelines;
pub mod usage;
pub mod usage_delay;
