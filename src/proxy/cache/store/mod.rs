//! The in-memory store of the response cache, which all traffic threads share.
//!
//! Begin with `cache_store`. What may be stored, and for how long, is decided in `proxy/cache/policy/`.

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

pub(crate) use cache_store::{CacheLookup, FoundEntry};
pub use cache_store::{CacheStore, Statistics};
pub(crate) use entry::{CacheEntry, NewEntry, SourceTarget};
pub(crate) use key::CacheKey;
pub(crate) use memory::MemoryCharge;
pub(crate) use tickets::FetchTicket;
