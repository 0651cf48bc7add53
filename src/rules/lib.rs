//! The rule language: its documents, their validation, and the filters that rules can use.
//!
//! `wire` reads and writes rules, with the help of `filters` and `schema`. Serves no traffic.

pub mod filters;
pub mod schema;
pub mod wire;

#[cfg(test)]
mod tests;
