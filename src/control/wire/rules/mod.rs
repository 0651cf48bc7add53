//! Extracts the facts that the engine needs from encoded rules, without compiling them.
//! `maintenance` also builds maintenance rules.

pub mod maintenance;
pub mod readiness;
pub mod relay_use;
pub mod scope;

#[cfg(test)]
mod tests;
