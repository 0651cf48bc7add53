//! Counts the memory of the cache, from the moment it is allocated until it is freed.
//!
//! A body owns its charge. So it counts while it is fetched, while it is stored, and after its
//! eviction for as long as a client is still reading it.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;

/// The shared header of a body that owns a charge, in bytes.
const BODY_OVERHEAD: u64 = 64;

/// The bytes in use, and their limit.
#[derive(Debug)]
pub(super) struct Memory {
    used: AtomicU64,
    /// The part of `used` by which bodies of unknown length have grown, while they are not stored.
    grown: AtomicU64,
    limit: AtomicU64,
}

/// Makes room in the memory of the cache.
pub(super) trait Evict: Send + Sync {
    /// The memory that is counted.
    fn memory(&self) -> &Memory;

    /// Evicts entries so that `bytes` more fit; returns false if that is impossible.
    fn make_room(&self, bytes: u64) -> bool;
}

/// Memory that counts against the limit of the cache until this is dropped.
pub(crate) struct Charge {
    bytes: u64,
    /// The part of `bytes` that counts in `Memory::grown`.
    grown: u64,
    owner: Arc<dyn Evict>,
}

struct ChargedBody {
    bytes: Vec<u8>,
    _charge: Charge,
}

impl Memory {
    pub(super) fn new(limit: u64) -> Memory {
        Memory { used: AtomicU64::new(0), grown: AtomicU64::new(0), limit: AtomicU64::new(limit) }
    }

    pub(super) fn used(&self) -> u64 {
        self.used.load(Relaxed)
    }

    pub(super) fn limit(&self) -> u64 {
        self.limit.load(Relaxed)
    }

    /// Sets the limit; returns whether that changed it.
    pub(super) fn set_limit(&self, limit: u64) -> bool {
        self.limit.swap(limit, Relaxed) != limit
    }

    fn take(&self, bytes: u64) -> bool {
        let limit = self.limit();
        let add = |used: u64| used.checked_add(bytes).filter(|sum| *sum <= limit);
        self.used.fetch_update(Relaxed, Relaxed, add).is_ok()
    }
}

impl Charge {
    /// A charge of no bytes yet.
    pub(super) fn empty(owner: Arc<dyn Evict>) -> Charge {
        Charge { bytes: 0, grown: 0, owner }
    }

    /// Adds bytes for a body of unknown length; returns false if there is no room. Such bodies share
    /// half of the memory, because one that turns out too large keeps its bytes until they are read.
    pub(crate) fn grow(&mut self, bytes: usize) -> bool {
        let (bytes, memory) = (bytes as u64, self.owner.memory());
        let half = memory.limit() / 2;
        let add = |grown: u64| grown.checked_add(bytes).filter(|sum| *sum <= half);
        if memory.grown.fetch_update(Relaxed, Relaxed, add).is_err() {
            return false;
        }
        if !self.add(bytes) {
            self.owner.memory().grown.fetch_sub(bytes, Relaxed);
            return false;
        }
        self.grown += bytes;
        true
    }

    /// Makes a body that counts until its last clone or slice is dropped. The charge becomes that of
    /// the body, and may pass the limit by what the allocator rounds up.
    pub(crate) fn into_body(mut self, mut bytes: Vec<u8>) -> Bytes {
        if bytes.is_empty() {
            return Bytes::new();
        }
        self.end_growth();
        bytes.shrink_to_fit();
        let size = body_size(bytes.len());
        let missing = size.saturating_sub(self.bytes);
        if missing > 0 && !self.add(missing) {
            self.owner.memory().used.fetch_add(missing, Relaxed);
            self.bytes = size;
        }
        self.owner.memory().used.fetch_sub(self.bytes - size, Relaxed);
        self.bytes = size;
        Bytes::from_owner(ChargedBody { bytes, _charge: self })
    }

    fn end_growth(&mut self) {
        if self.grown > 0 {
            self.owner.memory().grown.fetch_sub(std::mem::take(&mut self.grown), Relaxed);
        }
    }

    /// Adds bytes, for which entries may be evicted; returns false if there is no room.
    pub(super) fn add(&mut self, bytes: u64) -> bool {
        // An eviction frees nothing if a client still reads the body, and another thread may take
        // what it has freed.
        const ATTEMPTS: usize = 4;
        let memory = self.owner.memory();
        let is_taken = memory.take(bytes)
            || (0..ATTEMPTS).any(|_| self.owner.make_room(bytes) && memory.take(bytes));
        if is_taken {
            self.bytes += bytes;
        }
        is_taken
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.end_growth();
        self.owner.memory().used.fetch_sub(self.bytes, Relaxed);
    }
}

impl AsRef<[u8]> for ChargedBody {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// The memory that a body of this length takes. jemalloc has four sizes for each power of two.
pub(super) fn body_size(length: usize) -> u64 {
    if length == 0 {
        return 0;
    }
    let length = length as u64;
    length.next_multiple_of((length.next_power_of_two() / 8).max(16)) + BODY_OVERHEAD
}
