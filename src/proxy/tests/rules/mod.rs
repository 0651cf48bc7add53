//! What rules, sites and filters do to requests.

mod compression;
mod cors;
mod dispatch;
mod effective;
mod explanations;
pub(super) mod filters;
mod mirrors;
mod readiness;
mod redirects;
mod replay;
mod replay_instances;
mod replay_instructions;
mod rule_changes;
mod sites;
mod splits;
mod templates;
mod translated_sites;
