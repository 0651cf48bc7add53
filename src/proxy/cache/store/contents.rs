//! Indexes the stored entries by key, and keeps them within the cache's memory limit.
//!
//! Each variant is evicted by itself, so the unused variants of a popular key do not stay with it.
//! Lookups take only read locks. Changes take one lock for all threads, for about a microsecond.
//!
//! Invariant: while that lock is free, the index and the eviction policy hold the same entries.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard};

use tradewind_model::lock::Locked;

use super::entry::CacheEntry;
use super::eviction::{Evicted, EvictionPolicy};
use super::key::{CacheKey, KeyMap};
use super::memory::{Evict, Memory};

/// The most variants of one key. A lookup may have to compare all of them.
pub(super) const MAX_VARIANTS: usize = 32;
/// The memory limit divided by this number is kept free, so that a fetch rarely has to evict before
/// it can begin.
const HEADROOM_DIVISOR: u64 = 64;
/// The memory limit divided by this number always remains available to stored entries, however much
/// memory running fetches need.
const MIN_ROOM_DIVISOR: u64 = 4;

pub(super) struct CacheContents {
    /// The entries of each key, the newest first.
    index: KeyMap<Vec<IndexedEntry>>,
    policy: EvictionPolicy,
    memory: Memory,
    sizes: Mutex<StoreSizes>,
    entries: AtomicU64,
    evictions: AtomicU64,
}

pub(super) struct IndexedEntry {
    pub(super) entry: Arc<CacheEntry>,
    /// The entry's id in the eviction policy. A replacement inherits the id, and with it the
    /// history of use.
    id: CacheKey,
    size: u64,
}

#[derive(Default)]
struct StoreSizes {
    /// The total size of all entries in the index, in bytes.
    stored: u64,
    /// The limit for `stored` that the eviction policy currently enforces.
    room: u64,
    /// The total bytes of all entries that were ever added, not counting replacements.
    added: u64,
}

/// The lock guard that is needed to change the contents.
struct ContentsGuard<'c> {
    contents: &'c CacheContents,
    sizes: MutexGuard<'c, StoreSizes>,
    /// The removed entries. Declared after `sizes`, so that they are freed after the lock is
    /// released.
    removed: Vec<Arc<CacheEntry>>,
}

impl CacheContents {
    pub(super) fn new(limit: u64) -> CacheContents {
        let contents = CacheContents {
            index: KeyMap::default(),
            policy: EvictionPolicy::new(limit),
            memory: Memory::new(limit),
            sizes: Mutex::default(),
            entries: AtomicU64::new(0),
            evictions: AtomicU64::new(0),
        };
        contents.make_room(0);
        contents
    }

    /// Reads the entries of a key, the newest first.
    pub(super) fn read<T>(&self, key: &CacheKey, read: impl FnOnce(&[IndexedEntry]) -> T) -> T {
        read(self.index.read(key).get(key).map_or(&[], Vec::as_slice))
    }

    /// Records a hit for the eviction policy.
    pub(super) fn touch(&self, member: &IndexedEntry) {
        member.entry.note_use();
        self.policy.touch(&member.id);
    }

    /// Iterates over all entries. Only one shard of the index is locked at a time, while it is
    /// copied.
    pub(super) fn all(&self) -> impl Iterator<Item = Arc<CacheEntry>> {
        self.index.shards().flat_map(|shard| {
            shard.values().flatten().map(|member| member.entry.clone()).collect::<Vec<_>>()
        })
    }

    /// Adds an entry, and removes the entries of the same key for which `replaces` returns true.
    pub(super) fn insert(&self, entry: &Arc<CacheEntry>, replaces: impl Fn(&CacheEntry) -> bool) {
        let key = entry.key;
        let mut change = self.change();
        let size = entry.size();
        change.sizes.stored += size;
        change.regain_room();

        // Take out the entries that the new one replaces.
        let mut index = self.index.write(&key);
        let members = index.entry(key).or_default();
        let mut leaving: Vec<IndexedEntry> =
            members.extract_if(.., |it| replaces(&it.entry)).collect();
        let replaced_id = leaving.first().map(|member| member.id);

        // If the key has too many variants, evict the oldest unused one, or else the oldest.
        if members.len() >= MAX_VARIANTS {
            let unused = members.iter().rposition(|member| !member.entry.is_used());
            leaving.push(members.remove(unused.unwrap_or(members.len() - 1)));
            self.evictions.fetch_add(1, Relaxed);
        }

        // Add the new entry at the front.
        let id = replaced_id.unwrap_or_else(|| change.new_id(entry, members));
        members.reserve_exact(1);
        members.insert(0, IndexedEntry { entry: entry.clone(), id, size });
        drop(index);

        // Update the counts and the eviction policy.
        self.entries.fetch_add(1, Relaxed);
        for member in leaving {
            if member.id != id {
                self.policy.remove(&member.id);
            }
            change.release(member);
        }

        change.evict(self.policy.put(key, id, size));
    }

