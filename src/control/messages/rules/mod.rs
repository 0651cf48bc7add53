//! Extracts the facts that the engine needs from encoded rules, without compiling them.
//! `maintenance` also builds maintenance rules, and `safety` checks rules against each other.

pub mod maintenance;
pub mod public_rules;
pub mod readiness;
pub mod relay_use;
pub mod safety;
pub mod scope;

#[cfg(test)]
mod tests;
