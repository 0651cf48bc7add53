//! The keys of the store, and a sharded map that many threads can use at once.

use std::collections::HashMap;
use std::hash::{Hash, Hasher};
use std::sync::{PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

/// The number of shards. It is high enough that growing or sweeping a shard blocks few requests,
/// and only briefly.
const SHARDS: usize = 64;

/// The BLAKE3 hash of what identifies a response, apart from `Vary`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CacheKey(pub(crate) [u8; 32]);

/// A map with a lock for each shard.
pub(super) struct KeyMap<V>(Box<[RwLock<HashMap<CacheKey, V>>]>);

impl CacheKey {
    /// Hashes a list of parts. Each part is prefixed with its length, so the boundaries are
    /// unambiguous.
    pub(crate) fn of(parts: &[&[u8]]) -> CacheKey {
        let mut hasher = blake3::Hasher::new();
        for part in parts {
            hasher.update(&part.len().to_le_bytes()).update(part);
        }
        CacheKey(*hasher.finalize().as_bytes())
    }
}

impl Hash for CacheKey {
    /// The key is a hash already, so a part of it is enough.
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write(&self.0[..8]);
    }
}

impl<V> KeyMap<V> {
    pub(super) fn read(&self, key: &CacheKey) -> RwLockReadGuard<'_, HashMap<CacheKey, V>> {
        self.shard(key).read().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn write(&self, key: &CacheKey) -> RwLockWriteGuard<'_, HashMap<CacheKey, V>> {
        self.shard(key).write().unwrap_or_else(PoisonError::into_inner)
    }

    /// Locks each shard for reading, one after the other.
    pub(super) fn shards(&self) -> impl Iterator<Item = RwLockReadGuard<'_, HashMap<CacheKey, V>>> {
        self.0.iter().map(|shard| shard.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Frees the memory of shards that have lost most of their keys.
    pub(super) fn shrink(&self) {
        for shard in &self.0 {
            let mut map = shard.write().unwrap_or_else(PoisonError::into_inner);
            if map.capacity() > 4 * map.len() {
                map.shrink_to_fit();
            }
        }
    }

    fn shard(&self, key: &CacheKey) -> &RwLock<HashMap<CacheKey, V>> {
        &self.0[usize::from(key.0[8]) % SHARDS]
    }
}

impl<V> Default for KeyMap<V> {
    fn default() -> KeyMap<V> {
        KeyMap((0..SHARDS).map(|_| RwLock::default()).collect())
    }
}
