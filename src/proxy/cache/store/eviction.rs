//! Chooses the entries to evict, with `quick_cache`.
//!
//! The policy knows only the id and the size of each entry. A new entry stays only if it is used
//! again soon, so a flood of URLs or variants that are requested once displaces nothing that is in
//! use.
//!
//! The room for entries changes with running fetches, slow readers and memory pressure. To shrink
//! the room, each shard has a pinned placeholder item that takes up the unavailable capacity.
//! `Cache::set_capacity` cannot be used for this, because it does not return what it evicts.

use std::hash::RandomState;

use quick_cache::sync::Cache;
use quick_cache::{Lifecycle, OptionsBuilder, Weighter};

use super::key::CacheKey;

/// The smallest shard, which still has room for several entries of the largest size.
const MIN_SHARD_BYTES: u64 = 32 << 20;
const MAX_SHARDS: u64 = 64;

/// The order in which entries are evicted.
pub(super) struct EvictionPolicy {
    items: Cache<CacheKey, Item, EvictionHooks, RandomState, EvictionHooks>,
    capacity: u64,
    /// For each shard, the id of the pinned placeholder that takes up its unavailable capacity.
    reserved_ids: Vec<CacheKey>,
}

/// An entry that the policy has evicted.
pub(super) struct Evicted {
    pub(super) key: CacheKey,
    pub(super) id: CacheKey,
}

#[derive(Clone, Copy)]
struct Item {
    /// The key of the entry. `None` for the placeholder that takes up a shard's unavailable
    /// capacity.
    key: Option<CacheKey>,
    size: u64,
}

#[derive(Clone, Copy)]
struct EvictionHooks;

impl EvictionPolicy {
    pub(super) fn new(capacity: u64) -> EvictionPolicy {
        let shards = 1 << (capacity / MIN_SHARD_BYTES).clamp(1, MAX_SHARDS).ilog2();
        let options = OptionsBuilder::new()
            .shards(shards)
            .weight_capacity(capacity)
            .build()
            .expect("the capacity is set");
        let items = Cache::with_options(options, EvictionHooks, RandomState::new(), EvictionHooks);

        let id_in_shard = |shard: usize| {
            let mut ids = (0..=u64::MAX).map(|number| CacheKey::of(&[&number.to_le_bytes()]));
            ids.find(|id| items.shard_index(id) == shard)
        };
        let reserved_ids: Vec<CacheKey> = (0..items.num_shards()).filter_map(id_in_shard).collect();

        // Insert the placeholders while the shards are empty. `quick_cache` then treats them as hot
        // items, so they do not use up the share that it keeps for new entries.
        for id in &reserved_ids {
            items.insert(*id, Item { key: None, size: 1 });
        }

        EvictionPolicy { items, capacity, reserved_ids }
    }

    /// Records a hit.
    pub(super) fn touch(&self, id: &CacheKey) {
        self.items.get(id);
    }

    /// Adds an entry, or changes its size without counting that as a use.
    pub(super) fn put(&self, key: CacheKey, id: CacheKey, size: u64) -> Vec<Evicted> {
        let item = Item { key: Some(key), size };
        let mut reported = Vec::new();
        if self.items.replace_with_lifecycle(id, item, true, &mut reported).is_err() {
            self.items.insert_with_lifecycle(id, item, &mut reported);
        }

        // Keep only real evictions, because `quick_cache` also reports a replaced item as evicted.
        reported.retain(|evicted| !self.items.contains_key(&evicted.id));
        reported
    }

    pub(super) fn remove(&self, id: &CacheKey) {
        self.items.remove(id);
    }

    /// Limits the sum of the entries' sizes.
    pub(super) fn set_room(&self, room: u64) -> Vec<Evicted> {
        let reserved = self.capacity.saturating_sub(room);
        let size = reserved.div_ceil(self.reserved_ids.len() as u64).max(1);

        let mut evicted = Vec::new();
        for id in &self.reserved_ids {
            self.items.insert_with_lifecycle(*id, Item { key: None, size }, &mut evicted);
        }
        evicted
    }
}

impl Weighter<CacheKey, Item> for EvictionHooks {
    fn weight(&self, _: &CacheKey, item: &Item) -> u64 {
        item.size
    }
}

impl Lifecycle<CacheKey, Item> for EvictionHooks {
    type RequestState = Vec<Evicted>;

    fn is_pinned(&self, _: &CacheKey, item: &Item) -> bool {
        item.key.is_none()
    }

    fn on_evict(&self, evicted: &mut Vec<Evicted>, id: CacheKey, item: Item) {
        evicted.extend(item.key.map(|key| Evicted { key, id }));
    }
}
