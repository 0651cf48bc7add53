//! The cache state that all traffic threads share.

use std::sync::Arc;

use tokio::sync::Semaphore;

use super::fetches::FetchTable;
use super::store::CacheStore;

/// How many stored bodies are compressed at once. Each takes a thread and up to 2 MiB.
const MAX_ENCODERS: usize = 4;

pub(crate) struct Cache {
    pub(crate) store: Arc<CacheStore>,
    pub(super) fetches: Arc<FetchTable>,
    pub(super) encoders: Semaphore,
}

impl Cache {
    pub(crate) fn new(store: Arc<CacheStore>) -> Cache {
        Cache { store, fetches: Arc::default(), encoders: Semaphore::new(MAX_ENCODERS) }
    }
}
