//! The commands as people and scripts use them.

mod bad_input;
mod cli;
pub mod clusters;
mod documents;
mod explain;
mod later_fields;
mod limits;
mod maintenance;
mod other_writers;
mod pipelines;
mod rule_changes;
mod serve;
mod several_orchestrators;
mod shares;
mod site_changes;
mod suggestions;
mod sync_prefix;
mod targets;
mod usability;
