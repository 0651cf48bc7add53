//! Looks up host names with the system's resolver, so that a name without an answer delays no other.
//!
//! Keeps no answers: callers decide how long an address is valid (decision 0003).

mod lookups;
pub mod system;
#[cfg(test)]
mod tests;
