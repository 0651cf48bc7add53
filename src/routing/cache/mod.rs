//! The decisions of the response cache: what is stored, for whom, for how long, and what is purged.
//!
//! They follow RFC 9111, RFC 9213 and RFC 5861. Begin with `terms`. The store and the request path
//! are in `proxy/cache/`.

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

pub mod parents;

mod fields;

#[cfg(test)]
mod tests;
