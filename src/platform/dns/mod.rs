//! Resolves host names with the system's resolver. An unanswered name does not delay other names.
//!
//! Answers are not cached: callers decide how long an address is valid (decision 0003).

mod lookups;
pub mod system;
#[cfg(test)]
mod system_tests;
#[cfg(test)]
mod tests;
