//! Conversions between model types and generated or standard types.
//!
//! Rust's orphan rule allows them in no other crate.

mod values;

mod certificates;
mod estimates;
mod follow;
mod ledger;
mod outcomes;
pub mod purges;
mod refusals;
mod reports;
mod standard;
mod traffic;
mod usage;
