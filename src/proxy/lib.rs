//! The traffic path: from a client's connection to a target's, and back.
//!
//! Begin with `pipeline`, which lists the phases of a request. Each module imports only those that
//! follow it here.

pub mod listener;

mod downstream;

mod pipeline;

pub mod phases;

pub mod cache;

mod forward;

pub mod exchange;

pub mod routes;

pub mod jwt;

pub mod upstream;

pub mod transport;

pub mod applied_purges;
pub mod client_purges;

#[cfg(any(test, fuzzing))]
pub mod fuzzing;
#[cfg(test)]
mod tests;
