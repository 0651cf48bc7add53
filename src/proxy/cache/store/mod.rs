//! The in-memory store of the response cache, which all traffic threads share.
//!
//! Begin with `cache_store`. What may be stored, and for how long, is decided in `routing/cache/`.

mod cache_store;
mod purging;

mod contents;
mod entry;
mod eviction;
mod key;
mod marks;
mod memory;
mod tickets;
mod urls;

#[cfg(test)]
mod tests;

pub use cache_store::{CacheStore, Statistics};
pub(crate) use cache_store::{Found, Lookup};
pub(crate) use entry::{Entry, NewEntry, Source};
pub(crate) use key::CacheKey;
pub(crate) use memory::Charge;
pub(crate) use tickets::FetchTicket;
