//! The traffic path: from a client's connection to a target's, and back.
//!
//! Begin with `pipeline`, which lists the phases of a request. Each module imports only those that
//! follow it here.

pub(crate) mod listener;

mod downstream;

mod pipeline;

pub(crate) mod phases;

pub(crate) mod cache;

mod forward;

pub(crate) mod exchange;

pub(crate) mod routes;

pub(crate) mod jwt;

pub(crate) mod upstream;

pub(crate) mod transport;

pub(crate) mod applied_purges;

#[cfg(any(test, fuzzing))]
pub mod fuzzing;
#[cfg(test)]
mod tests;
