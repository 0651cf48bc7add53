//! Conversions between model types and generated or standard types.
//!
//! Rust's orphan rule allows them in no other crate.

mod digest;
mod hello;
mod ledger;
pub mod traffic;
