//! The traffic path: from a client's connection to a target's, and back.
//!
//! Begin with the source of `pipeline.rs`, which lists the [`phases`] of a request. [`listener`]
//! accepts connections, [`routes`] holds the active rules, and [`upstream`] connects to targets.
//! Each module imports only those that are declared after it in `lib.rs`.
//!
//! This crate is internal and may change in any release.

pub mod listener;

mod downstream;

mod pipeline;

pub mod phases;

pub mod cache;

mod forward;

mod compare;

pub mod exchange;

pub mod routes;

pub mod jwt;

pub mod upstream;

pub mod transport;

pub mod applied_purges;
pub mod client_purges;
mod sharded;

#[cfg(any(test, fuzzing))]
pub mod fuzzing;
#[cfg(test)]
mod tests;
