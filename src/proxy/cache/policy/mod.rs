//! The decisions of the response cache: what is stored, for whom, for how long, and what is purged.
//!
//! They follow RFC 9111, RFC 9213 and RFC 5861. Begin with `terms`. Nothing here does IO or reads
//! a clock, so the simulations run the same code as a node.

pub mod terms;

pub mod credentials;
mod directives;
pub mod freshness;
pub mod tags;
pub mod unstored;
pub mod vary;

pub mod conditions;
pub mod stored_head;

pub mod purge_request;
pub mod resource;
mod spelling;
pub mod stamps;

mod fields;

#[cfg(test)]
mod tests;
