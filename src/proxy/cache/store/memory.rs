//! Counts the memory of the cache, from the moment it is allocated until it is freed.
//!
//! A body owns its memory reservation, a `MemoryCharge`. Its memory is therefore counted during the
//! fetch, in the store, and after eviction for as long as a client still reads the body.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;

/// The size of the shared header that `Bytes` allocates for a charged body, in bytes.
const BODY_OVERHEAD: u64 = 64;

/// The bytes in use, and their limit.
#[derive(Debug)]
pub(super) struct Memory {
    used: AtomicU64,
    /// The part of `used` that bodies of unknown length have reserved with `MemoryCharge::grow`. A
    /// body is no longer included once it is stored.
    grown: AtomicU64,
    limit: AtomicU64,
}

/// Makes room in the memory of the cache.
pub(super) trait Evict: Send + Sync {
    fn memory(&self) -> &Memory;

    /// Evicts entries so that `bytes` more fit; returns false if that is impossible.
    fn make_room(&self, bytes: u64) -> bool;
}

/// A reservation of cache memory, which is released on drop.
pub(crate) struct MemoryCharge {
    bytes: u64,
    /// The part of `bytes` that is included in `Memory::grown`.
    grown: u64,
    owner: Arc<dyn Evict>,
}

struct ChargedBody {
    bytes: Vec<u8>,
    _charge: MemoryCharge,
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

    /// Sets the limit, and returns whether it has changed.
    pub(super) fn set_limit(&self, limit: u64) -> bool {
        self.limit.swap(limit, Relaxed) != limit
    }

    fn take(&self, bytes: u64) -> bool {
        let limit = self.limit();
        let add = |used: u64| used.checked_add(bytes).filter(|sum| *sum <= limit);
        self.used.try_update(Relaxed, Relaxed, add).is_ok()
    }
}

impl MemoryCharge {
    pub(super) fn empty(owner: Arc<dyn Evict>) -> MemoryCharge {
        MemoryCharge { bytes: 0, grown: 0, owner }
    }

    /// Reserves more bytes for a body of unknown length. Returns false if there is no room.
    ///
    /// All such bodies together may take half of the memory, because a body that turns out to be
    /// too large keeps its bytes until clients have read them.
    pub(crate) fn grow(&mut self, bytes: usize) -> bool {
        let bytes = bytes as u64;
        let memory = self.owner.memory();

        let half = memory.limit() / 2;
        let add = |grown: u64| grown.checked_add(bytes).filter(|sum| *sum <= half);
        if memory.grown.try_update(Relaxed, Relaxed, add).is_err() {
            return false;
        }

        if !self.add(bytes) {
            self.owner.memory().grown.fetch_sub(bytes, Relaxed);
            return false;
        }

        self.grown += bytes;
        true
    }

    /// Turns `bytes` into a body that holds this charge until its last clone or slice is dropped.
    /// The charge is adjusted to the body's size, and may exceed the limit by the allocator's
    /// rounding.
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

    /// Reserves more bytes, evicting entries if necessary. Returns false if there is no room.
    pub(super) fn add(&mut self, bytes: u64) -> bool {
        // Several attempts may be needed: an eviction frees nothing while a client still reads the
        // body, and another thread may take the freed memory.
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

impl Drop for MemoryCharge {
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

/// The memory that a body of this length takes. The length is rounded up to a size class of
/// jemalloc, which has four classes for each power of two.
pub(super) fn body_size(length: usize) -> u64 {
    if length == 0 {
        return 0;
    }
    let length = length as u64;
    length.next_multiple_of((length.next_power_of_two() / 8).max(16)) + BODY_OVERHEAD
}
