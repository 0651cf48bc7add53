//! Reads from the bytes of rules what the engine needs to know, without compiling them.
//! `maintenance` also writes the rules of that action.

pub mod maintenance;
pub mod readiness;
pub mod relay_use;
pub mod scope;

#[cfg(test)]
mod tests;
