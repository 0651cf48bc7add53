//! Reads from the bytes of rules what the engine needs to know, without compiling them.

pub mod readiness;
pub mod relay_use;
pub mod scope;

#[cfg(test)]
mod tests;