    /// Removes an entry, if it is still stored.
    pub(super) fn remove(&self, entry: &Arc<CacheEntry>) {
        let mut change = self.change();
        if let Some(id) = change.take(&entry.key, |member| Arc::ptr_eq(&member.entry, entry)) {
            self.policy.remove(&id);
        }
    }

    /// Updates an entry's size after a compressed body was added. The stored entry is found by its
    /// content, because a revalidation may have replaced `entry`.
    pub(super) fn resize(&self, entry: &CacheEntry) {
        let mut change = self.change();
        let mut index = self.index.write(&entry.key);
        let mut members = index.get_mut(&entry.key).into_iter().flatten();
        let Some(member) = members.find(|it| Arc::ptr_eq(&it.entry.content, &entry.content)) else {
            return;
        };

        let size = member.entry.size();
        change.sizes.stored = change.sizes.stored - member.size + size;
        member.size = size;
        let id = member.id;
        drop(index);

        change.evict(self.policy.put(entry.key, id, size));
    }

    /// Changes the limit of the memory, and evicts what no longer fits.
    pub(super) fn set_limit(&self, limit: u64) {
        if self.memory.set_limit(limit) {
            let mut change = self.change();
            change.set_room(change.available(0));
        }
    }

    pub(super) fn clear(&self) {
        for entry in self.all() {
            self.remove(&entry);
        }
    }

    /// Frees the memory of an index that has lost most of its keys.
    pub(super) fn shrink(&self) {
        self.index.shrink();
    }

    pub(super) fn entries(&self) -> u64 {
        self.entries.load(Relaxed)
    }

    pub(super) fn evictions(&self) -> u64 {
        self.evictions.load(Relaxed)
    }

    fn change(&self) -> ContentsGuard<'_> {
        let sizes = self.sizes.locked();
        ContentsGuard { contents: self, sizes, removed: Vec::new() }
    }
}

impl Evict for CacheContents {
    fn memory(&self) -> &Memory {
        &self.memory
    }

    fn make_room(&self, bytes: u64) -> bool {
        let mut change = self.change();
        let room = change.available(bytes);
        if room < self.memory.limit() / MIN_ROOM_DIVISOR {
            return false;
        }

        change.set_room(room);
        true
    }
}

impl ContentsGuard<'_> {
    /// The bytes that are left for entries after the headroom, all other charges, and `needed`
    /// further bytes.
    fn available(&self, needed: u64) -> u64 {
        let memory = &self.contents.memory;
        let unstored = memory.used().saturating_sub(self.sizes.stored);
        memory.limit().saturating_sub(self.headroom() + unstored).saturating_sub(needed)
    }

    /// Creates the eviction id for an entry that is not a replacement.
    ///
    /// The policy favours an entry whose id it has recently evicted. It remembers a fixed number of
    /// ids, so with large entries it would also favour those that were evicted long ago. To prevent
    /// that, ids change each time a full cache's worth of bytes has been added.
    fn new_id(&mut self, entry: &CacheEntry, others: &[IndexedEntry]) -> CacheKey {
        self.sizes.added = self.sizes.added.wrapping_add(entry.size());
        let period = self.sizes.added / self.contents.memory.limit().max(1);
        let variant = entry.terms.variant.digest();
        let mut id = CacheKey::of(&[&entry.key.0, variant, &period.to_le_bytes()]);

        // Make the id unique. Entries from different sets of targets can have the same key and
        // variant.
        while others.iter().any(|other| other.id == id) {
            id = CacheKey::of(&[&id.0]);
        }
        id
    }

    fn headroom(&self) -> u64 {
        self.contents.memory.limit() / HEADROOM_DIVISOR
    }

    /// Increases the room for entries after fetches and readers have released memory.
    fn regain_room(&mut self) {
        let room = self.available(0);
        if room > self.sizes.room + self.headroom() / 2 {
            self.set_room(room);
        }
    }

    fn set_room(&mut self, room: u64) {
        self.sizes.room = room;
        self.evict(self.contents.policy.set_room(room));
    }

    fn evict(&mut self, evicted: Vec<Evicted>) {
        for Evicted { key, id } in evicted {
            if self.take(&key, |member| member.id == id).is_some() {
                self.contents.evictions.fetch_add(1, Relaxed);
            }
        }
    }

    /// Removes the entry of `key` that `is_meant` accepts from the index, and returns its eviction
    /// id.
    fn take(
        &mut self,
        key: &CacheKey,
        is_meant: impl Fn(&IndexedEntry) -> bool,
    ) -> Option<CacheKey> {
        let mut index = self.contents.index.write(key);
        let members = index.get_mut(key)?;
        let member = members.remove(members.iter().position(is_meant)?);
        if members.is_empty() {
            index.remove(key);
        } else {
            members.shrink_to_fit();
        }

        let id = member.id;
        self.release(member);
        Some(id)
    }

    fn release(&mut self, member: IndexedEntry) {
        self.sizes.stored -= member.size;
        self.contents.entries.fetch_sub(1, Relaxed);
        self.removed.push(member.entry);
    }
}
